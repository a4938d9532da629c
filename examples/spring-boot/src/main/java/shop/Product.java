package shop;

import quorate.java.Codec;

/** A product, as stored in Quorate and sent as JSON. Every write keeps the fields that a newer version has added. */
@Codec.IdentifiedByKey
record Product(String name, int stock) {
    Product plus(int items) {
        return new Product(name, Math.addExact(stock, items));
    }

    static Product named(String name) {
        return new Product(name, 0);
    }
}
