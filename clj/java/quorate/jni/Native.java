package quorate.jni;

import java.nio.ByteBuffer;

/**
 * The native methods, the only interface to the Rust engine. Call {@link NativeLibrary#load()} first.
 *
 * <p>A session is identified by its handle, a number that is never reused. The engine never calls Java, and none of its
 * threads attaches to the JVM: Java submits requests, and polls two queues of records, {@link #EVENTS} and
 * {@link #APPLY}, each from one thread at a time. {@code docs/formats.md} lists the records, and the bodies of
 * requests, by their kinds.
 *
 * <p>Every native method throws {@link QuorateException}, with {@link Code#INVALID} for null or impossible arguments
 * and for an unknown handle, {@link Code#CLOSED} for a closed one, {@link Code#INTERNAL} if the native code panicked.
 * {@link #close} may be called at any time, from any thread, more than once; after it {@link #poll} returns the
 * remaining records, CLOSED last, and then always -1.
 *
 * <p>The JVM warns when native code is loaded, unless it is started with
 * {@code --enable-native-access=ALL-UNNAMED} or from a jar with {@code Enable-Native-Access: ALL-UNNAMED} in its manifest.
 */
public final class Native {
    /** The queue of completions and other events. */
    public static final int EVENTS = 1;
    /** The queue of committed entries for a state machine in the JVM. */
    public static final int APPLY = 2;
    /** Smallest capacity of a buffer for {@link #attach}, in bytes. */
    public static final int BUFFER_BYTES_MIN = 16 << 10;

    private Native() {
    }

    /**
     * Starts a session.
     *
     * @param configEdn an EDN map in UTF-8, such as
     *     {@code {:name "a" :servers {"a" "127.0.0.1:7001"} :data-dir "data"}};
     *     {@code native/bridge/src/edn_config.rs} lists the keys
     * @return a handle, greater than 0
     * @throws QuorateException when the configuration is wrong (naming the key) or the engine cannot start
     */
    public static native long open(byte[] configEdn);

    /**
     * Sets the buffer that polls of a queue write to. The engine keeps its address and protects it from garbage
     * collection until another buffer is attached or the queue has ended. Call this before the first submission: a
     * queue without a buffer counts as unused. It is still possible after {@link #close}, until the queue has ended, to
     * make room for a large record.
     *
     * @param handle a session
     * @param queue {@link #EVENTS} or {@link #APPLY}
     * @param direct a direct, writable buffer of at least {@link #BUFFER_BYTES_MIN} bytes; its position and limit are
     *     ignored. Do not write to it during a poll.
     * @throws QuorateException {@link Code#INVALID} for an unfit buffer or while another thread polls this queue;
     *     {@link Code#CLOSED} when the queue has ended
     */
    public static native void attach(long handle, int queue, ByteBuffer direct);

    /**
     * Submits a request; never blocks. Each ticket is answered exactly once, by a COMPLETION or, for a state machine in
     * the JVM, by its ENTRY.
     *
     * @param handle a session
     * @param kind the number of a {@code Kind} in {@code native/session/src/session.rs}
     * @param body the request, in the format of its kind; copied once, before this returns
     * @param timeoutMs the answer arrives after this many milliseconds at the latest; 0 or more
     * @return the ticket
     * @throws QuorateException and then nothing was registered: {@link Code#OVERLOADED}, {@link Code#TOO_LARGE},
     *     {@link Code#CLOSED}, {@link Code#INVALID}
     */
    public static native long submit(long handle, int kind, byte[] body, long timeoutMs);

    /**
     * Like {@link #submit}, for a body that consists of the byte {@code first} and the array {@code rest}, which saves
     * the caller a copy.
     *
     * @param handle a session
     * @param kind as for {@link #submit}
     * @param first from 0 to 255
     * @param rest copied once, before this returns
     * @param timeoutMs as for {@link #submit}
     * @return the ticket
     * @throws QuorateException as {@link #submit}
     */
    public static native long submitPrefixed(long handle, int kind, int first, byte[] rest, long timeoutMs);

    /**
     * Writes the next records of a queue to the attached buffer, from its start, as many whole ones as fit. Blocks only
     * the calling thread. Each queue may be polled by one thread at a time.
     *
     * @param handle a session
     * @param queue {@link #EVENTS} or {@link #APPLY}
     * @param acknowledged for {@link #APPLY}, the index up to which the state machine has applied; else 0
     * @param waitMs how many milliseconds to wait for the first record; 0 or more
     * @return the number of bytes; 0 if there was no record in time; -1 if the queue has ended; -n (n &gt; 1) if the
     *     next record alone needs n bytes: attach a larger buffer and poll again
     * @throws QuorateException {@link Code#INVALID} when no buffer is attached or another thread polls this queue
     */
    public static native int poll(long handle, int queue, long acknowledged, long waitMs);

    /**
     * Calls an operation that is answered synchronously, from memory unless its description says otherwise.
     *
     * @param handle a session
     * @param op the number of an {@code Op} in {@code native/session/src/session.rs}
     * @param body the argument of the operation; may be empty
     * @return the answer
     * @throws QuorateException when the operation or its body is wrong, or the session is closed
     */
    public static native byte[] control(long handle, int op, byte[] body);

    /**
     * Stops a session: every pending ticket is answered with {@link Code#CLOSED}, then both queues end. Returns when
     * its threads have ended, within seconds. Further calls do nothing.
     *
     * @param handle a session, which may be closed already
     * @throws QuorateException {@link Code#INVALID} for an unknown handle
     */
    public static native void close(long handle);

    /**
     * Describes a stored token, even a malformed one. Needs no session.
     *
     * @param name the end of its key
     * @param record its value
     * @return an EDN map in UTF-8; see {@code native/session/src/access/description.rs}
     */
    public static native byte[] describeToken(byte[] name, byte[] record);

    /**
     * Decides whether a token may do something over HTTP. Needs no session.
     *
     * @param record the token, as it would be stored
     * @param question see {@code native/session/src/access/questions.rs}
     * @return whether it may
     */
    public static native boolean authorize(byte[] record, byte[] question);

    /**
     * Takes waiting log lines without a session. Polls deliver them too, but none runs during {@link #open}.
     *
     * @return log records as in a poll of the events queue; empty if there are none
     */
    public static native byte[] takeLogLines();

    /**
     * The version of the native library.
     *
     * @return such as {@code 0.1.0}
     */
    public static native String version();
}
