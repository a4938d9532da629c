package shop;

import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PutMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import quorate.java.SharedMap;

/** Reads come from the local cache; writes return once a quorum has them on disk. */
@RestController
class ProductController {
    private final SharedMap<Product> products;

    ProductController(SharedMap<Product> products) {
        this.products = products;
    }

    @GetMapping("/products/{id}")
    ResponseEntity<Product> get(@PathVariable String id) {
        return ResponseEntity.ofNullable(products.get(id));
    }

    @PutMapping("/products/{id}")
    void put(@PathVariable String id, @RequestBody Product product) {
        products.put(id, product);
    }
}
