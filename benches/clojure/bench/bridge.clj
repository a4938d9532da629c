(ns bench.bridge
  "Measures only the boundary between the JVM and the engine: an echo takes the engine's place behind the same submit
  and poll. Needs a library with the echo engine; see benches/bridge/prepare.sh."
  (:require [bench.harness :as harness])
  (:import (java.nio ByteBuffer ByteOrder)
           (java.nio.charset StandardCharsets)
           (java.util.concurrent Semaphore)
           (java.util.concurrent.atomic AtomicBoolean AtomicInteger AtomicLongArray)
           (org.HdrHistogram Histogram)
           (quorate.jni Native NativeLibrary)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const buffer-bytes (* 1024 1024))
(def ^:private ^:const timeout-ms 30000)
(def ^:private ^:const slots "Start times kept, by ticket; more than can be in flight." 4096)

(defrecord Meter [^Semaphore permits ^AtomicLongArray started ^Histogram h ^AtomicBoolean measuring ^AtomicInteger failed ^AtomicInteger polls])

(defn- meter [n]
  (->Meter (Semaphore. n) (AtomicLongArray. (int slots)) (harness/histogram) (AtomicBoolean.) (AtomicInteger.) (AtomicInteger.)))

(defn- completed! [^Meter m ^long ticket ^long status]
  (let [now  (System/nanoTime)
        slot (int (bit-and ticket (dec (long slots))))]
    (when-not (zero? status)
      (.incrementAndGet ^AtomicInteger (.-failed m)))
    (when (.get ^AtomicBoolean (.-measuring m))
      (let [began (.get ^AtomicLongArray (.-started m) slot)]
        ;; Zero if the answer came before the start time was stored.
        (.recordValue ^Histogram (.-h m) (if (zero? began) 0 (- now began)))))
    (.set ^AtomicLongArray (.-started m) slot 0)
    (.release ^Semaphore (.-permits m))))

(defn- take-completions!
  "Reads the records of a poll, each payload into an array as `quorate.impl.codec.records` does. True after the last
  record."
  [^ByteBuffer in ^long n m]
  (.limit in (int n))
  (.position in 0)
  (loop []
    (if (< (.position in) n)
      (let [length (.getInt in)
            end    (+ (.position in) length)
            type   (.get in)]
        (if (= type 1)
          (let [ticket  (.getLong in)
                status  (long (.get in))
                payload (byte-array (- end (.position in)))]
            (.get in payload)
            (completed! m ticket status)
            (recur))
          (do (.position in (int end))
              (if (= type 5) true (recur)))))
      false)))

(defn- polling! [handle ^Meter m]
  (let [buffer (.order (ByteBuffer/allocateDirect buffer-bytes) ByteOrder/LITTLE_ENDIAN)]
    (Native/attach handle Native/EVENTS buffer)
    (doto (Thread. (fn []
                     (loop []
                       (let [n (Native/poll handle Native/EVENTS 0 1000)]
                         (.incrementAndGet ^AtomicInteger (.-polls m))
                         (when-not (or (= n -1) (take-completions! buffer n m))
                           (recur)))))
                   "bench-poll")
      (.start))))

(defn- submit-until!
  "Submits `body` from this thread whenever a permit is free, until `end`."
  [^long handle ^bytes body ^Meter m ^long end]
  (let [^Semaphore permits (.-permits m)
        ^AtomicLongArray started (.-started m)]
    (loop []
      (.acquire permits)
      (let [now (System/nanoTime)]
        (if (< now end)
          (let [ticket (Native/submit handle 1 body timeout-ms)]
            (.set started (int (bit-and ticket (dec (long slots)))) now)
            (recur))
          (.release permits))))))

(defn- run-one! [bytes n seconds]
  (let [handle   (Native/open (.getBytes "{:engine :echo :in-flight 65536}" StandardCharsets/UTF_8))
        ^Meter m (meter n)
        body     (byte-array bytes (byte 120))
        thread   (polling! handle m)
        second-ns 1000000000]
    (try
      (submit-until! handle body m (+ (System/nanoTime) second-ns))
      (.set ^AtomicBoolean (.-measuring m) true)
      (let [polls (.get ^AtomicInteger (.-polls m))
            start (System/nanoTime)
            _     (submit-until! handle body m (+ start (* (long seconds) second-ns)))
            took  (/ (- (System/nanoTime) start) 1e9)
            polls (- (.get ^AtomicInteger (.-polls m)) polls)]
        (.acquire ^Semaphore (.-permits m) n)
        (when (pos? (.get ^AtomicInteger (.-failed m)))
          (throw (ex-info "Some calls failed." {})))
        (let [calls (.getTotalCount ^Histogram (.-h m))]
          (merge {:seconds (harness/rounded took), :ops_per_s (harness/rounded (/ calls took))
                  :more {:calls_per_poll (harness/rounded (/ calls (double (max 1 polls))))}}
                 (harness/latencies (.-h m)))))
      (finally
        (Native/close handle)
        (.join ^Thread thread 10000)))))

(def defaults {:rounds 3, :seconds 2, :n [1 16 64 256 1024]})

(def quick {:rounds 1, :seconds 1, :n [1 1024]})

(defn measure!
  "Measures calls with 100 bytes and 4 KiB. One thread submits."
  [{:keys [rounds seconds n]}]
  (NativeLibrary/load)
  ;; Warms up the JIT compiler.
  (run-one! 100 64 2)
  (doseq [round (range 1 (inc (long rounds))), bytes [100 4096], n n]
    (harness/row! (assoc (run-one! bytes n seconds)
                         :system "bridge", :variant "poll", :n n, :bytes bytes, :round round))))
