(ns quorate.cluster.beside
  "A cluster of two stores here and one in a process of its own, which can be paused and killed."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [is]]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv])
  (:import (java.io File)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(defn with-process
  "Starts the process, whose main namespace gets the servers as an EDN map, its own name and its folder, and waits until
  it has printed a line that begins with `ready`. Calls `(f store process said)` with a store here, the process, and a
  function that returns what it has printed."
  [namespace-name ready f]
  (let [folder  (str (clusters/new-directory))
        out     (File/createTempFile "quorate-beside" ".out")
        servers (zipmap ["a" "b" "c"] (map #(str "127.0.0.1:" %) (clusters/server-ports 3)))
        open    (fn [server] (kv/open {:this-server server, :servers servers, :log-directory (str folder "/" server)
                                       :log-level :error}))
        stores  (mapv open ["a" "b"])
        beside  (process/program (symbol namespace-name) [(pr-str servers) "c" (str folder "/c")] out)
        said    #(slurp out)]
    (try
      (is (eventually 90 #(some (fn [line] (str/starts-with? line ready)) (str/split-lines (said)))) (said))
      (f (first stores) beside said)
      (finally
        (.destroyForcibly beside)
        (.waitFor beside 10 TimeUnit/SECONDS)
        (run! kv/close stores)
        (clusters/delete-tree folder)
        (io/delete-file out true)))))
