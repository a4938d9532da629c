package quorate.jni;

/** Checks that a release library loads, throws exceptions across JNI and does not contain the echo engine. */
public final class ReleaseTest {
    private ReleaseTest() {
    }

    /** Throws if a check fails. */
    public static void main(String[] args) throws Exception {
        NativeLibrary.load();
        Check.refused(Code.INVALID, "null", () -> Native.open(null));
        Check.refused(Code.INVALID, "nested deeper", () -> Client.open("[".repeat(100_000)));
        Check.refused(Code.INVALID, "built without the echo engine", () -> Client.open("{:engine :echo}"));
    }
}
