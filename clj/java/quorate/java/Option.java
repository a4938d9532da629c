package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.Keyword;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;

/** An entry of a Clojure options map. Each public subclass serves one group of calls. */
abstract class Option {
    private static final IFn ASSOC_IN = Clj.function("clojure.core", "assoc-in");
    private static final List<List<String>> EXCLUSIVE = List.of(
            List.of("ifAbsent", "ifExists"),
            List.of("ifAbsent", "ifRevision"),
            List.of("expiresAfter", "whileOpen"),
            List.of("expiresAt", "whileOpen"),
            List.of("expiresAt", "expiresAfter"),
            List.of("at", "delay"),
            List.of("unlimited", "limit"),
            List.of("unlimited", "limitBytes"),
            List.of("keepUntilSeen", "keep"),
            List.of("keepUntilSeen", "keepBytes"));

    private final String method;
    private final List<Keyword> path;
    private final Object value;

    /**
     * Creates an option.
     *
     * @param method the factory method, for error messages
     * @param name the key without its colon; {@code limit/count} means {@code :count} inside {@code :limit}
     * @param value the Clojure value
     */
    Option(String method, String name, Object value) {
        this.method = method;
        this.path = Arrays.stream(name.split("/")).map(Clj::key).toList();
        this.value = value;
    }

    /** Rejects the options that were made by one of the factory {@code methods}. */
    static void refuse(Option[] options, String reason, String... methods) {
        for (Option option : options) {
            Args.given(option, "options");
            if (List.of(methods).contains(option.method)) {
                throw QuorateException.invalid("The option " + option.method + " does not apply here: " + reason + ".");
            }
        }
    }

    /** The map for Clojure, which is null for no options. */
    static IPersistentMap map(Option... options) {
        IPersistentMap map = null;
        for (int i = 0; i < options.length; i++) {
            Option option = options[i];
            Args.given(option, "options");
            for (int j = 0; j < i; j++) {
                if (options[j].path.equals(option.path) && !Objects.equals(options[j].value, option.value)) {
                    throw QuorateException.invalid(
                            "The option " + option.method + " is given twice with different values; keep one.");
                }
                if (EXCLUSIVE.contains(List.of(option.method, options[j].method))
                        || EXCLUSIVE.contains(List.of(options[j].method, option.method))) {
                    throw QuorateException.invalid("The options " + options[j].method + " and " + option.method
                            + " contradict each other; keep one.");
                }
            }
            map = (IPersistentMap) ASSOC_IN.invoke(map, option.path, option.value);
        }
        return map;
    }
}
