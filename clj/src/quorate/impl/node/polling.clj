(ns quorate.impl.node.polling
  "The two threads of a node that poll the engine. They parse records, find the waiters, and pass results on. The only
  user code that runs on them is the state machine, on the apply thread.

  What runs for each entry calls methods, not the functions of protocols: the JIT compiles every function on the way
  with all that it calls."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.records :as records]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.failures :as failures]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.results :as results]
            [quorate.impl.node.answers :as answers]
            [quorate.impl.node.snapshots :as snapshots]
            [quorate.impl.optional :refer [deferred]]
            [quorate.impl.threads.backpressure :as backpressure]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.nio ByteBuffer)
           (java.nio.file CopyOption Files Path StandardCopyOption)
           (java.util ArrayList)
           (java.util.concurrent CountDownLatch TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong)
           (quorate.impl Records)
           (quorate.impl.machine Machine)
           (quorate.impl.threads.pending Immediate)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; Starting a node with a client port loads it, since the events thread must not wait for that.
(deferred audit! 'quorate.impl.node.client-audit/log!)

(def ^:private ^:const buffer-bytes "The size to which a poll's buffer grows under load." (* 1024 1024))
(def ^:private ^:const poll-wait-ms "How long one poll waits for a record." 1000)
(def ^:private ^:const retry-wait-ms "Pause after a failed poll, which prevents a busy loop." 100)
(def ^:private ^:const grow-retry-ns
  "Pause after a buffer could not grow, since each failed allocation runs the garbage collector."
  60000000000)
(def ^:private ^:const gathered-max
  "Size of a batch for the callbacks thread, in objects; each outcome is two. What its callbacks submit is a large
  batch, see pace.rs."
  1024)
(def ^:private ^:const outcomes-wait-ns "Maximum age of a batch for the callbacks thread." 1000000)

(def ^:private ^:const opening-log-ms "How often log lines are fetched while a node opens." 500)

(def ^:private audit-target "The target of the engine's log records that hold entries of the audit log." "audit")

(defn fresh-buffer ^ByteBuffer [handle queue ^long bytes]
  (let [buffer (ByteBuffer/allocateDirect bytes)]
    (engine/attach! handle queue buffer)
    buffer))

(defn- buffer-if-available
  "A [[fresh-buffer]], or nil if the JVM is out of direct memory."
  ^ByteBuffer [handle queue ^long bytes]
  (try
    (fresh-buffer handle queue bytes)
    (catch OutOfMemoryError _ nil)))

(defn- await-buffer
  "A [[fresh-buffer]], as soon as there is direct memory for it. The records stay in the engine meanwhile."
  ^ByteBuffer [handle queue ^long bytes]
  (loop [warned? false]
    (or (buffer-if-available handle queue bytes)
        (do (when-not warned?
              (log-queue/later
               (log/warn (str "The JVM has no direct memory for a buffer of " bytes " bytes, so a node is waiting"
                              " until some is free. If this persists, raise -XX:MaxDirectMemorySize."))))
            (Thread/sleep retry-wait-ms)
            (recur true)))))

(defn poll-loop
  "Polls `queue` until it is closed. `(acknowledged)` is called before each poll. `(take! buffer n)` gets the n bytes of
  a poll, and ends the loop by returning `::records/paused`. The last record does not end it: the library frees a
  session only when a poll of each queue has returned -1 (`Slot::finished`)."
  [handle queue acknowledged take!]
  (loop [^ByteBuffer buffer (await-buffer handle queue abi/poll-buffer-bytes-min)
         grow-after         (System/nanoTime)]
    (let [n (long (engine/poll! handle queue (acknowledged) poll-wait-ms))]
      (cond
        (zero? n)  (recur buffer grow-after)
        (= n -1)   nil
        (neg? n)   (recur (await-buffer handle queue (- n)) grow-after)
        (identical? ::records/paused (take! buffer n)) ::records/paused

        (and (< (.capacity buffer) (min buffer-bytes (* 2 n))) (<= 0 (- (System/nanoTime) grow-after)))
        (if-let [larger (buffer-if-available handle queue (min buffer-bytes (* 8 n)))]
          (recur larger grow-after)
          (recur buffer (+ (System/nanoTime) grow-retry-ns)))

        :else      (recur buffer grow-after)))))

(defn- failed-text
  "Made beforehand, because the heap may be full when it is needed."
  [node what]
  (str "The " what " thread of " (:name node) " failed."))

(defn- survives!
  "Calls `f`. Returns true if it returned, false if it threw; then logs `message`, unless the session is closed."
  [{:keys [closed?]} message f]
  (try
    (f)
    true
    (catch Throwable t
      (when-not (closed?)
        (failures/log-error! t message))
      false)))

(defn- outcome! [pending ^ArrayList outcomes ^long ticket outcome]
  (when-let [waiter (pending/take! pending ticket)]
    (if (instance? Immediate waiter)
      (do (answers/answer! waiter outcome)
          (pending/settled! pending 1))
      (doto outcomes (.add waiter) (.add outcome)))))

;; ------------------------------------------------------------------------------------------------------ events

(defn- completed! [{:keys [pending]} outcomes ticket status ^bytes payload]
  (outcome! pending outcomes ticket
            (if (zero? (long status))
              payload
              (answers/->Failed ticket status
                                (engine/readable status (String. payload java.nio.charset.StandardCharsets/UTF_8))))))

(defn engine-log! [level ^String target message]
  (log/log (str "quorate.engine." (.replace target "::" "."))
           (case (long level) 1 :error, 2 :warn, 3 :info, 4 :debug, :trace)
           nil (engine/naming-keys message)))

(defn- log-waiting-lines! []
  (let [records (engine/take-log-lines)]
    (when (pos? (alength records))
      (records/dispatch-events! (ByteBuffer/wrap records) (alength records)
                                (reify records/Events
                                  (log! [_ level target message] (engine-log! level target message))))
      (recur))))

(defn logging-meanwhile
  "Returns `(open)`, and logs the engine's lines if that takes long, as converting a store does. Otherwise they would
  wait for the first poll."
  [open]
  (let [opened (CountDownLatch. 1)]
    (.start (runner/daemon "quorate-opening"
                           #(runner/guarded "Cannot fetch the engine's log."
                              (while (not (.await opened opening-log-ms TimeUnit/MILLISECONDS))
                                (log-waiting-lines!)))))
    (try (open)
         (finally (.countDown opened)))))

(defn- event-sink [node outcomes window]
  (let [{:keys [watches on-leader on-routes on-watch on-notice on-datagram on-ask on-problem]} node
        ;; As one task, a blocked logger holds up only one of the threads for watches.
        lines (log-queue/queue #(runner/offer! watches %))]
    (reify records/Events
      (completion! [_ ticket status payload]
        (backpressure/add! window (alength ^bytes payload))
        (completed! node outcomes ticket status payload))
      (leader! [_ text]
        (on-leader text))
      (routes! [_ edn]
        (on-routes edn))
      (log! [_ level target message]
        (if (= audit-target target)
          (audit! (:name node) level message)
          (log-queue/offer! lines (count message) (fn [] (engine-log! level target message)))))
      (watch! [_ watch event]
        (on-watch watch event))
      (notice! [_ notice]
        (on-notice notice))
      (datagram! [_ server bytes]
        (on-datagram server bytes))
      (asked! [_ ticket from question]
        (on-ask ticket from question))
      (problem! [_ edn]
        (on-problem edn)))))

(defn- poll-events!
  "Also tells the engine how far the state machine is, which the apply thread cannot do while it is stuck."
  [{:keys [handle callbacks ^AtomicLong applied] :as node} outcomes window sink]
  (poll-loop handle abi/queue-events (if applied (fn [] (.get applied)) (constantly 0))
             (fn [buffer n]
               (try (records/dispatch-events! buffer n sink)
                    (finally (answers/settle! node outcomes)))
               (backpressure/pause! window callbacks))))

(defn start-events!
  "Starts the thread that takes completions, leader events, watch events and log lines of `node`: a map with
  `:handle :name :closed?` (a function), `:callbacks` and `:watches` (runners), `:pending`, and functions that are
  called on this thread and must not block: `:on-leader` (EDN text), `:on-watch` (a watch's number and the event),
  `:on-datagram` (a server's name and bytes), `:on-routes` (EDN bytes), `:on-notice` (bytes), `:on-ask` (a ticket, a
  server's name, bytes), `:on-problem` (EDN bytes). After a failure it continues with the next poll. Returns the
  thread."
  ^Thread [{:keys [closed?] :as node}]
  (let [outcomes (ArrayList.)
        window   (backpressure/window)
        sink     (event-sink node outcomes window)
        message  (failed-text node "events")
        poll!    #(poll-events! node outcomes window sink)]
    (doto (runner/daemon (str "quorate-events-" (:name node))
                         (fn []
                           (when-not (or (survives! node message poll!) (closed?))
                             (Thread/sleep retry-wait-ms)
                             (recur))))
      (.start))))

;; ------------------------------------------------------------------------------------------------------- apply

(defn- answer-snapshot!
  "Reports to the engine that the snapshot request `ticket` is done, or has failed."
  [{:keys [handle closed? snapshot-error]} op ticket failure]
  (some-> snapshot-error (reset! (some-> failure machine/said)))
  (try
    (engine/control handle op (wire/snapshot-answer ticket (some-> failure machine/said)))
    (catch Exception e
      (when-not (closed?)
        ;; The engine has timed out, and will ask again.
        (log/debug e "The engine rejected the response to a snapshot request.")))))

(defn- log-failure
  "Logs a warning, with a stack trace only if the failure is not an ex-info of ours. Failures of a user's function were
  reported before, so those are only logged at debug level."
  [what ^Throwable failure]
  (case (:error (ex-data failure))
    :raft/snapshot (log/debug (str what ": " (ex-message failure)))
    nil            (failures/log! "quorate.impl.node.polling" :warn failure what)
    (log/warn (str what ": " (ex-message failure)))))

(defn- report-failure!
  "Passes a reducer's failed snapshot to `:error-fn`. A `:state-machine` reports its own, by function."
  [{:keys [config] :as node} index failure]
  (when (and failure (:reducer config))
    (report/notify! node :snapshot failure {:index index})))

(defn- publish-snapshot!
  "Moves `draft` to `path` unless `failure` is set or the node is closed; otherwise deletes it. Returns the failure."
  [gate ^Path draft ^String path failure]
  (let [move!   #(Files/move draft (Path/of path (make-array String 0))
                             (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE]))
        failure (or failure (machine/failure-of (gate/guarded gate move!)))]
    (when failure
      (runner/guarded "An unfinished snapshot could not be deleted." (Files/deleteIfExists draft)))
    failure))

(defn- write-snapshot!
  "The machine writes to a file of its own. It may finish after a restart, when `path` stands for a later index."
  [{:keys [machine gate closed? ^AtomicLong snapshots-begun] :as node} ticket index path]
  (.incrementAndGet snapshots-begun)
  (let [draft (Path/of (str path "." (random-uuid)) (make-array String 0))]
    (machine/begin-snapshot! machine (str draft)
                             (fn [failure]
                               (let [failure (publish-snapshot! gate draft path failure)]
                                 ;; While the node closes, close reports a failure itself.
                                 (when (and failure (not (closed?)))
                                   (log-failure (str "Writing a snapshot failed on " (:name node)) failure))
                                 (report-failure! node index failure)
                                 (answer-snapshot! node abi/op-snapshot-done ticket failure))))))

(defn- snapshot-wanted! [node ticket index path]
  (if-let [refusal (snapshots/refusal node)]
    (answer-snapshot! node abi/op-snapshot-done ticket refusal)
    (write-snapshot! node ticket index path)))

(defn- install-snapshot! [{:keys [machine on-installed ^AtomicLong applied] :as node} ticket index path]
  (let [failure (machine/failure-of #(machine/replace! machine path index))]
    (if failure
      (log-failure (str "Installing the snapshot " path " failed on " (:name node)) failure)
      (.set applied (long index)))
    (on-installed index failure)
    (report-failure! node index failure)
    (answer-snapshot! node abi/op-install-done ticket failure)))

(defn- gather!
  "Adds an outcome, and passes all on if there are many or the first is old. `since` holds the time of the first one."
  [node ^ArrayList outcomes ^longs since waiter outcome]
  (let [now (System/nanoTime)]
    (locking outcomes
      (when (.isEmpty outcomes)
        (aset since 0 now))
      (doto outcomes (.add waiter) (.add outcome))
      (when (or (>= (.size outcomes) gathered-max)
                (> (- now (aget since 0)) outcomes-wait-ns))
        (answers/settle! node outcomes)))))

(defn gathered
  "The `:gathered` of a runtime: results that the apply thread holds back, for callbacks and for clients."
  [node]
  {:outcomes (ArrayList.), :results (results/batch node)})

(defn flush!
  "Passes on the results that are held back. Other threads call this too, since the next entry may take any time."
  [{{:keys [outcomes results]} :gathered, :as node}]
  (locking outcomes
    (answers/settle! node outcomes))
  (results/flush! results))

(defn- outcome-of [^Entry entry result]
  (if (identical? machine/result-unknown result)
    (answers/->Failed (.-sequence entry) abi/code-timeout machine/within-a-snapshot)
    result))

(defn- step!
  "The result of `entry`. After an error of the JVM, that is what `:on-jvm-error` returns."
  [node ^Machine machine entry]
  (try
    (.step! machine entry)
    (catch clojure.lang.ExceptionInfo e
      (if (machine/jvm-error? e)
        ((:on-jvm-error node) entry e)
        (throw e)))))

(defn- turns-strict!
  "Notes the cluster `version` of the next entry. True if that is the first under the strict rules."
  [{:keys [^AtomicLong strict-from ^AtomicLong applied]} version]
  (and (>= (long version) abi/strict-machines-version)
       (.compareAndSet strict-from Long/MAX_VALUE (inc (.get applied)))))

(defn- apply-sink
  "Skips every record once the gate is shut. `applied` then stays at the last entry that is known to be in the state."
  [{:keys [^Machine machine ^AtomicLong applied on-applied on-digest on-version on-dry-run pending gate] :as node}]
  (let [{:keys [outcomes results]} (:gathered node)
        ^CountDownLatch open       (:open gate)
        ^AtomicBoolean skipped     (:skipped node)
        since                      (long-array 1)]
    (reify records/Applies
      (entry! [_ entry]
        (when (pos? (.getCount open))
          (let [^Entry entry entry
                result (step! node machine entry)]
            ;; The gate may have been shut while the entry was being decoded.
            (when-not (.get skipped)
              (.setRelease applied (.-index entry))
              (on-applied (.-body entry) result)
              (when (machine/from-client? entry)
                (results/add! results entry result))
              (when-let [waiter (and (.-local? entry) (pending/take! pending (.-sequence entry)))]
                (gather! node outcomes since waiter (outcome-of entry result)))))))
      (snapshot! [_ ticket index path] (when-not (gate/shut? gate) (snapshot-wanted! node ticket index path)))
      (install! [_ ticket index path] (when-not (gate/shut? gate) (install-snapshot! node ticket index path)))
      (digest! [_ index] (when-not (gate/shut? gate) (on-digest index)))
      (version! [_ change] (when-not (gate/shut? gate) (on-version change)))
      (try-migration! [_ change] (when-not (gate/shut? gate) (on-dry-run change)))
      (reset-state! [_] (machine/reset-reducer! machine (:initial-state (:config node))))
      (cluster-version! [_ version] (and (not (gate/shut? gate)) (turns-strict! node version))))))

(defn- noted!
  "Calls `f`. If the machine cannot continue, keeps the reason in the atom `problem`."
  [problem f]
  (try
    (f)
    (catch clojure.lang.ExceptionInfo e
      (when (= :raft/class-missing (:error (ex-data e)))
        (reset! problem (ex-message e)))
      (throw e))))

(defn- poll-applies!
  "Passes what is left in `in` to `sink`, and then the records of each poll. May return `::records/paused`."
  [{:keys [handle ^AtomicLong applied on-progress callbacks] :as node} in sink]
  (let [dispatch! (fn [buffer n]
                    (runner/expect! callbacks true)
                    (try (if buffer (records/dispatch-applies! in buffer n sink) (records/resume-applies! in sink))
                         (finally (runner/expect! callbacks false)
                                  (flush! node)
                                  (on-progress))))]
    (when (.hasRecords ^Records in)
      (dispatch! nil 0))
    (poll-loop handle abi/queue-apply (fn [] (.get applied)) dispatch!)))

(def ^:private internal-error
  "Applying entries stopped after an internal Quorate error; see the log. Restart the node.")

(defn- stay-stopped!
  "Takes the server out of service, and discards its records until it closes, so that the library frees the session."
  [{:keys [handle problem ^AtomicLong applied] :as node}]
  (let [cause   (swap! problem #(or % internal-error))
        message (failed-text node "apply")]
    (survives! node message #(engine/control handle abi/op-stop-applying (wire/utf-8 cause)))
    (survives! node message #(poll-loop handle abi/queue-apply (fn [] (.get applied)) (fn [_ _])))))

(defn- apply-thread
  "Starts a thread with `stack-bytes`. Entries under the strict rules get another one, with a deep stack. Older entries
  may have overflowed the default stack on every server, and must do so again."
  ^Thread [{:keys [problem gate threads] :as node} in sink stack-bytes]
  (let [message    (failed-text node "apply")
        apply-all! (fn []
                     (when (identical? ::records/paused (gate/inside gate #(poll-applies! node in sink)))
                       (swap! threads conj (apply-thread node in sink runner/deep-stack-bytes))))]
    (doto (runner/daemon-with-stack (str "quorate-apply-" (:name node)) stack-bytes
                                    (fn []
                                      (when-not (survives! node message #(noted! problem apply-all!))
                                        (stay-stopped! node))))
      (.start))))

(defn start-applies!
  "Starts the thread that applies entries to `:machine`. `:applied` (AtomicLong) is the index of the last one;
  `:snapshots-begun` counts the snapshots that the machine was asked for. It calls these functions, which must not
  block: `(:on-applied body result)` after each entry, `(:on-digest index)` when a digest of the state is needed,
  `(:on-progress)` after each batch, and `(:on-installed index failure)` after each attempt to install a snapshot;
  `failure` is nil or a Throwable. `:on-version` and `:on-dry-run` get the changes of the machine version. An internal
  error takes the server out of service and is kept in the atom `:problem`, because continuing would skip an entry;
  errors of the state machine do not. `(:on-jvm-error entry error)` returns the entry's result once it has recovered, or
  throws. Returns the first thread."
  ^Thread [node]
  (apply-thread node (Records.) (apply-sink node) 0))
