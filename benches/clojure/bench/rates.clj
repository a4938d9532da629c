(ns bench.rates
  "Compares two operations on one server in this JVM. They take turns, so background load affects both alike."
  (:require [bench.harness :as harness]
            [bench.loops :as loops]
            [quorate.kv :as kv]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(defn open-store
  "A store with one server and its data in `dir`, open until the current scope ends."
  [dir]
  (let [store (kv/open {:this-server "a", :servers ["a"], :log-directory dir, :log-level :error})]
    (harness/defer! #(kv/close store))
    (raft/sync store {:timeout-ms 20000})
    store))

(defn compare!
  "Writes rows like `row` for `ours` and `theirs`, each a name and an operation, which `(measure operation)` measures.
  Two rounds of warm-up come first."
  [{:keys [rounds quick]} row measure ours theirs]
  (let [warm-up (if quick 0 2)]
    (doseq [[round [system operation]] (harness/turns (+ warm-up rounds) [ours theirs])
            :let  [rate (:ops_per_s (measure operation))]
            :when (< warm-up round)]
      (harness/row! (assoc row :system system, :round (- round warm-up), :ops_per_s rate
                           :versus [{:system (first theirs)}])))))

(defn compare-blocking!
  "[[compare!]] for blocking functions of a thread's number."
  [{:keys [threads seconds] :as options} variant ours theirs]
  (compare! options {:variant variant, :n threads}
            #(loops/blocking (for [i (range threads)] (partial % i)) (* 1000 seconds))
            ours theirs))
