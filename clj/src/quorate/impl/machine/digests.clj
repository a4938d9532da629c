(ns quorate.impl.machine.digests
  "Computes digests of the state machine's state, with which the engine compares replicas.

  A reducer's state is an immutable value: the apply thread takes it between two entries, and a low-priority thread hashes it. A
  `:state-machine` keeps its own state; the apply thread calls its `:state-hash`, a function without arguments, and the returned value, which
  must depend on the whole state, is hashed in the same way. Without that function the state is not compared."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.session :as session]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.lang.management ManagementFactory)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl Refusal StateHash)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- writer-for
  "The function for the class `c` in `writers`, by class: its own, or that of the nearest superclass or interface."
  [writers ^Class c]
  (or (get writers c)
      (second (reduce (fn [[^Class found :as best] [^Class other :as candidate]]
                        (if (and (.isAssignableFrom other c)
                                 (or (nil? found) (.isAssignableFrom found other)))
                          candidate
                          best))
                      nil writers))))

(defn state-hash
  "A hash of `value`, a long. It stays the same when the value is written to a snapshot and read back. `writers`, by class, are functions
  that convert objects of the user's types to values. Throws a Refusal for objects that a snapshot cannot hold."
  ^long [value writers]
  (StateHash/of value (fn [x]
                        (if-let [f (writer-for writers (class x))]
                          (f x)
                          (throw (Refusal. x nil))))))

(defn- class-name
  "A Class has its identity as its hash, which differs from process to process; recordings go from one to another."
  [x]
  (some-> x class .getName))

(defn result-hash
  "A hash of a result. It may be any object, because results never leave a node; for those that EDN cannot hold it is that of the class's name,
  as their identity means nothing. Of exceptions, only the classes count: messages may name objects by their address. `types` are those of the
  machine, `writers` as for [[state-hash]]."
  ^long [{:keys [types writers]} result]
  (if (machine/failure? result)
    (hash (mapv class-name [result (ex-cause result)]))
    (try
      ;; First, because a result may be infinite.
      (codec/encode types result)
      (state-hash result writers)
      (catch Exception _ (hash (class-name result))))))

(defn- body ^bytes [^long index ^long digest ^long ns]
  (-> (wire/sink) (wire/u64! index) (wire/u64! digest) (wire/u64! (quot ns 1000)) wire/built))

(defn- answer! [handle index digest ns]
  (try
    (session/control handle wire/op-digested (body index digest ns))
    (catch clojure.lang.ExceptionInfo e
      ;; The node is closed, or its state was replaced since; the engine will ask for another digest.
      (log/debug e "The engine did not take a digest."))))

(defn- incomparable! [node-name ^Throwable t]
  (log/warn (str "The state of " node-name " cannot be compared with the other members': "
                 (if (instance? Refusal t)
                   (str "it contains an object of " (.getName (class (.value ^Refusal t))) ", which a snapshot cannot hold either.")
                   (machine/said t)))))

(defn- processor-ns
  "The CPU time of this thread. Because of its low priority, elapsed time would include the work of others."
  ^long []
  (.getCurrentThreadCpuTime (ManagementFactory/getThreadMXBean)))

(defn- taken
  "A function that returns a vector of the state, or of the value of `:state-hash`. Must be called on the apply thread. nil if there is
  neither."
  [{:keys [machine config] :as rt}]
  (let [{:keys [reducer state-hash]} config]
    (cond
      reducer    (fn [] [(machine/current machine)])
      state-hash (fn [] (report/reported [rt :state-hash] [(state-hash)])))))

(defn digester
  "A function `(fn [index])`, to be called on the apply thread: computes the digest of the state, which is as of `index`, and sends it to the
  engine of the runtime `rt`. Requests during a computation are skipped; the engine asks again later."
  [{:keys [handle name config] :as rt}]
  (if-let [take-state (taken rt)]
    (let [busy (AtomicBoolean.)
          said (AtomicBoolean.)
          work (fn [index state]
                 (try
                   (let [started (processor-ns)
                         digest  (state-hash state (:writers config))]
                     (answer! handle index digest (- (processor-ns) started)))
                   (catch Throwable t
                     (when (.compareAndSet said false true)
                       (incomparable! name t)))
                   (finally
                     (.set busy false))))]
      (fn [index]
        (when (.compareAndSet busy false true)
          (if-let [[state] (take-state)]
            (doto (runner/daemon (str "quorate-digest-" name) (fn [] (work index state)))
              (.setPriority Thread/MIN_PRIORITY)
              (.start))
            (.set busy false)))))
    (fn [_index])))
