package quorate.impl;

/** Fast conversion of simple numbers to decimal digits. */
final class Decimals {
    /** A million. */
    static final long MILLION = 1_000_000;

    private static final long[] POWERS_OF_TEN = new long[19];

    static {
        POWERS_OF_TEN[0] = 1;
        for (int i = 1; i < POWERS_OF_TEN.length; i++) {
            POWERS_OF_TEN[i] = 10 * POWERS_OF_TEN[i - 1];
        }
    }

    private Decimals() {
    }

    /** The number of digits of {@code n}, which must not be negative. */
    static int digits(long n) {
        // 1233 / 4096 approximates log10(2). The estimate may be one too low, which the comparison corrects.
        int digits = (Long.SIZE - Long.numberOfLeadingZeros(n | 1)) * 1233 >>> 12;
        return (n | 1) < POWERS_OF_TEN[digits] ? digits : digits + 1;
    }

    /**
     * The magnitude of {@code d} in millionths, if {@link Double#toString} writes it without an exponent and with at
     * most six digits after the point, else 0. At most one decimal of up to 15 digits equals a double, so the result is
     * the shortest one.
     */
    static long millionths(double d) {
        double size = Math.abs(d);
        if (!(size >= 1e-3 && size < 1e7)) {
            return 0;
        }
        long millionths = (long) (size * MILLION + 0.5);
        return millionths / (double) MILLION == size ? millionths : 0;
    }
}
