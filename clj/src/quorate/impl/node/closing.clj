(ns quorate.impl.node.closing
  "Closes a node: its last snapshot, its engine, pending requests, and threads."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.config :as config]
            [quorate.impl.engine :as engine]
            [quorate.impl.fluree.channels :as channels]
            [quorate.impl.fluree.monitor :as monitor]
            [quorate.impl.fluree.registered :as registered]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.transfer :as transfer]
            [quorate.impl.node :as node]
            [quorate.impl.node.commands :as commands]
            [quorate.impl.node.loading :as loading]
            [quorate.impl.node.migrations :as migrations]
            [quorate.impl.node.polling :as polling]
            [quorate.impl.node.restarts :as restarts]
            [quorate.impl.node.queries :as queries]
            [quorate.impl.node.snapshots :as snapshots]
            [quorate.impl.node.state-watches :as state-watches]
            [quorate.impl.optional :as optional]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util.concurrent.atomic AtomicBoolean AtomicLong)
           (quorate.impl Running)))

(set! *warn-on-reflection* true)

(def ^:private ^:const join-ms "How long close waits for each thread." 5000)
(def ^:private ^:const grace-ms "How long close waits for queue workers before it interrupts them." 2000)
(def ^:private ^:const audit-ms "How long close waits for the audit log, since the JVM may exit next." 1000)

(defn- now-ms ^long []
  (quot (System/nanoTime) 1000000))

(defn- join-threads!
  "Waits for the polling threads, and for calls of the snapshot functions."
  [{:keys [gate threads] :as rt}]
  (let [end     (+ (now-ms) (long join-ms))
        polling (interrupts/join-all! @threads join-ms)
        calling (gate/await-others! gate (- end (now-ms)))]
    (doseq [thread-name (into (set calling) (map #(.getName ^Thread %)) polling)]
      (log/warn "The thread" thread-name "is still busy; the node closes without waiting for it."))
    (restarts/closed! rt)))

(defn- answer-the-rest!
  "Fails the requests that are still pending with `:raft/shutdown`."
  [{:keys [pending callbacks]}]
  (let [rest (pending/take-all! pending)]
    (runner/offer-items! callbacks (count rest)
                         (fn [items]
                           (runner/each-item [i items]
                             (let [[ticket waiter] (nth rest i)]
                               (runner/guarded "A callback threw."
                                 (pending/failed! waiter ticket 1 "The node was closed."))
                               (pending/settled! pending 1)))))))

(defn- hand-over!
  "Transfers leadership and waits for the requests in flight, or waives that. Closing the engine does it too, which
  covers a re-election meanwhile, but a closed handle accepts no results from the state machine."
  [{:keys [client? handle]} abruptly?]
  (when-not client?
    (runner/guarded "The handover failed."
      (engine/control handle abi/op-hand-over (byte-array [(if abruptly? 0 1)])))))

(defn- stop-applying! [rt]
  (gate/shut! (:gate rt))
  (runner/guarded "Passing on the last results failed." (polling/flush! rt)))

(defn- close-engine! [rt]
  ;; No earlier: the handover and the last snapshot need the state machine.
  (stop-applying! rt)
  (try
    (engine/close! (:handle rt))
    (catch Throwable t
      (log/error t "Closing the engine of" (:name rt) "failed."))))

(defn- closed-by-user [rt]
  (if-let [f (:close-fn (:config rt))]
    (interrupts/uninterrupted (fn [] (report/reported [rt :close-fn] (f))))
    :closed))

(defn- remember-last!
  "Keeps the last status and the identity for queries after the close. Errors do not prevent the close."
  [rt]
  (node/ask-identity! rt)
  (loading/refresh! rt)
  (try
    (reset! (:last-status rt) (node/live-status rt))
    (catch clojure.lang.ExceptionInfo e
      (log/debug e "The last status of" (:name rt) "is not known."))))

;; ---------------------------------------------------------------------------------------------- the last snapshot

(def ^:private ^:const look-ms "How often close checks the progress of the snapshot." 100)

(defn- news?
  "True if a reducer has applied entries, or may have been migrated, since the last snapshot."
  [{:keys [config ^AtomicLong applied last-status] :as rt}]
  (and (some? (:reducer config))
       (or (> (.get applied) (long (or (:snapshot-index @last-status) 0)))
           (migrations/migrated? rt))))

(defn- stopped?
  "True if the machine applies nothing more. One that is out of service for a divergence goes on."
  [{:keys [problem last-status]}]
  (let [{:keys [name out-of-service diverged]} @last-status]
    (or @problem (and out-of-service (not-any? #(= name (:server %)) diverged)))))

(defn- snapshot-timeout-ms ^long [{:keys [config]}]
  (:snapshot-timeout-ms config config/snapshot-timeout-ms-default))

(defn- await-snapshot!
  "Takes a snapshot and waits for it. Returns its index, or nil on a timeout, or if the reducer has spent [[join-ms]] on
  a single entry, or has closed the node. Throws if the snapshot fails."
  [{:keys [gate ^AtomicLong applied ^AtomicLong snapshots-begun] :as rt}]
  (let [timeout-ms (snapshot-timeout-ms rt)
        begun      (.get snapshots-begun)
        end        (+ (now-ms) timeout-ms (long join-ms))
        answer     (snapshots/take-last! rt timeout-ms)]
    (loop [at (.get applied), since (now-ms)]
      (let [found (interrupts/uninterrupted (fn [] (deref answer look-ms ::not-yet)))
            now   (now-ms)
            moves (or (not= at (.get applied)) (not= begun (.get snapshots-begun)))]
        (cond
          (not= ::not-yet found)               found
          (or (> now end) (gate/shut? gate))   nil
          moves                                (recur (.get applied) now)
          (> (- now since) (long join-ms))     nil
          :else                                (recur at since))))))

(defn- without-snapshot! [{:keys [name]} why]
  (log/warn (str "The node " name " is closed without a snapshot: " why
                 " At its next start, its reducer replays the entries since the last snapshot.")))

(defn- leave-snapshot!
  "Writes a snapshot if a reducer has applied entries since the last one, so that the next start, maybe with another
  reducer, applies only new entries. Errors do not prevent the close."
  [{:keys [gate] :as rt}]
  (when (news? rt)
    (try
      (cond
        (stopped? rt)
        (without-snapshot! rt "it is out of service.")

        (snapshots/too-early rt)
        (without-snapshot! rt "it still has the cluster version of an earlier release.")

        (or (gate/shut? gate) (nil? (await-snapshot! rt)))
        (without-snapshot! rt (if (gate/shut? gate) "its reducer closed it." "it was not written in time.")))
      (catch Exception e
        (without-snapshot! rt (or (:reason (ex-data e)) (machine/said e)))))))

(defn- stall-ms
  "How long releasing jobs may go without progress: like any command, within bounds."
  ^long [rt]
  (max (long join-ms) (min 30000 (long (node/timeout-of rt nil)))))

(defn- drain-queues!
  "Hands back the jobs that this node holds. Gives up without a leader or progress; they then return when the session
  ends."
  [rt]
  (runner/guarded "Releasing the node's jobs failed."
    (loop [before nil, end 0]
      (let [progress (mapv (fn [drain!] (drain!)) (keep :drain! (vals @(:queues rt))))
            end      (if (= before progress) end (+ (now-ms) (stall-ms rt)))]
        (when (and (not-every? true? progress) (< (now-ms) end) (:leader (node/status rt)))
          (interrupts/uninterrupted (fn [] (Thread/sleep 5)))
          (recur progress (long end)))))))

(defn- stop-runners!
  "Ends the threads that run the user's functions, after their queued tasks."
  [{:keys [callbacks watches pool]}]
  (runner/stop! callbacks join-ms)
  (runner/stop! watches join-ms)
  (task-queues/stop! pool join-ms))

(defn- mine?
  "True on a thread that close waits for."
  [{:keys [callbacks watches pool] :as rt}]
  (or (background/mine? rt) (runner/mine? callbacks) (runner/mine? watches) (task-queues/mine? pool)
      (state-watches/mine? rt)))

(defn- hand-over-all!
  "Each handover may take seconds, so they run concurrently."
  [rts abruptly?]
  (let [threads (mapv (fn [rt] (doto (runner/daemon "quorate-handover" #(hand-over! rt abruptly?)) .start)) (rest rts))]
    (some-> (first rts) (hand-over! abruptly?))
    (run! interrupts/join! threads)))

(declare close-all!)

(defn- close-groups! [{:keys [groups]} abruptly?]
  (close-all! (mapv commands/runtime (vals @groups)) abruptly?))

(defn- drain! [rt abruptly?]
  ;; First, so that workers can still acknowledge their jobs and leaders stop before losing their locks.
  (when-not abruptly?
    (background/drain! rt grace-ms))
  ;; A group's workers may use this node.
  (close-groups! rt abruptly?)
  (when-not abruptly?
    (drain-queues! rt)))

(defn- reject-requests! [rt abruptly?]
  (.set ^AtomicBoolean (:closing rt) true)
  (.end (pending/outbox (:pending rt)))
  ;; Groups may have been opened while draining.
  (close-groups! rt abruptly?)
  (channels/close! (:config rt)))

(defn- finish! [rt abruptly?]
  (remember-last! rt)
  (when-not abruptly?
    (leave-snapshot! rt)
    (remember-last! rt))
  (close-engine! rt)
  (join-threads! rt)
  (when-not (:client? rt)
    (when-let [flush! (optional/loaded-var 'quorate.impl.audit/flush!)]
      (interrupts/uninterrupted #(flush! audit-ms))))
  (user-transport/stop! (:courier rt) join-ms)
  (transfer/stop! rt join-ms)
  (queries/stop! rt join-ms)
  (answer-the-rest! rt)
  (state-watches/stop! rt join-ms)
  (run! (fn [f] (runner/guarded "A close hook failed." (f)))
        (concat @(:at-close rt) (keep :close! (vals @(:queues rt)))))
  (background/end! rt join-ms)
  (registered/stop! (:registered rt) (partial node/pass! rt))
  (monitor/stop! (:monitor rt))
  (let [result (if (and abruptly? (not @(:failure rt))) :closed (closed-by-user rt))]
    (stop-runners! rt)
    (Running/remove (:closing rt))
    (deliver (:ended rt) result)))

(def ^:private ^:dynamic *closing*
  "The `:ended` promises of the nodes that this thread is closing. A `:close-fn` that closes one must not wait for it."
  #{})

(defn- await-close
  "Waits until the node is closed. On a thread that close itself waits for, only until its state machine has stopped."
  [{:keys [ended gate machine] :as rt}]
  (let [ms    (+ (snapshot-timeout-ms rt) (* 11 (long join-ms)))
        own?  (or (mine? rt) (gate/inside? gate))
        wait? (not (or own? (*closing* ended)))]
    (when (and own? machine (not (realized? ended)) (not (*closing* ended)))
      (gate/await-shut! gate ms)
      (gate/await-others! gate join-ms))
    (interrupts/uninterrupted #(deref ended (if wait? ms 0) :closed))))

(defn- close-all! [rts abruptly?]
  ;; A state machine that closes its own node wants no further entry, whoever finishes the close.
  (run! stop-applying! (filter (comp gate/inside? :gate) rts))
  (let [claimed (filterv background/begin-close! rts)]
    (binding [*closing* (into *closing* (map :ended) claimed)]
      (run! #(drain! % abruptly?) claimed)
      ;; Messages from the user's transport are dropped once the node is closing.
      (hand-over-all! (filter (comp config/sends-rpc? :config) claimed) abruptly?)
      (run! #(reject-requests! % abruptly?) claimed)
      (hand-over-all! claimed abruptly?)
      (run! #(finish! % abruptly?) claimed))
    (mapv await-close rts)))

(defn close!
  "Closes the groups of the node. Writes a reducer's state, closes the engine, fails pending requests, ends the threads,
  calls `:close-fn`. Returns the result of `:close-fn`, or `:closed`; a second call returns the same. Takes seconds at
  most, plus the time for a snapshot; an interrupt does not end it. With `abruptly?`, for tests and after a failed
  start, it neither writes the state nor calls `:close-fn`, as when the process dies. A client that has failed is closed
  abruptly too, but with `:close-fn`."
  ([rt] (close! rt false))
  ([rt abruptly?] (first (close-all! [rt] abruptly?))))
