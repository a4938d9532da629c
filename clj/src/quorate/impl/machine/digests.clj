(ns quorate.impl.machine.digests
  "Computes the state digests that the engine compares to detect diverged replicas.

  A reducer's state is immutable, so the apply thread captures it between entries and a low-priority thread hashes it.
  For a `:state-machine`, the result of `:state-hash` is hashed instead, or else a copy of what a README-style
  `:snapshot-reify` returns. With neither, replicas are not compared.

  A digest can take a server out of service, so it must depend neither on how the code spells a record, nor on the order
  in which a codec writes a map. The *strict* rules see to the latter, from `abi/strict-machines-version` on."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.jdk-types :as jdk-types]
            [quorate.impl.codec.typed :as typed]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.codec.writer :as writer]
            [quorate.impl.engine :as engine]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang IPersistentCollection)
           (java.lang.management ManagementFactory)
           (java.util List Map Set)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong)
           (quorate.impl Refusal StateHash StateHash$Mode Structure)))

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

(defn- jdk-form [x]
  (when-let [{:keys [tag write]} (jdk-types/type-of x)]
    [tag (write x)]))

(defn- structure-hash
  "The hash of an object of any class, by its fields."
  ^long [x]
  (StateHash/of x #(or (jdk-form %) (typed/as-data %) (Structure/of %)) StateHash$Mode/AS_MAPS))

(defn- decoded-hash
  "The hash of what `reader` makes of `form`. Throws a Refusal if that differs from one call to the next."
  [reader form x]
  (let [found (structure-hash (reader form))]
    (if (== found (structure-hash (reader form)))
      found
      (throw (Refusal. x "it decodes to something else each time")))))

(defn- structured
  "A writer's `[tag form]` for `x`. Bytes and text may list a map in any order, so they count as what they decode to."
  [readers x [tag form :as written]]
  (let [reader (get readers tag)]
    (cond
      (nil? reader)  written
      (bytes? form)  [tag (decoded-hash reader form x)]
      ;; Such as the name of a value whose class is closed to reflection.
      (string? form) (try [tag (decoded-hash reader form x)] (catch Refusal _ written))
      :else          written)))

(defn- bypassed?
  "True if instances of `c` may be collections, which only the strict rules hash by their writer. A writer may leave
  parts out, such as a cache, so the digest of the collection itself can change with a restart."
  [^Class c]
  (or (.isInterface c)
      (= Object c)
      (some #(.isAssignableFrom ^Class % c) [IPersistentCollection Map Set List])))

(defn- hash-in
  "Calls `used-code!` if the hash depends on the user's code. Refuses a sequence of over `sequence-max` elements."
  ^long [mode value {:keys [writers readers strict? sequence-max]} used-code!]
  (StateHash/of value
                (fn [x]
                  (if-let [f (writer-for writers (class x))]
                    (do (used-code!)
                        (cond->> (f x) strict? (structured readers x)))
                    (or (jdk-form x)
                        ;; Arrays and deques are mutable, so later entries may change them while they are hashed.
                        (let [data (or (typed/as-data x) (throw (Refusal. x nil)))]
                          (used-code!)
                          data))))
                mode
                (when (and strict? (some bypassed? (keys writers)))
                  (comp (memoize #(writer-for writers %)) class))
                (long (or sequence-max Long/MAX_VALUE))))

(defn- mode-of [^long version]
  (if (zero? version) StateHash$Mode/BY_CLASS StateHash$Mode/BY_FIELDS))

(defn state-hash
  "A 64-bit hash of `value` that is stable across a snapshot round trip. `writers` maps user classes to conversion
  functions. Above the machine `version` 0, a record counts as its non-nil fields. Throws a Refusal for objects that
  cannot be serialized."
  (^long [value writers] (state-hash value writers 0))
  (^long [value writers version] (hash-in (mode-of version) value {:writers writers} (fn []))))

(defn digest
  "The `:hash` of `state` at the machine `version`, and whether it `:uses-code?` of the user's. `rules` is a node's
  configuration, perhaps with `:strict?`. Java's `:quorate/state-data` returns the state as data if that takes none of
  the user's functions."
  [{:keys [writers state-machine strict? :quorate/state-data] :as rules} version state]
  (let [by-fields? (or strict? (pos? (long version)))
        data       (when (and by-fields? state-data) (state-data state))
        uses-code? (volatile! (boolean (or state-machine (some bypassed? (keys writers)))))
        mode       (cond data StateHash$Mode/AS_MAPS, by-fields? StateHash$Mode/BY_FIELDS, :else (mode-of version))
        found      (hash-in mode (or data state) rules #(vreset! uses-code? true))]
    {:hash found, :uses-code? (and by-fields? @uses-code?)}))

(defn hash-if-any
  "The hash of the strict [[digest]], or nil if the state cannot be hashed."
  [config version state]
  (try
    (:hash (digest (assoc config :strict? true) version state))
    (catch Refusal _ nil)))

(def ^:private ^:const initial-sequence-max "A longer sequence in an initial state is taken to be infinite." 1000000)

(defn of-initial-state
  "The `:hash` by which the founders compare a reducer's initial state, without its sign, if it has one. Or the
  `:failure` of hashing it, which may have damaged a lazy sequence."
  [{:keys [reducer initial-state machine-version engine] :as config}]
  (when (and reducer (= :node engine))
    (try
      (when-some [found (hash-if-any (assoc config :sequence-max initial-sequence-max) machine-version initial-state)]
        {:hash (bit-and (long found) Long/MAX_VALUE)})
      (catch Exception e
        {:failure e}))))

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
      (codec/encode (codec/in-any-order types) result)
      (state-hash result writers version)
      (catch Exception _ (hash (class-name result))))))

(defn same-result?
  "True if `result` has the `recorded` [[result-hash]]. Release 0.3.0 could not encode results that contain java.time
  values or URIs, and recorded their class."
  [{:keys [writers] :as rules} recorded result]
  (or (= recorded (result-hash rules result))
      (let [old-types (writer/types (:by-tag (:tags (:types rules))) writers false #(throw (Refusal. % nil)))]
        (= recorded (result-hash (assoc rules :types old-types) result)))))

(defn- body ^bytes [^long index {:keys [hash uses-code?]} ^long ns]
  (wire/built (cond-> (-> (wire/sink) (wire/u64! index) (wire/u64! hash) (wire/u64! (quot ns 1000)))
                uses-code? (wire/u8! 1))))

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
                        ", which cannot be hashed.")
                   (machine/said t)))))

(defn- cpu-ns
  "This thread's CPU time. At low priority, wall-clock time would include other threads' work."
  ^long []
  (.getCurrentThreadCpuTime (ManagementFactory/getThreadMXBean)))

(defn- timed
  "The digest that `(f)` returns, with the `:ns` of processor time that it took, added to any that it has."
  [f]
  (let [started (cpu-ns)
        found   (f)]
    (assoc found :ns (+ (long (:ns found 0)) (- (cpu-ns) started)))))

(defn- reified
  "Like a snapshot, it hashes a copy in the background, or else the state itself before the next entry."
  [machine digest-of]
  (let [{:keys [finish! ns]} (timed #(user-snapshots/capture! machine (fn [state] (constantly (digest-of state)))))]
    #(assoc (finish!) :ns ns)))

(defn- capture
  "Captures the state, on the apply thread. Returns a function that computes its digest, or nil if there is none."
  [{:keys [machine config state-hash ^AtomicLong strict-from] :as rt}]
  (let [strict?   (< (.get strict-from) Long/MAX_VALUE)
        digest-of (partial digest (assoc config :strict? strict?) (machine/version machine))]
    (cond
      (:reducer config)                              (partial digest-of (machine/current machine))
      state-hash                                     (report/reported [rt :state-hash] (partial digest-of (state-hash)))
      (and strict? (user-snapshots/reified? config)) (reified machine digest-of))))

(defn digester
  "Returns `(fn [index])`, for the apply thread, which hashes the state at `index` in the background and sends the
  digest to the engine. Requests that arrive while it is busy are skipped; the engine asks again later."
  [{:keys [handle name machine] :as rt}]
  (let [busy    (AtomicBoolean.)
        warned  (AtomicBoolean.)
        failed! (fn [t]
                  (machine/digest-failed! machine t)
                  (when (and (not (gate/refusal? t)) (.compareAndSet warned false true))
                    (incomparable! name t)))
        work    (fn [index version compute]
                  (try
                    (let [found (timed compute)]
                      ;; A change of the version leaves the index as it is, so the engine could not tell.
                      (locking machine
                        (when (= version (machine/version machine))
                          (answer! handle index found (:ns found)))))
                    (catch Throwable t
                      (failed! t))
                    (finally
                      (.set busy false))))]
    (fn [index]
      (when (.compareAndSet busy false true)
        (if-let [compute (try (capture rt) (catch Throwable t (failed! t) nil))]
          (doto (runner/daemon-with-stack (str "quorate-digest-" name) runner/deep-stack-bytes
                                          (partial work index (machine/version machine) compute))
            (.setPriority Thread/MIN_PRIORITY)
            (.start))
          (.set busy false))))))
