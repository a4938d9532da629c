package quorate.cli;

import clojure.java.api.Clojure;

/** The entry point of the {@code quorate} command, which the namespace {@code quorate.cli} implements. */
public final class Main {
    private Main() {}

    /** Runs the command and exits with its status. */
    public static void main(String[] arguments) {
        Clojure.var("clojure.core", "require").invoke(Clojure.read("quorate.cli"));
        Clojure.var("clojure.core", "apply").invoke(Clojure.var("quorate.cli", "-main"), arguments);
    }
}
