(ns quorate.impl.data.catalog
  "Lists and inspects stored structures without opening them. There is no registry to get out of date: a structure
  exists while it has keys or a declared prefix."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.view :as view]
            [quorate.impl.node :as node])
  (:import (java.util Arrays)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const page-size 256)

(def ^:private linearizable (:linearizable wire/consistencies))

(defn- read! [rt request decode]
  @(node/request! rt abi/kind-read :inspect request (node/timeout-of rt nil) decode))

(defn- prefix-of ^bytes [path]
  (keys/encode-prefix kv-op/typed-space path))

(defn- followed-by ^bytes [^bytes prefix ^long b]
  (doto (Arrays/copyOf prefix (inc (alength prefix)))
    (aset (alength prefix) (unchecked-byte b))))

(defn- child
  "The path one level below `parent` that contains the key `k`, or nil."
  [parent k]
  (let [n (count parent)]
    (when (and (vector? k) (< n (count k)) (= parent (subvec k 0 n)))
      (conj parent (nth k n)))))

(defn- some-keys
  "At least one key of each child of `parent`. Each page skips the remaining keys of its last child."
  [rt parent prefix]
  (->> (iteration (fn [opts]
                    (read! rt
                           (read/scan-request encoded/coder linearizable prefix
                                               (assoc opts :limit page-size, :keys-only? true))
                           #(read/scan-answer encoded/coder true (keys/others prefix) %)))
                  :kf (fn [{:keys [next]}]
                        (when next
                          ;; No element begins with ff.
                          {:after (or (some-> (child parent (keys/decode next)) prefix-of (followed-by 0xff)) next)})))
       (mapcat :entries)
       (map (comp keys/decode :key))))

(defn- declared-paths [rt parent]
  (->> (iteration #(read! rt (read/declared-request linearizable (prefix-of parent) % 0) read/declared-answer)
                  :kf :next)
       (mapcat :entries)
       (map #(keys/decode (followed-by (:key %) 0)))))

(defn- internal? [x]
  (and (keyword? x) (some-> (namespace x) (.startsWith "quorate."))))

(defn names
  "See `quorate.data/names`."
  [rt parent]
  (let [parent (view/path parent)
        found  (lazy-cat (some-keys rt parent (prefix-of (not-empty parent))) (declared-paths rt parent))]
    (distinct (if (seq parent)
                (keep #(child parent %) found)
                (remove internal? (for [k found :let [[head :as path] (child [] k)]]
                                    (cond (nil? path) k, (vector? head) path, :else head)))))))

(defn info
  "See `quorate.data/info`."
  [rt k]
  (let [path      (view/path k)
        prefix    (prefix-of path)
        found?    (fn [request] (some? (read! rt request #(read/get-answer encoded/coder %))))
        counted   #(if % (read! rt (read/count-bytes-request linearizable %) read/count-answer) 0)
        atom?     (found? (read/get-request kv-op/typed linearizable k))
        declared? (found? (read/total-request encoded/coder linearizable prefix))
        below     (- (long (counted prefix))
                     (long (counted (keys/others prefix)))
                     (long (counted (followed-by prefix 0))))]
    (when (or atom? declared? (pos? below))
      {:atom? atom?, :keys (max 0 below), :declared? declared?})))
