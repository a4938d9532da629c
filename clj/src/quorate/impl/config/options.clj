(ns quorate.impl.config.options
  "Checks the option maps, the last argument of public functions: known keys and valid values."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.from-java :as from-java]
            [quorate.impl.config.suggest :as suggest])
  (:import (java.util Map)))

(set! *warn-on-reflection* true)

(def ^:private flag
  "Any value, by its truth as usual in Clojure: programs pass results of `seq` or `some`."
  ["any value" any?])
(def ^:private revision ["a revision, a whole number from 0 on" nat-int?])

(def ^:private meanings
  "The valid values of each option, in words and as a predicate, for all functions. Options that are missing here accept any value,
  including nil."
  {:timeout-ms    ["a positive whole number of milliseconds" pos-int?]
   :consistency   [":linearizable, :lease or :local" #{:linearizable :lease :local}]
   :learner?      flag
   :ttl-ms        ["a positive whole number of milliseconds" pos-int?]
   :while-alive?  flag
   :permits       ["a positive whole number" pos-int?]
   :on-lost       ["a function" ifn?]
   :attempts      ["a positive whole number" pos-int?]
   :threads       ["a positive whole number" pos-int?]
   :retry-ms      ["a positive whole number of milliseconds" pos-int?]
   :delay-ms      ["a whole number of milliseconds from 0 on" nat-int?]
   :within-ms     ["a positive whole number of milliseconds" pos-int?]
   :heft          ["a function" ifn?]
   :if-revision   revision
   :if-absent?    flag
   :if-exists?    flag
   :limit         ["a whole number from 1 to 4294967295" #(and (pos-int? %) (<= (long %) 0xffffffff))]
   :keys-only?    flag
   :prefix?       flag
   :reverse?      flag
   :from-revision revision
   :revision      revision
   :seeds         ["a positive whole number" pos-int?]
   :seed          ["a whole number" int?]})

(defn- shown [x]
  (binding [*print-length* 8, *print-level* 3] (pr-str x)))

(defn- refuse! [k message]
  (throw (errors/error :raft/invalid message {:key k})))

(defn- unknown! [function known k]
  (let [near (when (and (seq known) (or (keyword? k) (string? k)))
               (suggest/nearest k known))]
    (refuse! k (str (name function) " has no option " (shown k)
                    (cond
                      near        (str "; perhaps you mean " near)
                      (seq known) (str "; its options are " (str/join ", " (sort known))))
                    "."))))

(def ^:private warned-of-nil-revision (atom false))

(defn- warn-of-nil-revision!
  "Warns once per process, since a program may pass nil deliberately and often."
  []
  (when (compare-and-set! warned-of-nil-revision false true)
    (log/warn "A write with :if-revision nil is unconditional; to require a missing key, use :if-absent? true.")))

(defn- checked
  "`opts`, without `k` if its value `v` is nil, which counts as absent. Throws if `k` or `v` is wrong."
  [function known opts k v]
  (when-not (contains? known k)
    (unknown! function known k))
  ;; `acquire!` gives nil for a lock that is not free; the write would happen without it.
  (when (and (= :while k) (not v))
    (refuse! k (str ":while must be a grant of quorate.locks, not " (shown v) "; leave it out to write without a lock.")))
  ;; Not refused: programs for release 31e8860 may pass nil on purpose.
  (when (and (= :if-revision k) (nil? v))
    (warn-of-nil-revision!))
  (if-let [[says ok?] (get meanings k)]
    (cond
      (nil? v) (dissoc opts k)
      (ok? v)  opts
      :else    (refuse! k (str k " must be " says ", not " (shown v) ".")))
    opts))

(defn check!
  "The user's options `opts` for `function`, a symbol, which takes the options `known`, a set of keywords. Returns a Clojure map, also
  for a java.util.Map, whose keys may be strings, or nil for nil. A nil value counts as absent, except for `:while`. Throws ex-info `:raft/invalid`, with the `:key`, for an unknown
  option, naming the nearest one, for an invalid value, and if `opts` is not a map."
  [function known opts]
  (cond
    (nil? opts)          nil
    (map? opts)          (reduce-kv #(checked function known %1 %2 %3) opts opts)
    (instance? Map opts) (recur function known (from-java/clojure-map meanings opts))
    :else                (refuse! nil (str "The options of " (name function) " must be a map, not " (shown opts) "."))))
