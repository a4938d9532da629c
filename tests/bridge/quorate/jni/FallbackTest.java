package quorate.jni;

/**
 * Tests the exception that Java gets if the native library cannot create its own. The script runs it without that
 * class.
 */
public final class FallbackTest {
    private FallbackTest() {
    }

    /** Fails unless a plain RuntimeException with message and code is thrown. */
    @SuppressWarnings("restricted")
    public static void main(String[] args) {
        System.load(args[0]);
        try {
            Native.open(null);
        } catch (RuntimeException e) {
            if (e.getClass() == RuntimeException.class && e.getMessage().equals("The configuration is null. (code 2)")) {
                return;
            }
            throw e;
        }
        throw new AssertionError("nothing was thrown");
    }
}
