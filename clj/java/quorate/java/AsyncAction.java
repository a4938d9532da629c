package quorate.java;

import java.util.concurrent.CompletionStage;

/**
 * A callback whose work ends with the stage that it returns. See {@link JobQueue#workAsync}.
 *
 * @param <A> the argument type
 */
@FunctionalInterface
public interface AsyncAction<A> {
    /**
     * Starts the work.
     *
     * @param given never null
     * @return the outcome of the work; must not be null
     * @throws Exception on failure, like a stage that fails
     */
    CompletionStage<?> run(A given) throws Exception;
}
