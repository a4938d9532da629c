package shop;

/** The job that ships an order. */
record Shipment(String orderId) {}
