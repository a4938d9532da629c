(ns bench.new-entry
  "The published rows for `quorate.raft/new-entry`: `bench.peers` with only those systems and loads."
  (:require [bench.peers :as peers]
            [clojure.string :as str]))

(def defaults
  {:systems ["clojure" "edn" "microraft" "aeron" "jraft"], :n [1 64 1024], :rounds 3, :seconds 3, :turns 1
   ;; Three JVMs share the cores, and the other libraries have more code to compile than Quorate.
   :warm-first 20})

(def quick peers/quick)

(defn measure! [options]
  (peers/measure! (update options :systems #(str/join "," %))))
