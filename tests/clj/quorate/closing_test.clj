(ns quorate.closing-test
  "Closing is idempotent and works after the store is closed. Closing a store releases its waiters and threads."
  (:require [clojure.core.async :as async]
            [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.queues.producing.backpressure :as backpressure]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.pending :as pending]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- with-store [f]
  (clusters/with-nodes ["s"] kv/open kv/close (fn [stores] (f (stores "s")))))

(defn- close! [^Closeable x]
  (.close x))

(defn- closeables [store]
  (let [mail   (doto (q/queue store :mail) (q/put!! 1))
        events (doto (q/log store :events) (q/append!! 1))
        number (d/atom store :number 0)]
    {:grant    (l/acquire!! store :lock)
     :leader   (l/leader store :lock)
     :campaign (l/lead! store :lock (fn [_]))
     :job      (q/take!! mail)
     :workers  (q/work! (q/queue store :other) (fn [_]))
     :reader   (doto (q/reader events :reader) (->> (into [] (take 1))))
     :atom     number
     :changes  (d/changes number)
     :members  (d/members store nil)
     :entries  (kv/entries store [])}))

(deftest everything-can-be-closed-twice-and-after-its-store
  (doseq [store-first? [false true]]
    (with-store
      (fn [store]
        (let [all (closeables store)]
          (when store-first?
            (kv/close store))
          (doseq [[kind closeable] all, _ (range 2)]
            (is (nil? (close! closeable)) kind)))))))

(deftest closing-a-view-of-the-leader-again-takes-nothing-from-those-in-line
  (with-store
    (fn [store]
      (let [grant   (l/acquire!! store :lock)
            waiting (l/acquire! store :lock {:timeout-ms 10000})
            leader  (l/leader store :lock)]
        (is (eventually #(= 2 (kv/count-keys!! store [:quorate.locks/line]))))
        (dotimes [_ 3]
          (close! leader))
        (close! grant)
        (is (l/held? @waiting))))))

(defn- waiting
  "Runs `f` on a new thread until it blocks. Returns a promise of its value or `:error`."
  [f]
  (let [outcome (promise)
        thread  (doto (Thread. ^Runnable (fn []
                                           (deliver outcome (try (f) (catch ExceptionInfo e (:error (ex-data e)))))))
                  (.setDaemon true)
                  (.start))]
    (is (eventually #(contains? #{Thread$State/WAITING Thread$State/TIMED_WAITING} (.getState thread))))
    outcome))

(deftest nobody-waits-on-when-the-store-is-closed
  (with-store
    (fn [store]
      (let [long-time {:timeout-ms 600000}
            full      (doto (q/queue store :full {:limit {:count 1}}) (q/put!! 1))
            full-log  (doto (q/log store :full-log {:limit {:count 1}}) (q/reader :slow) (q/append!! 1))
            rt        (:quorate.raft/runtime store)
            parked    [(catalog/target rt :queue :full 60000) (catalog/target rt :log :full-log 60000)]
            events    (q/log store :events)
            readers   [(q/reader events :reader) (q/reader events :reader)]
            number    (d/atom store :number 0)
            _         (l/acquire!! store :lock)
            all       (mapv (fn [[kind expected f]] [kind expected (waiting f)])
                            [[:acquire :raft/shutdown #(l/acquire!! store :lock long-time)]
                             [:put :raft/shutdown #(q/put!! full 2 long-time)]
                             [:append :raft/shutdown #(q/append!! full-log 2 long-time)]
                             [:wait-for :raft/shutdown #(d/wait-for number pos? 600000 :late)]
                             [:reader [] #(into [] (first readers))]
                             [:next-reader [] #(into [] (second readers))]
                             [:changes [] #(into [] (d/changes number))]])]
        ;; Let their commands complete first; close fails in-flight commands anyway.
        (is (eventually #(and (= 2 (kv/count-keys!! store [:quorate.locks/line :lock]))
                              (every? backpressure/seen parked)
                              (zero? (pending/waiting (:pending rt))))))
        (kv/close store)
        (doseq [[kind expected outcome] all]
          (is (= expected (deref outcome 60000 :still-waiting)) kind))))))

(defn- open-files
  "The number of open file descriptors, or 0 if the system does not report it."
  []
  (count (.list (io/file "/dev/fd"))))

(deftest closed-nodes-leave-no-open-files
  (let [rounds 5
        round! (fn []
                 (with-store #(kv/put!! % :k 1))
                 (clusters/with-nodes ["s"] #(raft/start (assoc % :reducer (fn [_ entry _] [entry nil]))) raft/close
                                      (fn [{node "s"}] @(raft/submit node 1))))
        before (do (round!) (open-files))]
    (dotimes [_ rounds]
      (round!))
    ;; Other tests may have left something that opens a file now and then.
    (is (< (long (open-files)) (+ (long before) rounds)))))

(deftest closing-a-store-stops-its-workers-and-campaigns
  (with-store
    (fn [store]
      (let [[worker leader] (repeatedly promise)
            hang            (fn [thread] (fn [_] (deliver thread (Thread/currentThread)) @(promise)))]
        (q/work! (doto (q/queue store :mail) (q/put!! 1)) (hang worker))
        (l/lead! store :role (hang leader))
        (let [threads (mapv #(deref % 30000 nil) [worker leader])]
          (kv/close store)
          (is (= [false false] (map #(.isAlive ^Thread %) threads))))))))

(deftest workers-can-close-their-store
  (with-store
    (fn [store]
      (let [results [(promise) (promise)]
            running (java.util.concurrent.CountDownLatch. 2)]
        (q/work! (doto (q/queue store :mail) (q/put!! 0) (q/put!! 1))
                 (fn [job]
                   (doto running .countDown .await)
                   (deliver (results @job) [(kv/close store) (Thread/interrupted)]))
                 {:threads 2})
        (is (= [[:closed false] [:closed false]] (map #(deref % 30000 :stuck) results)))))))

(deftest a-reader-drops-its-buffered-entries-when-the-store-closes
  (with-store
    (fn [store]
      (let [reader (q/reader (doto (q/log store :events) (q/append!! 1) (q/append!! 2)) :reader)]
        (is (= [1] (reduce (fn [seen x] (kv/close store) (conj seen x)) [] reader)))))))

(deftest no-timer-retains-a-closed-store
  (let [closed (promise)]
    (with-store
      (fn [store]
        (q/take!! (doto (q/queue store :mail) (q/put!! 1)) {:within-ms 3600000})
        (l/acquire!! store :lock {:on-lost identity})
        (q/log store :events)
        (deliver closed (java.lang.ref.WeakReference. (:closing (:quorate.raft/runtime store))))))
    (is (eventually (fn []
                      (System/gc)
                      (Thread/sleep 200)
                      (nil? (.get ^java.lang.ref.Reference @closed)))))))

(deftest closing-without-a-quorum-ends-locks-and-their-waiters
  (with-open [cluster (clusters/start 2)]
    (let [store   (qt/node cluster "a")
          grant   (l/acquire!! store :lock)
          outcome (waiting #(l/acquire!! store :lock {:timeout-ms 600000}))]
      (is (eventually #(= 2 (kv/count-keys!! store [:quorate.locks/line]))))
      (qt/kill! cluster "b")
      (kv/close store)
      (is (not (l/held? grant)))
      (is (= :raft/shutdown (deref outcome 60000 :still-waiting))))))

(deftest workers-and-leaders-stop-while-the-store-still-works
  (with-open [cluster (qt/cluster 1)]
    (let [store   (qt/node cluster "a")
          options {:retry-ms 3600000}
          mail    (q/queue store :mail options)
          running (java.util.concurrent.CountDownLatch. 4)
          held    (promise)
          hang    #(try @(promise) (catch InterruptedException e e))]
      (run! #(q/put!! mail %) [:finishes :throws :returns])
      (l/lead! store :role (fn [grant] (.countDown running) (hang) (deliver held (l/held? grant))))
      (q/work! mail
               (fn [job]
                 (.countDown running)
                 (case @job
                   :finishes @held
                   :throws   (throw (RuntimeException. ^Throwable (hang)))
                   :returns  (hang)))
               {:threads 3})
      (q/put!! mail :untouched)
      (is (eventually #(zero? (.getCount running))))
      (let [mail (q/queue (qt/restart! cluster "a") :mail options)]
        (is (true? (deref held 0 nil)))
        (is (nil? @(:last-error (:quorate.raft/runtime store))))
        (is (= {:throws 1, :returns 1, :untouched 1}
               (into {} (repeatedly 3 #(some-> (q/take!! mail {:timeout-ms 10000}) ((juxt deref :attempt)))))))))))

(deftest a-handler-that-finds-its-store-closed-is-not-reported
  (with-store
    (fn [store]
      (let [worker (promise)]
        (q/work! (doto (q/queue store :mail) (q/put!! 1))
                 (fn [_] (deliver worker (Thread/currentThread)) (kv/close store) (kv/put!! store :k 1)))
        (.join ^Thread (deref worker 30000 nil) 30000)
        (is (nil? @(:last-error (:quorate.raft/runtime store))))))))

(deftest close-waits-for-on-lost
  (doseq [lost-earlier? [false true]]
    (with-store
      (fn [store]
        (let [[began ended] (repeatedly promise)
              closed        (:ended (:quorate.raft/runtime store))
              on-lost       (fn [_] (deliver began true) (deliver ended (deref closed 1000 :before-close-returned)))
              grant         (l/acquire!! store :lock {:on-lost on-lost})]
          (when lost-earlier?
            (kv/delete!! store (:entry grant))
            (is (deref began 30000 false)))
          (kv/close store)
          (is (= :before-close-returned (deref ended 0 nil))))))))

(deftest a-timer-set-after-close-fires-at-once
  (with-store
    (fn [store]
      (let [fired (promise)]
        (kv/close store)
        (is (.isDone (background/later! (:quorate.raft/runtime store) 3600000 #(deliver fired true))))
        (is (realized? fired))))))

(deftest a-blocked-feed-gets-no-grace-period
  (with-store
    (fn [store]
      (let [rt      (:quorate.raft/runtime store)
            number  (d/atom store :number 0)
            _       (d/chan (d/changes number) (async/chan))
            feed    ^Thread (first (keys (:threads (:background rt))))
            [working outlived] (repeatedly promise)]
        (swap! number inc)
        (is (eventually #(= Thread$State/WAITING (.getState feed))))
        (q/work! (doto (q/queue store :mail) (q/put!! 1))
                 (fn [_] (deliver working true) (.join feed) (deliver outlived @(:phase (:background rt)))))
        (is (deref working 30000 false))
        (kv/close store)
        (is (= :draining (deref outlived 0 nil)))))))
