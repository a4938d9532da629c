package quorate.java;

/**
 * A callback that may throw any exception and may be interrupted. It has no result: if a lambda's expression is a
 * future, nothing waits for it or sees it fail, unless the lambda calls {@code get}.
 *
 * @param <A> the argument type
 */
@FunctionalInterface
public interface Action<A> {
    /**
     * Runs the action.
     *
     * @param given never null
     * @throws Exception on failure; the method that accepts the action describes the effect
     */
    void run(A given) throws Exception;
}
