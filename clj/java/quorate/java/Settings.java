package quorate.java;

import clojure.lang.ExceptionInfo;
import clojure.lang.IFn;
import clojure.lang.Keyword;
import java.util.Map;
import java.util.function.Consumer;

/** Converts the settings that servers and clients have in common. */
final class Settings {
    private static final IFn FROM_JAVA = Clj.function("quorate.impl.config", "from-java");

    private Settings() {}

    /** Returns a keyword if {@code value} looks like one or the setting takes nothing else. */
    static Object text(String name, String value) {
        Args.given(name, "name");
        Args.given(value, "value");
        return value.matches(":[a-z].*")
                ? Keyword.intern(value.substring(1))
                : Clj.get(Clj.call(() -> FROM_JAVA.invoke(Map.of(name, value))), name);
    }

    static IFn errorFn(Consumer<Throwable> listener) {
        Args.given(listener, "listener");
        return Clj.fn(report -> {
            Throwable error = Clj.get(report, "error");
            listener.accept(error instanceof ExceptionInfo ? QuorateException.reported(report) : error);
            return null;
        });
    }
}
