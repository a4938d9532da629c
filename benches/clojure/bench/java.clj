(ns bench.java
  "Compares `quorate.java` with the Clojure API behind it, for byte arrays on one server with fsync. `kv` puts keys into
  one store; `state` submits commands to a state machine that counts them."
  (:require [bench.harness :as harness]
            [bench.loops :as loops]
            [bench.rates :as rates]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.util.concurrent.atomic AtomicLong)
           (quorate.java Codec KvStore PutOption Quorate ReplicatedState ReplicatedState$Apply ReplicatedState$Step)))

(set! *warn-on-reflection* true)

(def defaults {:n [1 64 1024], :seconds 2, :rounds 5, :bytes 128})

(def quick {:n [64], :seconds 1, :rounds 1})

(defn- compare! [{:keys [n seconds bytes] :as options} variant through-java through-clojure]
  (doseq [n n]
    (rates/compare! options {:variant variant, :n n, :bytes bytes} #(loops/pipelined {:start %} n (* 1000 seconds))
                    ["Java" through-java] ["Clojure" through-clojure])))

(defn- kv! [options value]
  (with-open [^KvStore store (-> (Quorate/kv "a") (.directory (.toPath (harness/temporary-directory))) (.open))]
    (let [clojure-store (kv/attach (last (raft/running)))
          names         (mapv #(str "key/" %) (range 1000))
          turn          (AtomicLong.)
          next-key      #(nth names (rem (.incrementAndGet turn) 1000))
          none          (make-array PutOption 0)]
      (compare! options "kv"
                (fn [_] (.put store (next-key) value none))
                (fn [_] (kv/put! clojure-store (next-key) value))))))

(defn- state! [options value]
  (with-open [node (raft/start {:this-server "a", :servers ["a"], :log-directory (harness/temporary-directory)
                                :reducer (fn [state _ _] [(inc (long state)) state]), :initial-state 0})
              ^ReplicatedState state (-> (Quorate/state "a" 0 (reify ReplicatedState$Apply
                                                                (apply [_ state _]
                                                                  (ReplicatedState$Step. (inc (long state)) state))))
                                         (.codecs (Codec/bytes) (Codec/number))
                                         (.directory (.toPath (harness/temporary-directory)))
                                         (.open))]
    (compare! options "state" (fn [_] (.submit state value)) (fn [_] (raft/submit node value)))))

(defn measure! [options]
  (doto options
    (kv! (byte-array (:bytes options)))
    (state! (byte-array (:bytes options)))))
