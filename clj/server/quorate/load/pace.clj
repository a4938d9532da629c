(ns quorate.load.pace
  "Decides when operations are due: at a fixed rate, regardless of earlier ones (an open loop), or immediately (a closed
  loop).

  With a rate, an operation's latency counts from the time at which it was due, so it includes the wait for earlier
  operations. In a closed loop, a server that stalls for a second delays only one operation per connection, instead of
  all that were due meanwhile.")

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def backlog-ns "Operations that are this late, in nanoseconds, are dropped and counted." 10000000000)
(def drain-ns "How long after the end operations that were due before are still sent, in nanoseconds." 5000000000)

(defprotocol Pace
  (due [pace]
    "When the caller's next operation is due, in nanoseconds; -1 after the end of the run.")
  (idle [pace from to]
    "Reports that there was nothing to send between two times, which shifts the schedule.")
  (given-up [pace]
    "How many operations were due but never sent.")
  (behind-ns [pace]
    "How late the next operation is, in nanoseconds; 0 if it is on time."))

(deftype AtOnce [^long end]
  Pace
  (due [_]
    (let [now (System/nanoTime)]
      (if (< now end) now -1)))
  (idle [_ _ _] nil)
  (given-up [_] 0)
  (behind-ns [_] 0))

(defn- place
  "When the nth operation since `base` is due."
  ^long [^long base ^double period-ns ^long n]
  (+ base (long (* n period-ns))))

(deftype AtRate [^double period-ns ^long end ^longs state]
  ;; state: base, number of the next operation since base, given up so far
  Pace
  (due [_]
    (locking state
      (let [now    (System/nanoTime)
            base   (aget state 0)
            n      (aget state 1)
            late   (- now (place base period-ns n))
            excess (if (< (long backlog-ns) late)
                     (long (/ (- late (long backlog-ns)) period-ns))
                     0)
            n      (+ n excess)
            at     (place base period-ns n)
            over?  (and (< at end) (< (+ end (long drain-ns)) now))
            lost   (if over? (long (/ (- end at) period-ns)) 0)]
        (aset state 1 (+ n lost (if over? 0 1)))
        (aset state 2 (+ (aget state 2) excess lost))
        (if (or over? (<= end at)) -1 at))))
  (idle [_ from to]
    (locking state
      (let [next-at (place (aget state 0) period-ns (aget state 1))
            later   (- (long to) (max (long from) next-at))]
        (when (pos? later)
          (aset state 0 (+ (aget state 0) later))))))
  (given-up [_]
    (locking state (aget state 2)))
  (behind-ns [_]
    (locking state
      (max 0 (- (System/nanoTime) (place (aget state 0) period-ns (aget state 1)))))))

(defn start
  "The pace of a run that begins now: `rate` operations per second, nil for as many as possible; for `seconds`, nil for
  no limit."
  [rate seconds]
  (let [now (System/nanoTime)
        end (if seconds (+ now (long (* 1e9 (double seconds)))) Long/MAX_VALUE)]
    (if rate
      (AtRate. (/ 1e9 (double rate)) end (long-array [now 0 0]))
      (AtOnce. end))))
