package shop;

import java.util.concurrent.TimeoutException;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.http.HttpStatus;
import org.springframework.util.StringUtils;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.PutMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

/** The REST API for orders. Clients choose the ids, so a repeated request cannot place a second order. */
@RestController
class OrderController {
    private static final int MAX_ID = 100;
    private static final int MAX_ADDRESS = 1000;

    record NewOrder(String address) {}

    private final Orders orders;
    private final Invoices invoices;

    OrderController(Orders orders, Invoices invoices) {
        this.orders = orders;
        this.invoices = invoices;
    }

    @PutMapping("/orders/{id}")
    void place(@PathVariable String id, @RequestBody NewOrder order) {
        if (id.length() > MAX_ID || !StringUtils.hasText(order.address()) || order.address().length() > MAX_ADDRESS) {
            throw new ResponseStatusException(HttpStatus.BAD_REQUEST, "The id or address is missing or too long.");
        }
        try {
            orders.place(id, order.address());
        } catch (DuplicateKeyException exists) {
            throw new ResponseStatusException(HttpStatus.CONFLICT, "This order has already been placed.");
        }
    }

    @GetMapping("/orders/{id}")
    Orders.Order get(@PathVariable String id) {
        return orders.find(id).orElseThrow(() -> new ResponseStatusException(HttpStatus.NOT_FOUND));
    }

    @PostMapping("/orders/{id}/retry")
    void retry(@PathVariable String id) {
        if (!orders.retry(id)) {
            throw new ResponseStatusException(HttpStatus.CONFLICT, "Only a failed order can be retried.");
        }
    }

    @PostMapping("/orders/{id}/invoice")
    long invoice(@PathVariable String id) throws InterruptedException, TimeoutException {
        if (orders.find(id).isEmpty()) {
            throw new ResponseStatusException(HttpStatus.NOT_FOUND);
        }
        return invoices.issue(id);
    }
}
