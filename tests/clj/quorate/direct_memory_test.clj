(ns quorate.direct-memory-test
  "A node outlasts a shortage of the JVM's direct memory."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.node.polling :as polling]
            [quorate.logged :as logged]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(defn- with-shortage
  "Calls `(f node shortage?)`. While that atom is true, polls get no new buffer. A real shortage would hit the other
  tests of this JVM too."
  [f]
  (let [shortage? (atom false)
        allocate  polling/fresh-buffer]
    (with-redefs [polling/fresh-buffer (fn [handle queue ^long bytes]
                                         (when @shortage?
                                           (throw (OutOfMemoryError. "Cannot reserve direct buffer memory")))
                                         (allocate handle queue bytes))]
      (with-open [cluster (clusters/start 1 {:reducer (fn [_ entry _] [nil (count entry)])})]
        (let [node (doto (qt/node cluster "a") (raft/submit!! "first"))]
          (reset! shortage? true)
          (f node shortage?))))))

;; The OutOfMemoryError ended the apply thread, so the node applied nothing until it was restarted.
(deftest a-large-entry-is-applied-once-there-is-memory
  (logged/with-warnings
    (fn [warnings]
      (with-shortage
        (fn [node shortage?]
          (let [result (raft/submit node (byte-array 2000000) {:timeout-ms 60000})]
            (eventually (fn [] (some #(str/includes? % "-XX:MaxDirectMemorySize") @warnings)))
            (reset! shortage? false)
            (is (= 2000000 @result))))))))

(deftest a-buffer-that-cannot-grow-is-kept
  (with-shortage
    (fn [node _]
      (is (= #{1000} (set (map deref (mapv (fn [_] (raft/submit node (byte-array 1000))) (range 2000)))))))))
