(ns quorate.impl.config.options
  "Validates the option maps of public functions."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.instants :as instants]
            [quorate.impl.codec.write-options :as write-options]
            [quorate.impl.config.from-java :as from-java]
            [quorate.impl.config.suggest :as suggest])
  (:import (java.time ZoneId)
           (java.util List Map)
           (java.util.concurrent ThreadFactory)))

(set! *warn-on-reflection* true)

(def ^:private flag
  "Flags accept other truthy values, since callers pass results of `seq` or `some`. But \"false\", \"\" and 0, as from
  an environment variable, would count as true."
  ["true or false" #(not (or (string? %) (number? %)))])

(def ^:private revision ["a revision (a non-negative integer)" nat-int?])

(def ^:private instant [instants/description instants/instant])

(def ^:private ms ["a positive whole number of milliseconds" pos-int?])

(def ^:private other-meanings
  {:timeout-ms    ms
   :consistency   [":linearizable, :lease or :local" #{:linearizable :lease :local}]
   :learner?      flag
   :force?        flag
   :current?      flag
   :replicas      ["an integer from 1 to 255" #(and (pos-int? %) (<= (long %) 255))]
   :at            instant
   :start-at      instant
   :every-ms      ["a whole number of milliseconds, at least 1000" #(and (int? %) (<= 1000 (long %)))]
   :cron          ["a cron expression, such as \"0 3 * * *\"" string?]
   :zone          ["a ZoneId or its name, such as \"Europe/Paris\"" #(or (string? %) (instance? ZoneId %))]
   :replace?      flag
   :successor?    flag
   :state         [":ready, :delayed, :held or :blocked" #{:ready :delayed :held :blocked}]
   :weights       ["a vector of positive integers" #(and (instance? List %) (seq %) (every? pos-int? %))]
   :keep-alive?   flag
   :detach-on-close? flag
   :paused?       flag
   :interrupt?    flag
   :strict?       flag
   :unverified?   flag
   :partial?      flag
   :sorted?       flag
   :meta          ["a map" map?]
   :concurrency   ["an integer from 1 to 1000" #(and (pos-int? %) (<= (long %) 1000))]
   :retry-max-ms  ms
   :retry-jitter  ["a number from 0 to 1" #(and (number? %) (<= 0.0 (double %) 1.0))]
   :grace-ms      ["a non-negative number of milliseconds" nat-int?]
   :auto-commit?  flag
   :offsets?      flag
   :permits       ["a positive integer" pos-int?]
   :on-lost       ["a function" ifn?]
   :progress-fn   ["a function" ifn?]
   :attempts      ["a positive integer" pos-int?]
   :default-attempts? flag
   :threads       ["a positive integer" pos-int?]
   :retry-ms      ms
   :delay-ms      ["a non-negative number of milliseconds" nat-int?]
   :within-ms     ms
   :heft          ["a function" ifn?]
   :limit         ["an integer from 1 to 4294967295" #(and (pos-int? %) (<= (long %) 0xffffffff))]
   :keys-only?    flag
   :prefix?       flag
   :reverse?      flag
   :from-revision revision
   :cursor        ["a string from kv/cursor or a :cursor event" string?]
   :cursor?       flag
   :revision      revision
   :seeds         ["a positive integer" pos-int?]
   :seed          ["an integer" int?]

   :machine-version ["a non-negative integer" nat-int?]
   :from-version    ["a non-negative integer" nat-int?]
   :migrate         ["a function (fn [state to] state')" ifn?]

   :skip-undecodable?   flag
   :undecodable-ms      ["a non-negative number of milliseconds" nat-int?]
   :thread-factory      ["a java.util.concurrent.ThreadFactory" #(instance? ThreadFactory %)]
   :on-drained          ["a function without arguments" #(instance? Runnable %)]
   :skip-unknown-tags?  flag
   :skip-if-unfinished? flag
   :replace-options?    flag
   :lose-moved-keys?    flag})

(def ^:private meanings
  "A description and a predicate for each option's valid values. Unlisted options accept anything, including nil."
  (into other-meanings (for [{:keys [key type]} write-options/all]
                         [key (case type :flag flag, :ms ms, :instant instant, :revision revision)])))

(defn- display [x]
  (binding [*print-length* 8, *print-level* 3] (pr-str x)))

(defn- refuse! [k message]
  (throw (errors/error :raft/invalid message {:key k})))

(defn- unknown! [function known k]
  (let [near (when (and (seq known) (or (keyword? k) (string? k)))
               (suggest/nearest k known))]
    (refuse! k (str (name function) " has no option " (display k)
                    (cond
                      near        (str "; perhaps you mean " near)
                      (seq known) (str "; its options are " (str/join ", " (sort known))))
                    "."))))

(defn- checked
  "Validates option `k`, and removes it from `opts` if `v` is nil."
  [function meanings known opts k v]
  (when-not (contains? known k)
    (unknown! function known k))
  ;; `acquire!` returns nil if the lock is taken; ignoring that would leave the write unfenced.
  (when (and (= :while k) (not v))
    (refuse! k (str ":while must be a grant from quorate.locks, not " (display v)
                    "; omit it to write without a lock.")))
  (if-let [[description ok?] (get meanings k)]
    (cond
      ;; The revision of a missing key is nil, and still a condition.
      (nil? v) (if (= :if-revision k) opts (dissoc opts k))
      (ok? v)  opts
      :else    (refuse! k (str k " must be " description ", not " (display v) ".")))
    opts))

(defn check!
  "Validates `opts` for `function`, a symbol, against the set of `known` keywords. Returns a Clojure map, or nil for
  nil. Also accepts a java.util.Map with string keys. A nil value counts as absent, except for `:while` and
  `:if-revision`. Throws ex-info `:raft/invalid` with the `:key` for an unknown option, an invalid value, or `opts` that
  is not a map. `own` has the `[description predicate]` of options that mean something else to this function."
  ([function known opts] (check! function known nil opts))
  ([function known own opts]
   (let [meanings (cond-> meanings own (merge own))]
     (cond
       (nil? opts)          nil
       (map? opts)          (reduce-kv #(checked function meanings known %1 %2 %3) opts opts)
       (instance? Map opts) (recur function known own (from-java/clojure-map meanings opts))
       :else
       (refuse! nil (str "The options of " (name function) " must be a map, not " (display opts) "."))))))
