(ns quorate.impl.queues.opening.handles
  "A process's handles of queues and logs. Equal arguments give the identical handle for as long as the program refers
  to it. A bounded number of them are also kept as *confirmed*: the cluster had their options when they were opened."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.per-node :refer [defstate]])
  (:import (java.lang.ref WeakReference)
           (java.util LinkedHashMap Map WeakHashMap)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const variants-max "Confirmed handles per queue or log, with different options." 8)

;; A handle's *key* is a map of the `:id` of its `catalog/target`, the `:changes` that it makes to the stored options,
;; and whatever else distinguishes it. The handle refers to its key, so both leave `:interned` together.

(defstate registry
  "The `:interned` handles by key, and the `:confirmed` ones by id, least recently used first."
  [_]
  {:interned (WeakHashMap.), :confirmed (LinkedHashMap. 16 (float 0.75) true)})

(defn- key-of [handle]
  (::key (meta handle)))

(defn intern!
  "The handle with the key `k`, which is `handle` if there is none."
  [rt k handle]
  (let [^Map interned (:interned (registry rt))]
    (locking interned
      (or (some-> ^WeakReference (.get interned k) .get)
          (let [handle (vary-meta handle assoc ::key k)]
            ;; A put alone would keep the key of a collected handle.
            (.remove interned k)
            (.put interned k (WeakReference. handle))
            handle)))))

(defn confirmed
  "The confirmed handle with the key `k`, or nil."
  [rt k]
  (let [^Map by-id (:confirmed (registry rt))]
    (some #(when (= k (key-of %)) %) (locking by-id (.get by-id (:id k))))))

(defn- update-confirmed! [rt id f]
  (let [^Map by-id (:confirmed (registry rt))]
    (locking by-id
      (if-let [handles (not-empty (vec (f (.get by-id id))))]
        (.put by-id id handles)
        (.remove by-id id))
      (when (< abi/declared-max (.size by-id))
        (.remove by-id (.next (.iterator (.keySet by-id))))))
    nil))

(defn confirm!
  "Keeps the interned `handle` as confirmed, and returns it."
  [rt handle]
  (update-confirmed! rt (:id (key-of handle))
                     (fn [handles] (take variants-max (cons handle (remove #(identical? handle %) handles)))))
  handle)

(defn options-changed!
  "Makes the next open of `target` with options ask the cluster."
  [{:keys [rt id]}]
  (update-confirmed! rt id #(remove (comp :changes key-of) %)))

(defn deleted!
  "Makes the next open of `target` ask the cluster."
  [{:keys [rt id]}]
  (update-confirmed! rt id (constantly nil)))
