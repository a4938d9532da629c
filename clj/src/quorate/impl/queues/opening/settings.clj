(ns quorate.impl.queues.opening.settings
  "Checks the options that a program gives a queue or log, some of which are maps of amounts: `:limit {:count 1000}`."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.from-java :as from-java]
            [quorate.impl.config.options :as options]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.opening.notes :as notes]
            [quorate.impl.queues.storage.catalog :as catalog])
  (:import (java.util Map)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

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

;; ------------------------------------------------------------------------------------------------- unnamed options

;; Options merge, so one that is removed from a program stays in effect, and may go on deleting or refusing data.

(def ^:private effects
  {:keep  "removes entries even if they have not been read"
   :limit "makes writes wait, and then fail, when it is reached"})

(defn named!
  "Records that this process knows about the options in `opts`, so that it is not warned of them."
  [target opts]
  (doseq [k (keys effects)
          :when (or (contains? opts k) (some? (:replace-options? opts)))]
    (notes/add! target [:named k])))

(defn- warn! [{:keys [kind] :as target} stored]
  (doseq [[k effect] effects
          :when (and (k stored) (notes/add! target [:named k]))]
    (log/warn (str "The " (name kind) " " (pr-str (:name target)) " has the stored option " k " " (pr-str (k stored))
                   ", which this program does not name. It still applies, and " effect ". To remove it, open the "
                   (name kind) " with :replace-options? true (in Java, replaceOptions(true)). To keep it, name it or"
                   " pass false."))))

(defn warn-of-unnamed!
  "Warns once of each such stored option of `target` that is missing from `opts`. Does not block."
  [target opts]
  (named! target opts)
  (futures/on-complete! (futures/attempt #(catalog/options! target :local))
                        (fn [stored failure]
                          (if failure
                            (log/debug failure "Failed to read the options of" (pr-str (:name target)))
                            (warn! target stored)))))
