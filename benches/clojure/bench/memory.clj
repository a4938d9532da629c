(ns bench.memory
  "What a JVM takes in all, heap and native memory, whose node holds a million keys of `quorate.kv`, when it is set up for little
  memory. A row of `bench.clojure`; its followers are in Rust."
  (:require [bench.cluster :as cluster]
            [bench.harness :as harness]
            [bench.process :as process]))

(set! *warn-on-reflection* true)

(def ^:private keys-count "Number of keys at the end." 1000000)
(def ^:private heap-mib "Largest heap of the JVM." 64)
(def ^:private collector "Suits a small heap; G1 needs tens of MiB for its own data." "SerialGC")
(def ^:private environment
  "glibc has an arena for each thread otherwise, and keeps what lies free in each."
  {"MALLOC_ARENA_MAX" 1})
(def ^:private ^:const writers "Puts in flight." 256)

(defn measure!
  "Fills a node with keys of 16 and values of `bytes` bytes; a row with `memory_mib`, resident at the end, and `most_mib`, the most on
  the way."
  [{:keys [bytes]}]
  (let [node     (assoc (cluster/jvm :kv [(str "-Xmx" heap-mib "m") (str "-XX:+Use" collector)])
                        :environment environment)
        [leader] (cluster/lead! (cluster/start! [node (cluster/engine :kv) (cluster/engine :kv)]))
        seconds  (process/ask! leader {:op :keys, :count keys-count, :bytes bytes, :n writers})]
    (harness/row! {:system "quorate clojure", :variant (str keys-count " keys"), :bytes bytes, :round 1
                   :seconds seconds, :ops_per_s (/ keys-count seconds)
                   :more (assoc (process/memory leader)
                                :heap_mib heap-mib, :collector collector, :environment environment)})))
