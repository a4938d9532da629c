(ns quorate.direct-memory-test
  "A node outlasts a shortage of direct memory. The scenario needs a JVM of its own, which runs [[-main]]."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.logged :as logged]
            [quorate.raft :as raft])
  (:import (java.nio ByteBuffer)
           (java.util ArrayList)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(defn- exhaust!
  "Returns a list of buffers that leave less than 16 KiB of direct memory."
  ^ArrayList []
  (let [held (ArrayList.)]
    (try (while true (.add held (ByteBuffer/allocateDirect 16384)))
         (catch OutOfMemoryError _ nil))
    held))

(defn- scenario [directory warnings]
  (with-open [node (raft/start {:this-server "a", :servers ["a"], :log-directory directory, :log-level :error
                                :log-bytes clusters/log-bytes, :default-command-timeout 60000
                                :reducer (fn [_ entry _] [nil (count entry)])})]
    (raft/submit!! node "first")
    (let [held  (exhaust!)
          ;; These fill the poll's buffer, which then tries to grow.
          small (set (map deref (mapv (fn [_] (raft/submit node (byte-array 1000))) (range 2000))))
          large (raft/submit node (byte-array 2000000))]
      (eventually (fn [] (some #(str/includes? % "-XX:MaxDirectMemorySize") @warnings)))
      (.clear held)
      {:small small, :large @large})))

(defn -main [directory]
  (prn (logged/with-warnings #(scenario directory %)))
  (System/exit 0))

;; The OutOfMemoryError ended the apply thread, so the node applied nothing until it was restarted.
(deftest small-entries-go-on-and-a-large-one-is-applied-once-there-is-memory
  (clusters/with-directory
   (fn [directory]
     (let [[out err] (map #(io/file directory %) ["out" "err"])
           command   (clusters/java-command "-XX:MaxDirectMemorySize=16m" "-cp" (System/getProperty "java.class.path")
                                            "clojure.main" "-m" "quorate.direct-memory-test"
                                            (str (io/file directory "a")))
           process   (-> (ProcessBuilder. command)
                         (.redirectOutput ^java.io.File out)
                         (.redirectError ^java.io.File err)
                         .start)]
       (try
         (is (.waitFor process 180 TimeUnit/SECONDS))
         (is (str/includes? (slurp out) "{:small #{1000}, :large 2000000}") (slurp err))
         (finally (.destroyForcibly process)))))))
