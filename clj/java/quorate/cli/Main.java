package quorate.cli;

import clojure.lang.RT;
import clojure.lang.Symbol;
import java.util.List;
import quorate.impl.Preloader;
import quorate.impl.Program;

/** Starts the program {@code quorate}, which is the namespace {@code quorate.cli}, in half the time that {@code clojure.main} takes. */
public final class Main {
    /** The classes that a starting server loads. `dev/dist.sh` records them. */
    private static final String CLASSES = "/quorate/cli/classes.txt";
    /** From here on, only a server needs them. */
    private static final String FIRST_OF_SERVER = "quorate.ring.main__init";

    private Main() {}

    /** Ends the process with the exit status of the command line. */
    public static void main(String[] arguments) {
        String command = arguments.length == 0 ? "" : arguments[0];
        Preloader.classes(CLASSES, command.equals("serve") ? null : FIRST_OF_SERVER);
        // Threads of the JDK, and timers, have the JDK's loader as that of their context. Under JarMain it would load Clojure a second time.
        RT.USE_CONTEXT_CLASSLOADER.bindRoot(false);
        if (command.equals("replay") || asksForSocketRepl()) {
            // Loads user.clj, clojure.main and clojure.spec, which only other people's code needs.
            RT.init();
        } else {
            Program.startsInJava();
        }
        RT.var("clojure.core", "require").invoke(Symbol.intern("quorate.cli"));
        RT.var("quorate.cli", "-main").applyTo(RT.seq(List.of(arguments)));
    }

    private static boolean asksForSocketRepl() {
        for (String name : System.getProperties().stringPropertyNames()) {
            if (name.startsWith("clojure.server.")) {
                return true;
            }
        }
        return false;
    }
}
