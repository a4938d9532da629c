(ns quorate.queues.keep-alive-test
  "A child process that only runs workers."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.queues.workers.registry :as registry]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [fresh listed]]
            [quorate.test :as qt])
  (:import (java.lang ProcessBuilder$Redirect)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(defn- program
  "The job :finishes ends once the JVM is shutting down, :sleeps ends when interrupted, and :hangs never does."
  [queue grace-ms hook]
  `(do (require 'quorate.kv 'quorate.queues)
       (let [~'store   (quorate.kv/connect {:servers ~(vec (qt/client-addresses qt/*cluster*)), :log-level :error
                                            :connect-timeout-ms 60000})
             stopping# (promise)
             workers#  (promise)]
         (.addShutdownHook (Runtime/getRuntime) (Thread. (fn [] (deliver stopping# true) ~hook)))
         (deliver workers#
                  (q/work! (q/queue ~'store ~(:name queue))
                           (fn [job#]
                             (println @job#)
                             (case @job#
                               :finishes      (do @stopping# (Thread/sleep 200))
                               :sleeps        (Thread/sleep 600000)
                               :hangs         (.acquireUninterruptibly (java.util.concurrent.Semaphore. 0))
                               :exits         (System/exit 3)
                               :close-workers (.close @workers#)
                               :close-store   (quorate.kv/close ~'store)))
                           {:threads 4, :keep-alive? true, :grace-ms ~grace-ms}))
         (println :started))))

(defn- with-child
  "Calls `(f process lines)` once the main thread of the child has nothing left to do."
  [form f]
  (let [process (-> (ProcessBuilder. (clusters/java-command "-cp" (System/getProperty "java.class.path")
                                                            "clojure.main" "-e" (pr-str form)))
                    (.redirectError ProcessBuilder$Redirect/INHERIT)
                    .start)]
    (try
      (let [lines (line-seq (io/reader (.getInputStream process)))]
        (is (= ":started" (first lines)))
        (f process (rest lines)))
      (finally (.destroyForcibly process)))))

(defn- exit-status [^Process process]
  (when (.waitFor process 120 TimeUnit/SECONDS)
    (.exitValue process)))

(deftest sigterm-drains-the-workers
  (doseq [hook [nil '(quorate.kv/close store)]
          :let [queue (fresh)]]
    (with-child (program queue 3000 hook)
      (fn [^Process process lines]
        (doseq [[n value] (map-indexed vector [:finishes :sleeps :hangs])]
          (q/put!! queue value)
          (is (= (str value) (nth lines n))))
        (.destroy (.toHandle process))
        (is (= 143 (exit-status process)))
        (is (= [[:sleeps :ready 0] [:hangs :ready 0]] (listed queue (juxt :value :state :attempts))))
        (is (eventually #(empty? (:processes (registry/processes (:inside queue))))))))))

(deftest a-job-that-ends-the-jvm-uses-its-attempt
  (let [queue (fresh {:attempts 1})]
    (with-child (program queue 600000 nil)
      (fn [process _]
        (q/put!! queue :exits)
        (is (= 3 (exit-status process)))
        (is (eventually #(= ["The handler called System.exit."]
                            (listed (q/dead-letters queue) (comp :reason :value)))))))))

(deftest closing-lets-the-jvm-exit
  (doseq [value [:close-workers :close-store]
          :let  [queue (fresh)]]
    (with-child (program queue 1000 nil)
      (fn [^Process process _]
        (is (not (.waitFor process 500 TimeUnit/MILLISECONDS)))
        (q/put!! queue value)
        (is (= 0 (exit-status process)))))))
