package quorate.java;

import java.util.List;

/**
 * A page of {@link JobQueue#jobs}.
 *
 * @param jobs the jobs
 * @param next the cursor of the next page, or null after the last
 * @param <T> the type of the jobs
 */
public record JobPage<T>(List<JobInfo<T>> jobs, String next) {
    /**
     * Tests whether another page follows.
     *
     * @return true if {@link #next} is not null
     */
    public boolean more() {
        return next != null;
    }
}
