(ns quorate.common.chunks
  "Reads input in the pieces in which it arrives, and notices when a pipe pauses."
  (:import (java.io ByteArrayInputStream InputStream)
           (java.util Arrays)
           (java.util.concurrent ExecutionException Future FutureTask TimeUnit TimeoutException)))

(set! *warn-on-reflection* true)

(defn read-some
  "The bytes of one read, at most `most`; nil at the end."
  ([from] (read-some from 65536))
  ([^InputStream from most]
   (let [buffer (byte-array (long most))
         got    (.read from buffer)]
     (when-not (neg? got)
       (Arrays/copyOf buffer got)))))

(defn stream
  "A stream of the byte arrays that `(next-chunk)` returns, up to the first nil. A read never waits for a second one."
  ^InputStream [next-chunk]
  (let [current (volatile! (InputStream/nullInputStream))
        take!   (fn [read]
                  (let [got (if @current (long (read @current)) -1)]
                    (if (and (neg? got) @current)
                      (do (vreset! current (some-> ^bytes (next-chunk) ByteArrayInputStream.))
                          (recur read))
                      (int got))))]
    (proxy [InputStream] []
      (read
        ([] (take! #(.read ^InputStream %)))
        ([buffer] (take! #(.read ^InputStream % ^bytes buffer)))
        ([buffer offset length] (take! #(.read ^InputStream % buffer offset length)))))))

(defn in-background
  "A Future of `(read)`. A read has no timeout and may never return, so it runs on a daemon thread."
  [^Callable read]
  (let [task (FutureTask. read)]
    (doto (Thread. task "quorate-input") (.setDaemon true) .start)
    task))

(defn result
  "Waits for a read from [[in-background]], and throws what it threw."
  [^Future task]
  (try (.get task)
       (catch ExecutionException e (throw (ex-cause e)))))

(defn resumed
  "The stream `from`, beginning with the bytes of its `pending` read."
  ^InputStream [pending from]
  (let [pending (atom pending)]
    (stream #(if-let [task (first (reset-vals! pending nil))] (result task) (read-some from)))))

(defn deadline
  "The time `ms` from now, for [[done-by?]]."
  [ms]
  (+ (System/nanoTime) (* 1000000 (long ms))))

(defn done-by?
  "Whether `task` ends before the [[deadline]] `time`."
  [^Future task time]
  (try (.get task (- (long time) (System/nanoTime)) TimeUnit/NANOSECONDS)
       true
       (catch ExecutionException _ true)
       (catch TimeoutException _ false)))

(defn on-pause
  "`from`, which calls `(f)` on the reading thread if it has to wait for input, at most once every `ms`. The call comes
  no later than `ms` after the wait began, also if input keeps trickling in."
  ^InputStream [^InputStream from ms f]
  (let [due (volatile! nil)]
    (stream (fn []
              (if (pos? (.available from))
                (read-some from)
                (let [pending (in-background #(read-some from))]
                  (when-not (done-by? pending (vswap! due #(or % (deadline ms))))
                    (vreset! due nil)
                    (f))
                  (result pending)))))))
