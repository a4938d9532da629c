(ns windows.partitioned
  "Runs on Windows until `windows.mixed` kills it."
  (:require [clojure.java.io :as io]
            [quorate.kv :as kv]))

(def numbers "The keys that are written, all in the second partition." (range 10 60))

(defn open [folder]
  (kv/open {:this-server "a", :servers ["a"], :log-directory folder, :default-command-timeout 300000}))

(defn -main
  "Splits a store, and writes to it once the file `signal` exists. Wine cannot read standard input from a pipe."
  [folder signal]
  (let [store (open folder)]
    (kv/split!! store 5 {:force? true})
    (kv/put!! store 5 :first)
    (println "The store is split.")
    (while (not (.exists (io/file signal)))
      (Thread/sleep 100))
    (run! #(kv/put!! store % (str %)) numbers)
    (println "The keys are written.")
    @(promise)))
