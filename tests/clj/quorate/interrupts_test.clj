(ns quorate.interrupts-test
  "An interrupted thread leaks no lock, job or half-closed node."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.logs.reads :as log-reads]
            [quorate.impl.node.opening :as opening]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.util.concurrent TimeUnit)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn- closing ^Closeable [x] x)

(defn- with-store [f]
  (clusters/with-nodes ["s"] kv/open kv/close (fn [stores] (f (stores "s")))))

(defn- interrupted
  "Calls `f` on an interrupted thread. Returns its value or :thrown, and whether the thread is interrupted afterwards."
  [f]
  (.interrupt (Thread/currentThread))
  (let [value (try (f) (catch InterruptedException _ :thrown))]
    [value (Thread/interrupted)]))

(defn- in-line [store]
  (kv/count-keys!! store [:quorate.locks/line]))

(deftest a-claim-is-cancelled-or-received-never-both-or-neither
  (dotimes [_ 2000]
    (let [claim (Answer/claim)
          given (future (.complete claim :lock))
          found (interrupted #(deref claim))]
      (is (= (if @given [:lock true] [:thrown false]) found))))
  (testing "other answers go on"
    (let [answer (Answer.)]
      (is (= [:thrown false] (interrupted #(deref answer))))
      (is (not (.isDone answer))))))

(deftest who-is-interrupted-leaves-the-line-of-a-lock
  (with-store
    (fn [store]
      (with-open [_ (closing (l/acquire!! store :work))]
        (is (= [:thrown false] (interrupted #(l/acquire!! store :work {:timeout-ms 60000}))))
        (is (= [:thrown false] (interrupted #(deref (l/acquire! store :work {:timeout-ms 60000}) 60000 nil)))))
      (is (l/held? (l/acquire!! store :work))))))

(deftest who-is-interrupted-takes-no-later-job
  (with-store
    (fn [store]
      (let [mail (q/queue store :mail)]
        (is (= [:thrown false] (interrupted #(q/take!! mail))))
        (q/put!! mail "one")
        (is (= ["one" 1] (some-> (q/take!! mail {:timeout-ms 5000}) ((juxt deref :attempt)))))))))

(deftest the-java-lock-treats-interrupts-as-its-interface-says
  (with-store
    (fn [store]
      (let [lock (l/lock store :work)]
        (is (= [true true] (interrupted #(.tryLock lock))))
        (testing "also for the thread that has it"
          (is (= [:thrown false] (interrupted #(.lockInterruptibly lock))))
          (is (= [:thrown false] (interrupted #(.tryLock lock 0 TimeUnit/SECONDS)))))
        (is (= [nil true] (interrupted #(.unlock lock))))
        (is (= [nil true] (interrupted #(.lock lock))))
        (.unlock lock)
        (is (eventually #(= 0 (in-line store))))))))

(defn- next-entry [reader]
  (deref (future (first reader)) 10000 :none))

(deftest a-reader-that-is-interrupted-while-it-waits-for-its-turn-can-go-on
  (with-store
    (fn [store]
      (let [log (q/log store :events)]
        (with-open [second-one (closing (q/reader log :r))]
          (q/append!! log "one")
          (with-open [first-one (closing (q/reader log :r))]
            (is (= "one" (first first-one)))
            (is (= [:thrown false] (interrupted #(first second-one)))))
          (is (= "one" (next-entry second-one))))))))

(deftest a-reader-can-go-on-after-a-read-has-failed
  (doseq [read [#'entries/ask! #'log-reads/scan!]]
    (with-store
      (fn [store]
        (let [log (q/log store :events)]
          (with-open [reader (closing (q/reader log :r))]
            (q/append!! log "one")
            (with-redefs-fn {read (fn [& _] (doto (Answer.) (.completeExceptionally (ex-info "Timed out." {}))))}
              #(is (thrown-with-msg? ExceptionInfo #"Timed out" (first reader))))
            (is (= "one" (next-entry reader)) read)))))))

(defn- slow-to-end
  "A function that signals `begun`, waits for `go` or an interrupt, and signals `ended` shortly after."
  [begun go ended]
  (fn [_]
    (deliver begun true)
    (try @go (catch InterruptedException _ nil))
    (Thread/sleep 100)
    (deliver ended true)))

(deftest closing-waits-for-the-user-s-functions-on-an-interrupted-thread-too
  (with-store
    (fn [store]
      (let [mail (q/queue store :mail)]
        (q/put!! mail "one")
        (doseq [[start go] [[#(l/lead! store :role %) (promise)]
                            [#(q/work! mail %) (delay nil)]]]
          (let [[begun ended] [(promise) (promise)]
                running       (closing (start (slow-to-end begun go ended)))]
            (is (deref begun 20000 false))
            (is (= [nil true] (interrupted #(.close running))))
            (is (realized? ended))))))))

(deftest an-interrupted-thread-closes-a-node-whole
  (let [close-fn (fn [] (if (.isInterrupted (Thread/currentThread)) :disturbed :called))]
    (clusters/with-nodes
     ["s"] #(raft/start (assoc % :reducer (fn [n _ _] [(inc (long n)) nil]), :initial-state 0, :close-fn close-fn))
     raft/close
     (fn [{node "s"}]
       @(raft/submit node :entry)
       (is (= [:called true] (interrupted #(raft/close node))))
       (is (not-any? #{node} (raft/running)))
       (is (= 1 (:snapshot-index (raft/status node))))))))

(deftest a-start-that-is-interrupted-leaves-no-thread
  (clusters/with-directory
   (fn [directory]
     (let [config {:this-server "impatient", :servers ["impatient"], :log-directory (str directory), :log-level :error}]
       (with-redefs [opening/read-from-disk? (constantly false)]
         (is (= [:thrown false] (interrupted #(kv/open config)))))
       (is (eventually #(not-any? (fn [^Thread thread] (re-find #"impatient" (.getName thread)))
                                  (keys (Thread/getAllStackTraces)))))
       (is (= :closed (kv/close (kv/open config))))))))
