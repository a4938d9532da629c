(ns quorate.shared-stores
  "Stores for the tests of one namespace. Those that inject no fault share them; the others start their own."
  (:require [quorate.clusters :as clusters]
            [quorate.kv :as kv]))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *shared* {})

(defn with-own
  "Calls `f` with a new store for each of `names`."
  [names f]
  (clusters/with-nodes names kv/open kv/close (fn [stores] (apply f (map stores names)))))

(defn fixture
  "A `:once` fixture that starts the stores `names` for [[with-shared]]."
  [names]
  (fn [tests]
    (with-own names (fn [& stores]
                      (binding [*shared* (assoc *shared* names stores)]
                        (tests))))))

(defn with-shared
  "Calls `f` with the stores of the [[fixture]] for `names`. They have whatever earlier tests left in them."
  [names f]
  (apply f (*shared* names)))

(defn with-emptied
  "Like [[with-shared]], but first deletes all typed keys, including those of locks. Not for queues and logs."
  [names f]
  (with-shared names (fn [& stores]
                       (run! #(kv/delete-range!! (first stores) %) [nil [:quorate.locks/line]])
                       (apply f stores))))
