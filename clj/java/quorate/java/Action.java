package quorate.java;

/**
 * A callback that may throw any exception and may be interrupted. It has no result, so Java discards a future that
 * a lambda returns; see {@link AsyncAction}.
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
