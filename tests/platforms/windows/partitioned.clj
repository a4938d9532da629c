(ns windows.partitioned
  "Runs on Windows until `windows.mixed` kills it."
  (:require [clojure.java.io :as io]
            [quorate.kv :as kv]))

(defn -main
  "Splits a store, and writes to it once the file `signal` exists. Wine cannot read standard input from a pipe."
  [folder signal]
  (let [store (kv/open {:this-server "a", :servers ["a"], :log-directory folder, :default-command-timeout 300000})]
    (kv/split!! store 5 {:force? true})
    (kv/put!! store 5 :first)
    (println "The store is split.")
    (while (not (.exists (io/file signal)))
      (Thread/sleep 100))
    (run! #(kv/put!! store % (str %)) (range 10 60))
    (println "The keys are written.")
    @(promise)))
