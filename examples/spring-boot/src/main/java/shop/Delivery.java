package shop;

import org.springframework.util.Assert;

/** Goods that have arrived at the warehouse. */
record Delivery(String productId, int quantity, Unit unit) {
    enum Unit {
        PIECE(1),
        BOX(10);

        private final int pieces;

        Unit(int pieces) {
            this.pieces = pieces;
        }
    }

    Delivery {
        Assert.hasText(productId, "A delivery needs a productId.");
        Assert.isTrue(quantity > 0, "A delivery needs a positive quantity.");
        unit = unit == null ? Unit.PIECE : unit;
    }

    int pieces() {
        return Math.multiplyExact(quantity, unit.pieces);
    }
}
