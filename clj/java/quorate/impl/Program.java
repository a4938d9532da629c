package quorate.impl;

/**
 * Whether this program is one in Java, which uses {@code quorate.java}, or {@code quorate} itself. It starts in half the time, because it loads later, or never, what a program in Clojure has from the beginning.
 */
public final class Program {
    private static volatile boolean inJava;

    private Program() {}

    /** Called before the first namespace of Quorate is loaded. */
    public static void startsInJava() {
        inJava = true;
    }

    /** False unless {@link #startsInJava} was called. */
    public static boolean isInJava() {
        return inJava;
    }
}
