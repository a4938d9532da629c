(ns quorate.impl.queues.opening.amounts
  "Options that are maps of amounts, such as `:limit {:count 1000}`."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.from-java :as from-java]
            [quorate.impl.config.options :as options])
  (:import (java.util Map)))

(set! *warn-on-reflection* true)

(defn- amounts! [function k known x]
  (let [x (if (instance? Map x) (from-java/clojure-map x) x)]
    (when-not (and (map? x) (every? (fn [[what n]] (and (contains? known what) (pos-int? n))) x))
      (throw (errors/error :raft/invalid
                           (str k " of " (name function) " must be a map of " (str/join ", " (sort known))
                                " to positive integers, not " (pr-str x) ".")
                           {:key k})))
    (not-empty x)))

(defn check!
  "Like [[options/check!]], but also validates map-valued options. `amounts` maps each to its allowed keys."
  [function known amounts opts]
  (let [opts  (if (instance? Map opts) (from-java/clojure-map opts) opts)
        given (when (map? opts) (into {} (remove (comp nil? val)) (select-keys opts (keys amounts))))]
    (reduce-kv (fn [checked k x]
                 (if-let [x (amounts! function k (get amounts k) x)]
                   (assoc checked k x)
                   checked))
               (options/check! function (into known (keys amounts)) (if given (apply dissoc opts (keys amounts)) opts))
               given)))

(defn check-changes!
  "Like [[check!]], but keeps the options that are reset, as nil."
  [function known amounts opts]
  (let [checked (check! function known amounts opts)]
    (merge (zipmap (keys (from-java/clojure-map opts)) (repeat nil)) checked)))
