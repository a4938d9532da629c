(ns quorate.impl.machine.digests
  "Computes the state digests that the engine compares to detect diverged replicas.

  A reducer's state is immutable, so the apply thread captures it between entries and a low-priority thread hashes it.
  For a `:state-machine`, the apply thread calls `:state-hash`, whose result must depend on the whole state, and that
  result is hashed instead. Without `:state-hash`, replicas are not compared.

  Above machine version 0 a digest can take a server out of service, so it must not depend on how the code spells a
  record. One that involves the user's functions is marked as inconclusive."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.jdk-types :as jdk-types]
            [quorate.impl.codec.typed :as typed]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.codec.writer :as writer]
            [quorate.impl.engine :as engine]
            [quorate.impl.machine :as machine]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang IPersistentCollection)
           (java.lang.management ManagementFactory)
           (java.util List Map Set)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl Refusal StateHash StateHash$Mode)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- writer-for
  "The writer for class `c`, or for its nearest superclass or interface."
  [writers ^Class c]
  (or (get writers c)
      (second (reduce (fn [[^Class found :as best] [^Class other :as candidate]]
                        (if (and (.isAssignableFrom other c)
                                 (or (nil? found) (.isAssignableFrom found other)))
                          candidate
                          best))
                      nil writers))))

(defn- hash-in ^long [mode value writers inconclusive!]
  (StateHash/of value
                (fn [x]
                  (if-let [f (writer-for writers (class x))]
                    (do (inconclusive!)
                        (f x))
                    (if-let [{:keys [tag write]} (jdk-types/type-of x)]
                      [tag (write x)]
                      ;; Arrays and deques are mutable, so later entries may change them while they are hashed.
                      (let [data (or (typed/as-data x) (throw (Refusal. x nil)))]
                        (inconclusive!)
                        data))))
                mode))

(defn- mode-of [^long version]
  (if (zero? version) StateHash$Mode/BY_CLASS StateHash$Mode/BY_FIELDS))

(defn state-hash
  "A 64-bit hash of `value` that is stable across a snapshot round trip. `writers` maps user classes to conversion
  functions. Above the machine `version` 0, a record counts as its non-nil fields. Throws a Refusal for objects that
  cannot be serialized."
  (^long [value writers] (state-hash value writers 0))
  (^long [value writers version] (hash-in (mode-of version) value writers (fn []))))

(defn- bypassed?
  "True if instances of `c` may be hashed as collections, without their writer. A writer may leave parts out, such as
  a cache, so the digest of such a value can change with a restart."
  [^Class c]
  (or (.isInterface c)
      (= Object c)
      (some #(.isAssignableFrom ^Class % c) [IPersistentCollection Map Set List])))

(defn digest
  "The `:hash` of the `state` of a node with `config` at the machine `version`, and whether it is `:inconclusive?`.
  Java's `:quorate/state-data` returns the state as data if that takes none of the user's functions."
  [{:keys [writers state-machine :quorate/state-data]} version state]
  (let [versioned? (pos? (long version))
        data       (when (and versioned? state-data) (state-data state))
        doubtful?  (volatile! (boolean (or state-machine (some bypassed? (keys writers)))))
        found      (hash-in (if data StateHash$Mode/AS_MAPS (mode-of version)) (or data state) writers
                            #(vreset! doubtful? true))]
    {:hash found, :inconclusive? (and versioned? @doubtful?)}))

(defn conclusive-hash
  "The hash of [[digest]], or nil if that is inconclusive or the state cannot be hashed."
  [config version state]
  (try
    (let [{:keys [hash inconclusive?]} (digest config version state)]
      (when-not inconclusive? hash))
    (catch Refusal _ nil)))

(defn- class-name
  "Classes hash by identity, which differs between processes, so recordings hash the name instead."
  [x]
  (some-> x class .getName))

(defn result-hash
  "Hashes a result. Results never leave the node and may be any object; those that EDN cannot represent are hashed by
  class name. So are exceptions, whose messages may contain object addresses. See [[state-hash]] for `writers` and
  `version`."
  ^long [{:keys [types writers version] :or {version 0}} result]
  (if (machine/failure? result)
    (hash (mapv class-name [result (ex-cause result)]))
    (try
      ;; Encoding is bounded, so it rejects infinite results before they are hashed.
      (codec/encode types result)
      (state-hash result writers version)
      (catch Exception _ (hash (class-name result))))))

(defn same-result?
  "True if `result` has the `recorded` [[result-hash]]. Release 0.3.0 could not encode results that contain java.time
  values or URIs, and recorded their class."
  [{:keys [writers] :as rules} recorded result]
  (or (= recorded (result-hash rules result))
      (let [old-types (writer/types (:by-tag (:tags (:types rules))) writers false #(throw (Refusal. % nil)))]
        (= recorded (result-hash (assoc rules :types old-types) result)))))

(defn- body ^bytes [^long index {:keys [hash inconclusive?]} ^long ns]
  (wire/built (cond-> (-> (wire/sink) (wire/u64! index) (wire/u64! hash) (wire/u64! (quot ns 1000)))
                inconclusive? (wire/u8! 1))))

(defn- answer! [handle index digest ns]
  (try
    (engine/control handle abi/op-digested (body index digest ns))
    (catch clojure.lang.ExceptionInfo e
      ;; The node is closed, or its state was replaced since; the engine will ask for another digest.
      (log/debug e "The engine rejected a digest."))))

(defn- incomparable! [node-name ^Throwable t]
  (log/warn (str "The state of " node-name " cannot be compared with the other members': "
                 (if (instance? Refusal t)
                   (str "it contains an instance of " (.getName (class (.value ^Refusal t)))
                        ", which a snapshot cannot hold either.")
                   (machine/said t)))))

(defn- cpu-ns
  "This thread's CPU time. At low priority, wall-clock time would include other threads' work."
  ^long []
  (.getCurrentThreadCpuTime (ManagementFactory/getThreadMXBean)))

(defn- state-capturer
  "Returns a function, for the apply thread, that captures the state or the `:state-hash` value in a vector. Returns
  nil if the node has neither."
  [{:keys [machine config state-hash] :as rt}]
  (cond
    (:reducer config) (fn [] [(machine/current machine)])
    state-hash        (fn [] (report/reported [rt :state-hash] [(state-hash)]))))

(defn digester
  "Returns `(fn [index])`, for the apply thread, which hashes the state at `index` in the background and sends the
  digest to the engine. Requests that arrive while it is busy are skipped; the engine asks again later."
  [{:keys [handle name config machine] :as rt}]
  (if-let [take-state (state-capturer rt)]
    (let [busy   (AtomicBoolean.)
          warned (AtomicBoolean.)
          work   (fn [index version state]
                   (try
                     (let [started (cpu-ns)
                           found   (digest config version state)]
                       ;; A change of the version leaves the index as it is, so the engine could not tell.
                       (locking machine
                         (when (= version (machine/version machine))
                           (answer! handle index found (- (cpu-ns) started)))))
                     (catch Throwable t
                       (machine/digest-failed! machine t)
                       (when (.compareAndSet warned false true)
                         (incomparable! name t)))
                     (finally
                       (.set busy false))))]
      (fn [index]
        (when (.compareAndSet busy false true)
          (if-let [[state] (take-state)]
            (doto (runner/daemon (str "quorate-digest-" name) (partial work index (machine/version machine) state))
              (.setPriority Thread/MIN_PRIORITY)
              (.start))
            (.set busy false)))))
    (fn [_index])))
