(ns quorate.impl.locks.lease
  "Tells whether this node's session, which owns its locks, jobs and ephemeral keys, is certain to be alive."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.node :as node]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- recent?
  "A write keeps its session alive for a while, which covers the time until the first keepalive."
  [rt ^long sent-ns]
  (let [ms (min abi/session-ms (long (:session-ms (:config rt) Long/MAX_VALUE)))]
    (< (- (System/nanoTime) sent-ns) (* 1000000 ms))))

(defn- renewed-from
  "The revision at which the session began, or nil if it may have expired."
  [rt]
  (try
    (let [in      (wire/buffer (node/control rt abi/op-session-left (byte-array 0)))
          left-ms (.getLong in)
          began   (.getLong in)]
      (when (pos? left-ms) began))
    (catch clojure.lang.ExceptionInfo _
      ;; The engine has closed or failed, so it sends no keepalives.
      nil)))

(defn checker
  "Returns [[alive?]] as a function of `revision` and `sent-ns`, which asks the engine at most once."
  [rt]
  (let [began (delay (renewed-from rt))]
    (fn [revision sent-ns]
      (and (not (node/closed? rt))
           (or (recent? rt (long sent-ns))
               (and (some? @began) (>= (long revision) (long @began))))))))

(defn alive?
  "True if the session that owns the write at `revision` cannot have expired yet. `sent-ns` is `System/nanoTime` from
  before that write was submitted. Never blocks. The result can turn true again if the session survives an outage."
  [rt revision sent-ns]
  ((checker rt) revision sent-ns))
