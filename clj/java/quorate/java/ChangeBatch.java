package quorate.java;

import clojure.lang.Keyword;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

/**
 * Changes that a {@link KvStore#watchFrom} delivers together. A transaction's changes within one partition are always
 * in one batch.
 *
 * @param changes in order for each key, and never {@link Change.Kind#MISSED}; empty if only the cursor has advanced
 * @param missed true if changes before this batch are no longer available; read the keys again
 * @param cursor resumes the watch after this batch
 */
public record ChangeBatch(List<Change> changes, boolean missed, String cursor) {
    /** Turns the events of {@code quorate.kv/watch!}, which arrive one at a time, into batches for {@code listener}. */
    static Consumer<Object> collector(KeySpace keys, Consumer<ChangeBatch> listener) {
        return new Consumer<>() {
            private final List<Change> changes = new ArrayList<>();
            private boolean missed;

            @Override
            public void accept(Object event) {
                switch (Clj.<Keyword>get(event, "type").getName()) {
                    case "compacted" -> missed = true;
                    case "cursor" -> {
                        ChangeBatch batch = new ChangeBatch(List.copyOf(changes), missed, Clj.get(event, "cursor"));
                        changes.clear();
                        missed = false;
                        listener.accept(batch);
                    }
                    default -> changes.add(Change.of(keys, event));
                }
            }
        };
    }
}
