(ns quorate.impl.machine.user-snapshots
  "A `:state-machine` with the user's own snapshot functions, in either of fluree's conventions.

  *Source*: the user's functions write, keep, read and split the data; the engine's snapshot is only a marker with the
  index. *README*: the user's functions return and accept the state as a value, which the engine's snapshot contains.

  If a function throws, hangs or returns an invalid value, that is reported and the engine retries. The failure prevents
  a snapshot, or delays applying while there is no state yet, but never stops the node."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.records]
            [quorate.impl.config :as config]
            [quorate.impl.config.conventions :as conventions]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.capture :as capture]
            [quorate.impl.machine.readme-snapshots :as readme]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.impl.machine.snapshot-tasks :as tasks]
            [quorate.impl.machine.source-snapshots :as source]
            [quorate.impl.reloadable :refer [deftype-once]])
  (:import (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; ------------------------------------------------------------------------------------------------ configuration

(def ^:private deciding
  "A configuration with any of these functions has snapshots."
  [:snapshot-write :snapshot-reify :snapshot-install :snapshot-xfer])

(def present?
  "True if the `:state-machine` of a configuration has snapshot functions."
  config/user-snapshots?)

(defn- shown [kind]
  (if (= :readme kind) "fluree/raft's README" "fluree/raft's source"))

(defn kind
  "The convention, `:source` or `:readme`, of the snapshot functions of `config`. Throws ex-info `:raft/config` if they
  follow different ones."
  [config]
  (let [found (into {} (map (fn [k] [k (conventions/convention config k)]))
                    (filter config [:snapshot-write :snapshot-reify :snapshot-install]))
        kinds (set (vals found))]
    (when (< 1 (count kinds))
      (throw (errors/error :raft/config
                           (str "The snapshot functions follow different conventions: "
                                (str/join ", " (map (fn [[k c]] (str k " follows " (shown c))) found)) ".")
                           {:key :callbacks})))
    (first kinds)))

(defn- needed [config]
  (cond
    (< 1 (count (config/names config))) deciding
    (= :readme (kind config))           [:snapshot-write :snapshot-reify :snapshot-install]
    :else                               [:snapshot-write :snapshot-reify]))

(defn check!
  "Throws ex-info `:raft/config` if `config` has some of the snapshot functions that it needs, but not all: a single
  server writes and reads snapshots, several servers also transfer them. Logs (info) if there are none."
  [config]
  (cond
    (present? config)
    (doseq [k (needed config)
            :when (nil? (get config k))]
      (throw (errors/error :raft/config
                           (str "The configuration has snapshot functions but lacks " k ": "
                                (if (< 1 (count (config/names config))) "each of several servers" "a single server")
                                " needs " (str/join ", " (needed config)) ".")
                           {:key k})))

    (:state-machine config)
    (log/info (str "The :state-machine has no snapshot functions, so its log is never trimmed and is replayed at "
                   "each start."))))

;; ------------------------------------------------------------------------------------------------------ machine

(defn- restore-marker! [context kind {:keys [index] :as marker}]
  (when-not (= kind (:kind marker))
    (throw (tasks/failure :snapshot-install
                          (str "The snapshot follows " (shown (:kind marker)) ", but this node's functions follow "
                               (shown kind) ". All nodes need the same convention."))))
  ;; The state may already come from a newer snapshot than the one that the engine asks for.
  (when-not (and (pos? (tasks/index-of context))
                 (<= (long index) (tasks/index-of context)))
    (case kind
      :source (source/restore! context marker)
      :readme (readme/restore! context marker))))

(deftype-once UserMachine [step kind context]
  machine/Machine
  (step! [_ entry]
    (let [index (.-index ^Entry entry)]
      (if (<= index (tasks/restored-to context))
        machine/result-unknown
        (let [result (machine/step! step entry)]
          (tasks/stepped! context index (.-term ^Entry entry))
          result))))
  (begin-snapshot! [_ path finish!]
    (case kind
      :source (source/begin! context path finish!)
      :readme (readme/begin! context path finish!)))
  (replace! [_ path _index]
    (try
      (restore-marker! context kind (files/read-marker (:types context) path))
      (catch Throwable t
        (tasks/report! context t nil)
        (throw t))))
  (digest-failed! [_ t]
    (capture/note-failure! (:overflowed context) t))
  (current [_]
    (machine/current step))
  (pending-index [_]
    @(:pending context))
  (version [_] (machine/version step))
  (set-version! [_ to] (machine/set-version! step to))
  (migrate! [_ to] (machine/migrate! step to))
  (try-migration! [_ to digest finish!] (machine/try-migration! step to digest finish!)))

(defn user-machine
  "A machine that applies entries with the machine `step`, and makes snapshots with the functions of `config`. Call
  [[attach!]] before using it."
  [step config]
  (UserMachine. step (kind config)
                (merge (select-keys config deciding)
                       {:server     (config/server-text (:this-server config))
                        :directory  (files/directory config)
                        :timeout-ms (:snapshot-timeout-ms config config/snapshot-timeout-ms-default)
                        :runtime    (atom {:config config})
                        :types      (assoc (codec/machine-types config) :keep-types? (:typed-snapshots? config true))
                        :overflowed (atom nil)
                        :position   (long-array 3)
                        :pending    (atom nil)
                        :restored   (promise)
                        :reported   (atom {})
                        :given      (atom nil)
                        :writing    (AtomicBoolean.)})))

(defn- context-of [m]
  (when (instance? UserMachine m)
    (.-context ^UserMachine m)))

(defn attach!
  "Gives the machine `m`, if it is a UserMachine, the runtime `rt`, of which it uses
  `:handle :pending :servers :config :closed?` and `:status-of`, a function that returns the status."
  [m rt]
  (when-let [{:keys [runtime]} (context-of m)]
    (reset! runtime rt)))

(defn restored
  "If `m` is a UserMachine, a promise that is delivered once it has tried the snapshots on its own disk."
  [m]
  (:restored (context-of m)))

(defn has-state?
  "True if `m` is a UserMachine that has restored a snapshot or applied an entry."
  [m]
  (if-let [context (context-of m)]
    (pos? (long (tasks/index-of context)))
    false))

(defn reified?
  "True if the `:snapshot-reify` of `config` hands over the whole state."
  [config]
  (and (present? config) (= :readme (kind config))))

(defn capture!
  "Captures what the README-style `:snapshot-reify` of `m` returns; see [[capture/capture!]]."
  [m encode!]
  (let [{:keys [overflowed types] :as context} (context-of m)]
    (capture/capture! overflowed types #(tasks/call context :snapshot-reify) encode!)))

(defn answer-to
  "The function `(fn [from question] bytes)` that answers other nodes' requests for snapshots of `m`; nil if `m` has
  none. It calls the user's functions; the message of an exception is sent to the other node."
  [m]
  (when-let [context (context-of m)]
    (let [kind (.-kind ^UserMachine m)]
      (fn [from {:keys [ask] :as question}]
        (case [kind ask]
          [:source :part]      (source/answer context from question)
          [:readme :installed] (readme/answer context from question)
          (throw (tasks/failure :snapshot-xfer (str "This node's snapshot functions follow " (shown kind)
                                                    ", so it cannot answer the request "
                                                    (pr-str ask) ". All nodes need the same convention."))))))))
