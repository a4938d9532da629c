package shop;

/** A product, as stored in Quorate and sent as JSON. */
record Product(String name, int stock) {}
