(ns quorate.full-heap-test
  "A change for which the heap has no room is a gap. It used to be skipped, so a cache stayed stale for good, even for a
  linearizable read, and a watch went on without a word."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.connect.support :as support]
            [quorate.data :as d]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.subscription :as subscription]
            [quorate.kv :as kv]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(use-fixtures :once (qt/cluster-fixture 1 (assoc support/config :log-level :error)))

(def ^:private large (.repeat "x" 100000))

(defn- store [] (qt/node qt/*cluster* "a"))

(defn- without-room
  "Calls `f` while each thread's copies of [[large]] fail after the first `copies`, where `thread` is in its name."
  [^String thread copies f]
  (let [take-bytes wire/take-bytes
        made       (atom 0)]
    (with-redefs [wire/take-bytes (fn [in ^long n]
                                    (when (and (<= (count large) n) (.contains (.getName (Thread/currentThread)) thread)
                                               (< (long copies) (long (swap! made inc))))
                                      (throw (OutOfMemoryError. "Java heap space")))
                                    (take-bytes in n))]
      (f))))

(defn- failing-once [f]
  (let [failed? (atom false)]
    (fn [& args]
      (if (compare-and-set! failed? false true) (throw (OutOfMemoryError. "Java heap space")) (apply f args)))))

(deftest a-map-reloads
  ;; The event is copied out of the poll's buffer, and then its value.
  (doseq [copies [0 1]]
    (with-open [^Closeable pages (doto (d/map (store) [:pages copies]) (swap! assoc :home "old"))]
      (with-redefs [subscription/load! (failing-once subscription/load!)]
        (without-room "events" copies #(kv/put!! (store) [:pages copies :home] large))
        (is (= (count large) (count (:home (deref pages support/wait-ms nil)))))))))

(deftest a-batch-is-published-once-there-is-room
  (with-open [^Closeable a (d/atom (store) :published 0)]
    (with-redefs [cache/publish! (failing-once @#'cache/publish!)]
      (kv/put!! (store) :published 1)
      (is (= 1 (deref a support/wait-ms nil))))))

(deftest a-watch-hears-of-the-gap-and-continues
  (doseq [[thread copies cursor?] [["events" 0 false] ["watches" 0 false] ["watches" 0 true] ["watches" 1 true]]
          :let [k     (str (random-uuid))
                seen  (atom [])
                watch (kv/watch! (store) k (when cursor? {:cursor @(kv/cursor (store) k)})
                                 #(when-not (= :cursor (:type %)) (swap! seen conj (:type %))))]]
    (without-room thread copies (fn []
                                  (kv/put!! (store) k large)
                                  (eventually 20 #(seq @seen))))
    (kv/put!! (store) k "small")
    (is (eventually #(= [:compacted :put] @seen)) (str thread copies cursor?))
    (kv/unwatch! (store) watch)))
