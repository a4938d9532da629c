package quorate.impl;

import clojure.lang.IFn;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * A daemon thread that runs tasks in order. If the runner <i>relays</i>, a blocked item delays the others only for a
 * moment: another thread then continues with the following items, in order, and the first thread ends after its item. A
 * separate thread detects this by polling, so the only cost per item is {@link Items#claim}.
 */
public final class Runner {
    /**
     * Maximum number of blocked threads of one runner. When it is reached, further items wait until one of them
     * continues.
     */
    public static final int HELD_UP_MAX = 256;

    /** How many polls must see the same item before a takeover: for a waiting thread, and for a runnable one. */
    private static final int LOOKS_WAITING = 2;

    private static final int LOOKS_BUSY = 20;
    /** Idle polls after which polling pauses until the next task. */
    private static final int LOOKS_IDLE = 40;

    private static final Items END = Items.one(null);

    private final String name;
    private final LinkedBlockingQueue<Items> tasks;
    private final Runnable meanwhile;
    private final IFn failed;
    private final IFn full;
    private final AtomicBoolean stopping = new AtomicBoolean();
    private final ClassLoader loader = Thread.currentThread().getContextClassLoader();
    private volatile boolean watched;
    private volatile boolean expecting;
    /** This field and the next two are confined to the lookout. */
    private Items seen;

    private int seenAt;
    private int looks;
    /** The current or last task. */
    private volatile Items present = Items.none();

    private volatile boolean ended;
    /** This field and the following ones are guarded by {@code this}. */
    private Worker worker;

    private int workers;
    private int started;
    private boolean saidFull;

    /** See {@link #start}. */
    private Runner(String name, int capacity, Runnable meanwhile, IFn failed, IFn full) {
        this.name = name;
        this.tasks = new LinkedBlockingQueue<>(capacity);
        this.meanwhile = meanwhile;
        this.failed = failed;
        this.full = full;
    }

    /**
     * Starts a thread {@code name} with a queue for {@code capacity} tasks. {@code failed} is called with exceptions of
     * tasks; {@code full}, without arguments, when {@link #HELD_UP_MAX} is reached. The runner relays unless
     * {@code meanwhile} is null, which runs at each poll and in {@link #aboutToWait}.
     */
    public static Runner start(String name, int capacity, Runnable meanwhile, IFn failed, IFn full) {
        Runner runner = new Runner(name, capacity, meanwhile, failed, full);
        runner.goOnWith(null);
        return runner;
    }

    /** Queues {@code task}. Returns false if the queue is full or the runner is stopping; never blocks. */
    public boolean offer(Items task) {
        return !stopping.get()
                && tasks.offer(task)
                // A task that was queued after the end marker would never run.
                && !(stopping.get() && tasks.remove(task));
    }

    /** While {@code tasks} is true, a runner that relays is polled, and so runs {@code meanwhile}, even when idle. */
    public void expect(boolean tasks) {
        expecting = tasks;
        if (tasks && !watched) {
            guarded(this::watch);
        }
    }

    /** The number of queued tasks. */
    public int backlog() {
        return tasks.size();
    }

    /** True on the runner's own threads. */
    public boolean isMine() {
        return Thread.currentThread() instanceof Worker mine && mine.runner() == this;
    }

    /**
     * Accepts no more tasks, and waits up to {@code ms} until the queued ones have run. Returns true if all threads
     * have ended; on one of them it returns false at once.
     */
    public boolean stop(long ms) throws InterruptedException {
        if (stopping.compareAndSet(false, true) && !tasks.offer(END)) {
            Thread.ofPlatform().name(name + "-end").daemon().start(() -> uninterrupted(() -> {
                tasks.put(END);
                return true;
            }));
        }
        return !isMine() && awaitWorkers(System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(ms));
    }

    private synchronized boolean awaitWorkers(long deadline) throws InterruptedException {
        while (workers > 0) {
            long left = TimeUnit.NANOSECONDS.toMillis(deadline - System.nanoTime());
            if (left <= 0) {
                return false;
            }
            wait(left);
        }
        return true;
    }

    // ------------------------------------------------------------------------------------------------------------
    // working

    private interface Interruptible<T> {
        T call() throws InterruptedException;
    }

    /** The result of {@code call}, even if the user's functions left this thread interrupted. */
    private static <T> T uninterrupted(Interruptible<T> call) {
        while (true) {
            try {
                return call.call();
            } catch (InterruptedException e) {
                // The interrupt was meant for a task that has ended; catching it clears the flag.
                continue;
            }
        }
    }

    private final class Worker extends Thread {
        /** Made once, since an allocation between two tasks would end the thread if the heap is full. */
        private final Interruptible<Items> next = tasks::take;

        private Items rest;

        Worker(String name, Items rest) {
            super(name);
            this.rest = rest;
            setDaemon(true);
            setContextClassLoader(loader);
        }

        Runner runner() {
            return Runner.this;
        }

        @Override
        public void run() {
            try {
                boolean mine = rest == null || perform(rest);
                rest = null;
                while (mine) {
                    Items task = uninterrupted(next);
                    if (task == END) {
                        ended = true;
                        return;
                    }
                    mine = perform(task);
                }
            } finally {
                left();
            }
        }
    }

    /** Runs {@code task}. Returns false if another thread took over meanwhile, so that this one must end. */
    private boolean perform(Items task) {
        present = task;
        task.onWorker = true;
        try {
            if (!watched && meanwhile != null) {
                watch();
            }
        } catch (Throwable t) {
            uncaught(t);
        }
        try {
            task.run();
        } catch (Throwable t) {
            try {
                failed.invoke(t);
            } catch (Throwable again) {
                uncaught(again);
            }
        }
        return task.finish();
    }

    /** Calls one of the functions given to {@link #start}; their exceptions must not end the thread. */
    static void guarded(Runnable function) {
        try {
            function.run();
        } catch (Throwable t) {
            uncaught(t);
        }
    }

    /** Passes {@code failure} to the thread's handler. Never throws. */
    static void uncaught(Throwable failure) {
        try {
            Thread me = Thread.currentThread();
            me.getUncaughtExceptionHandler().uncaughtException(me, failure);
        } catch (Throwable unprintable) {
            // That was the last place to report to. The JVM also ignores what a handler throws.
            return;
        }
    }

    private synchronized void left() {
        workers--;
        notifyAll();
    }

    // -----------------------------------------------------------------------------------------------------------
    // relaying

    /**
     * Called by a thread before it waits for something that a later task may provide. If it belongs to a runner that
     * relays, another thread takes over at once.
     */
    public static void aboutToWait() {
        if (Thread.currentThread() instanceof Worker me && me.runner().meanwhile != null) {
            guarded(me.runner().meanwhile);
            me.runner().relayFrom(me);
        }
    }

    private synchronized void relayFrom(Worker me) {
        if (worker == me) {
            relay(present, present.place());
        }
    }

    /**
     * Lets another thread take over the items of {@code task} from {@code place} on, unless the current item has ended
     * meanwhile.
     */
    private synchronized void relay(Items task, int place) {
        if (workers > HELD_UP_MAX) {
            if (!saidFull) {
                saidFull = true;
                guarded(full::invoke);
            }
            return;
        }
        // Reports again only after the number of threads has fallen to half the maximum.
        saidFull &= workers > HELD_UP_MAX / 2;
        Items rest = task.takeOver(place);
        if (rest != null) {
            goOnWith(rest);
        }
    }

    /** Starts a thread that runs {@code rest}, which may be null, and then the queued tasks. */
    private synchronized void goOnWith(Items rest) {
        workers++;
        started++;
        while (true) {
            worker = new Worker(started == 1 ? name : name + "-" + started, rest);
            try {
                worker.start();
                return;
            } catch (OutOfMemoryError e) {
                if (rest == null) {
                    throw e;
                }
                // No thread can be created, but only a new one can run the rest, so this retries until it succeeds.
                uninterrupted(() -> {
                    wait(TimeUnit.NANOSECONDS.toMillis(Lookout.LOOK_NS));
                    return true;
                });
            }
        }
    }

    private synchronized int patience() {
        return worker.getState() == Thread.State.RUNNABLE ? LOOKS_BUSY : LOOKS_WAITING;
    }

    private synchronized void watch() {
        Lookout.add(this);
        watched = true;
    }

    /** One poll by the {@link Lookout}. */
    void look() {
        guarded(meanwhile);
        Items task = present;
        int place = task.place();
        looks = task == seen && place == seenAt ? looks + 1 : 0;
        seen = task;
        seenAt = place;
        if (place != Items.NONE) {
            if (!(task.endsAt(place) && tasks.isEmpty()) && looks >= patience()) {
                relay(task, place);
            }
        } else if (ended || (looks >= LOOKS_IDLE && !expecting)) {
            unwatch();
        }
    }

    private synchronized void unwatch() {
        Lookout.remove(this);
        watched = false;
        // A task that began just now may have seen the old flag.
        if (present.place() != Items.NONE || (expecting && !ended)) {
            watch();
        }
    }
}
