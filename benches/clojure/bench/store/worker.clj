(ns bench.store.worker
  "A JVM with one embedded server. Uses only the public API of release 0.3.0, so that it runs on either version."
  (:require [clojure.edn :as edn]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.io BufferedReader)
           (java.util Random SplittableRandom)))

(set! *warn-on-reflection* true)

(def ^:private value-bytes 128)
(def ^:private in-flight 2000)
(def ^:private timeout-ms 900000)
(def ^:private random (Random. 1))
(def ^:private store (atom nil))

(defn- nth-key [^long i]
  (Long/toHexString (.nextLong (SplittableRandom. i))))

(defn- put! [k]
  (let [value (byte-array value-bytes)]
    (.nextBytes ^Random random value)
    (kv/put! @store k value)))

(defn- put-all! [ks]
  (doseq [batch (partition-all in-flight ks)]
    (run! deref (mapv put! batch))))

(defn- read! [k options]
  (when-not (= value-bytes (some-> ^bytes (:value (kv/get!! @store k options)) alength))
    (throw (ex-info (str "The acknowledged key " k " is missing or damaged.") {}))))

(defn- hot-gets-per-second [ms]
  (let [k     (nth-key 0)
        began (System/nanoTime)]
    (loop [n 0]
      (let [spent (- (System/nanoTime) began)]
        (if (< spent (* 1000000 (long ms)))
          (do (dotimes [_ 100] (read! k {:consistency :local}))
              (recur (+ n 100)))
          (/ (* 1e9 n) spent))))))

(defn- delete-most!
  "Deletes the first 90% of the keys with each three-digit prefix, so that survivors are spread over the whole store."
  []
  (reduce + (for [batch   (partition-all 8 (map #(Long/toHexString %) (range 0x100 0x1000)))
                  deleted (mapv #(kv/delete-range! @store % {:to (str % "e666")}) batch)]
              (:count @deleted))))

(defn- perform! [{:keys [op dir config from to step ms]}]
  (case op
    :open       (do (reset! store (kv/open (merge {:this-server "a", :servers ["a"], :log-directory dir
                                                   :default-command-timeout timeout-ms, :log-level :warn}
                                                  config)))
                    (kv/get!! @store "absent"))
    :close      (do (kv/close @store) nil)
    :put        (put-all! (map nth-key (range from to)))
    :put-sorted (put-all! (sort (map nth-key (range from to))))
    :snapshot   (do @(raft/snapshot! @store) nil)
    :check      (run! #(read! (nth-key %) {:consistency :local}) (range from to step))
    :get        (hot-gets-per-second ms)
    :delete     (delete-most!)
    :count      (kv/count-keys!! @store nil)))

(defn -main
  "Answers each line of stdin with its `:result` and the `:seconds` it took. A failure ends the process."
  []
  (doseq [line (line-seq (BufferedReader. *in*))
          :let [began  (System/nanoTime)
                result (perform! (edn/read-string line))]]
    (prn {:result result, :seconds (/ (- (System/nanoTime) began) 1e9)}))
  (System/exit 0))
