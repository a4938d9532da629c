package quorate.java;

import clojure.lang.Keyword;
import java.util.List;

/** Explains a report of {@code quorate.test/check-reducer} in Java's terms. */
final class CheckFailure {
    private CheckFailure() {}

    /** The exception for a failed check. Its cause is what the user's code threw, if anything. */
    static IllegalStateException of(Object report, Codec<?> commands) {
        Throwable cause = QuorateException.behind(Clj.get(report, "exception"));
        String diagnosis = diagnosis(Clj.<Keyword>get(report, "mistake").getName());
        String message = diagnosis == null
                ? Clj.text(report, "message")
                : diagnosis + (cause == null ? "" : " It threw " + cause + ".");
        List<?> entries = Clj.list(Clj.get(report, "entries"), entry -> Bytes.read(commands, entry));
        return new IllegalStateException(message + " Commands: " + entries, cause);
    }

    /** Null if the report's own message, which quotes a codec or a migration, suits Java too. */
    private static String diagnosis(String mistake) {
        return switch (mistake) {
            case "clock-or-random" ->
                "The transition function probably uses a clock, random numbers or a static field. Build it with"
                        + " Quorate.stateMachine, and use time() and seed() of its Context.";
            case "outside-state" ->
                "The transition function probably changes its state in place, or uses something outside it, such as a"
                        + " static field. Keep all data in the state, and copy what you change.";
            case "order" ->
                "The transition function depends on the order of a Map or Set. Use a SequencedMap or SequencedSet.";
            case "record", "changed" ->
                "The state changes when a snapshot encodes and decodes it. Check its codec and its constructors.";
            case "lost" ->
                "The transition function behaves differently on a state from a snapshot, whose collections may be"
                        + " unmodifiable, of another class or in another order. Copy what you change, and restore a"
                        + " class that you need in the record's constructor.";
            default -> null;
        };
    }
}
