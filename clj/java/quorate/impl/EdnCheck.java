package quorate.impl;

import clojure.lang.IFn;
import clojure.lang.Util;
import java.io.IOException;
import java.io.InputStream;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.IntStream;

/**
 * Finds out whether {@link EdnFile} can read a text, without holding its value in memory.
 *
 * <p>Small values are built as usual. A large collection is built in batches, which are discarded; only the hashes of
 * its keys are kept. If any of those are equal, a second pass compares the keys that have them. Keys, and the forms of
 * the user's tags, are always built whole.
 */
public final class EdnCheck extends EdnFile {
    /** The fewest items of a batch. Small maps compare their keys differently, and a record needs all its fields. */
    private static final int BATCH_ITEMS_MIN = 64;

    /** Stands for a value that was checked and discarded. */
    private static final Object DISCARDED = new Object();

    /** An open collection or tag. */
    private static final class Level {
        /** True if nothing in it may be discarded. */
        boolean whole;
        /** Where it, its current batch and its current item begin in the text. */
        long start, batchStart, itemStart;
        /** How many items the earlier batches had. */
        long discarded;
        /** True if one of its items was replaced by {@link #DISCARDED}. */
        boolean incomplete;
        /** The function of its tag, if that builds it. */
        IFn builder;
        /** The first pass: the hashes of the keys of earlier batches. */
        IntStream.Builder hashes;
        /** The second pass: the entries of earlier batches whose keys may be equal. */
        List<Object> candidates;
    }

    private final int batchBytes;
    private final boolean firstPass;
    /** The hashes that occur more than once in a collection, by its start. */
    private final Map<Long, Set<Integer>> collisions;

    private final List<Level> levels = new ArrayList<>(List.of(new Level()));

    private EdnCheck(InputStream in, int batchBytes, IFn tags, Map<Long, Set<Integer>> collisions) {
        super(in, batchBytes, tags, null);
        this.batchBytes = batchBytes;
        this.firstPass = collisions.isEmpty();
        this.collisions = collisions;
    }

    /**
     * Throws like {@link EdnFile#parse}. {@code open} returns a new stream of the text, and is called once or twice.
     * {@code batchBytes} is the size of a batch as text, and of the buffer.
     */
    public static void check(IFn open, int batchBytes, IFn tags) throws IOException {
        Map<Long, Set<Integer>> collisions = new HashMap<>();
        pass(open, batchBytes, tags, collisions);
        if (!collisions.isEmpty()) {
            pass(open, batchBytes, tags, collisions);
        }
    }

    private static void pass(IFn open, int batchBytes, IFn tags, Map<Long, Set<Integer>> collisions)
            throws IOException {
        try (InputStream in = (InputStream) open.invoke()) {
            new EdnCheck(in, batchBytes, tags, collisions).load();
        }
    }

    @Override
    void enter(int opened) {
        Object tag = kind == TAG ? stack[base] : null;
        boolean key = kind == SET || kind == MAP && (held - base) % 2 == 0;
        boolean whole = levels.get(depth).whole || key || takes(tag, Takes.USERS_FORM);
        super.enter(opened);
        if (depth == levels.size()) {
            levels.add(new Level());
        }
        Level level = levels.get(depth);
        level.whole = whole;
        level.start = level.batchStart = level.itemStart = position();
        level.discarded = 0;
        level.incomplete = false;
        level.builder = builder(tag, opened);
    }

    @Override
    long discarded(int level) {
        return levels.get(level).discarded;
    }

    @Override
    void added() {
        super.added();
        Level level = levels.get(depth);
        if (level.whole || kind == TAG) {
            return;
        }
        long at = position();
        boolean valueFollows = kind == MAP && (held - base) % 2 == 1;
        if (kind != SET && !valueFollows && (at - level.itemStart > batchBytes || stack[held - 1] == DISCARDED)) {
            stack[held - 1] = DISCARDED;
            level.incomplete = true;
        }
        level.itemStart = at;
        if (!valueFollows && at - level.batchStart > batchBytes && held - base >= BATCH_ITEMS_MIN) {
            try {
                discard(level, kind, Arrays.copyOfRange(stack, base, held));
            } catch (RuntimeException failure) {
                throw unloadable(failure, depth - 1);
            }
            Arrays.fill(stack, base, held, null);
            held = base;
            level.batchStart = at;
        }
    }

    /** Checks a batch of a collection of the kind {@code of}, and keeps what is needed to compare its keys. */
    private void discard(Level level, int of, Object[] items) {
        if (of == MAP || of == SET) {
            if (level.discarded == 0) {
                level.hashes = IntStream.builder();
                level.candidates = new ArrayList<>();
            }
            checkKeys(level, of, items);
            Set<Integer> colliding = collisions.getOrDefault(level.start, Set.of());
            for (int i = 0; i < items.length; i += of == MAP ? 2 : 1) {
                int hash = Util.hasheq(items[i]);
                if (firstPass) {
                    level.hashes.add(hash);
                } else if (colliding.contains(hash)) {
                    level.candidates.add(items[i]);
                    if (of == MAP) {
                        level.candidates.add(DISCARDED);
                    }
                }
            }
        }
        level.discarded += items.length;
    }

    private static void checkKeys(Level level, int of, Object[] items) {
        if (level.builder != null) {
            level.builder.invoke((Object) items);
        } else if (of == MAP) {
            HashedKeys.map(items);
        } else {
            HashedKeys.set(items);
        }
    }

    @Override
    Object collection(int closed, Object[] items) {
        Level level = levels.get(depth + 1);
        boolean keyed = closed == MAP || closed == SET;
        if (level.discarded == 0 && (keyed || !level.incomplete)) {
            return super.collection(closed, items);
        }
        if (keyed) {
            discard(level, closed, items);
            checkKeys(level, closed, level.candidates.toArray());
            noteCollisions(level);
        }
        return DISCARDED;
    }

    private void noteCollisions(Level level) {
        int[] hashes = level.hashes.build().toArray();
        Arrays.sort(hashes);
        for (int i = 1; i < hashes.length; i++) {
            if (hashes[i] == hashes[i - 1]) {
                collisions.computeIfAbsent(level.start, start -> new HashSet<>()).add(hashes[i]);
            }
        }
    }

    @Override
    Object tagged(Object tag, Object form) {
        return form == DISCARDED ? form : super.tagged(tag, form);
    }
}
