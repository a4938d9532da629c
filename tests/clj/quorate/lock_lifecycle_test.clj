(ns quorate.lock-lifecycle-test
  "Reentrancy, inspection, closing, and what locks cost and leave behind."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.engine :as engine]
            [quorate.impl.kv.notices :as notices]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.locks.java-lock :as java-lock]
            [quorate.impl.locks.ticker :as ticker]
            [quorate.impl.node.coordination :as coordination]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.util.concurrent CompletableFuture TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private patience-ms 120000)
(def ^:private config {:default-command-timeout patience-ms, :session-ms patience-ms, :timeout-ms 1000})

(def ^:private ^:dynamic *a* nil)
(def ^:private ^:dynamic *b* nil)

(deftype Secret [])

(defn- secrets-readable-by-a [server]
  (assoc config
         :writers {Secret (fn [_] ['test/secret 1])}
         :readers {'test/secret (fn [_] (if (= "a" server) (Secret.) (throw (IllegalStateException. "No access."))))}))

(use-fixtures :once (fn [run]
                      (with-open [cluster (clusters/start 2 secrets-readable-by-a)]
                        (binding [*a* (qt/node cluster "a"), *b* (qt/node cluster "b")]
                          (run)))))

(def ^:private runtime :quorate.raft/runtime)

(defn- waiters? [store lock-name n]
  (eventually #(= n (count (:waiters (l/info store lock-name))))))

(defn- release-all! [grants]
  (run! deref (mapv l/release! grants)))

(defn- checks-of [store]
  (:checks (ticker/ticker (runtime store))))

(deftest a-lock-is-reentrant-by-store-and-name
  (doseq [[one same] [[:account :account] [[1 2] '(1N 2)] [(byte-array 1) (byte-array 1)] [nil nil]]]
    (.lock (l/lock *a* one))
    (is (.tryLock (l/lock *a* same)))
    (is (thrown? IllegalMonitorStateException (.unlock (l/lock *a* :other))))
    (.unlock (l/lock *a* same))
    (is (false? (.tryLock (l/lock *b* one))) "another store")
    (is (false? @(future (.tryLock (l/lock *a* one)))) "another thread")
    (.unlock (l/lock *a* same))
    (is (thrown? IllegalMonitorStateException (.unlock (l/lock *a* one))))
    (is (eventually #(empty? (l/locks *a*)))))
  (is (empty? @(java-lock/holds (runtime *a*)))))

(deftest names-are-limited-by-the-size-of-a-key
  (let [name-of #(.repeat "x" (- (long %) 2))]
    (is (true? @(l/release! (l/acquire!! *a* (name-of 65495)))))
    (is (= :raft/unreadable (error-of (l/acquire! *a* (name-of 65496))) (error-of (l/acquire! *a* {}))))))

(deftest a-lost-lock-cannot-be-reentered
  (let [lock (doto (l/lock *a* :lost) .lock)]
    (kv/delete-range!! *a* [:quorate.locks/line :lost])
    (is (= :locks/lost (eventually #(error-of (doto lock .lock .unlock)))))
    (is (= :locks/lost (error-of (.unlock lock))))
    (is (.tryLock lock))
    (.unlock lock)
    (is (eventually #(empty? (l/locks *a*))))))

(deftest an-interrupt-does-not-cost-lock-its-position
  (let [held   (l/acquire!! *a* :position)
        result (promise)
        store  *a*
        thread (doto (Thread. (fn []
                                (.lock (l/lock store :position))
                                (deliver result [(Thread/interrupted) (:holders (l/info store :position))])
                                (.unlock (l/lock store :position))))
                 .start)]
    (is (waiters? *a* :position 1))
    (let [{:keys [waiters]} (l/info *a* :position)]
      (.interrupt thread)
      (is (eventually #(not (.isInterrupted thread))))
      (l/release! held)
      (is (= [true waiters] (deref result patience-ms nil))))
    (is (eventually #(empty? (l/locks *a*))))))

(deftest a-waiter-leaves-at-its-deadline-or-when-its-future-is-completed
  (let [held (l/acquire!! *a* :deadline)]
    (is (= :locks/timeout (error-of (deref (l/acquire! *a* :deadline {:timeout-ms 1100}) patience-ms nil))))
    (is (waiters? *a* :deadline 0))
    (let [^CompletableFuture waiting (l/acquire! *a* :deadline {:timeout-ms Long/MAX_VALUE})]
      (is (waiters? *a* :deadline 1))
      (.complete waiting :fallback)
      (is (waiters? *a* :deadline 0)))
    @(l/release! held)))

(deftest a-new-leader-ref-knows-the-holder
  (dotimes [n 20]
    (let [held (l/acquire!! *a* :role {:note n})]
      (with-open [leader (l/leader (doto *b* raft/sync) :role)]
        (is (= {:server "a", :note n, :token (:token held)} @leader)))
      @(l/release! held)
      (with-open [leader (l/leader (doto *b* raft/sync) :role)]
        (is (nil? @leader))))))

(deftest locks-can-be-listed-and-inspected
  (let [seats   (mapv #(l/acquire!! % "seats" {:permits 2, :note :seated}) [*b* *a*])
        others  (mapv #(l/acquire!! *a* %) ["seats\u0000x" nil [:quorate.queues/reader :log :r]])
        waiting (l/acquire! *b* "seats" {:permits 2, :note :standing})]
    (is (waiters? *a* "seats" 1))
    (is (= [nil "seats" "seats\u0000x"] (l/locks *b*)))
    (let [info (l/info *a* "seats")]
      (release-all! (concat seats others))
      (is (= {:holders (map (fn [server seat] {:server server, :note :seated, :token (:token seat)}) ["b" "a"] seats)
              :waiters [{:server "b", :note :standing, :token (:token @waiting)}]}
             info)))
    @(l/release! @waiting))
  (is (= [] (l/locks *a*)))
  (is (= {:holders [], :waiters []} (l/info *a* "seats")))
  (is (= :raft/invalid (error-of (l/locks *a* {:limit 1})) (error-of (l/info :no-store "seats")))))

;; Regression: the event for such a holder was dropped, so the lock looked free.
(deftest a-holder-whose-note-cannot-be-decoded-still-excludes-others
  (with-open [leader (l/leader *b* :secret)]
    (let [held (l/acquire!! *a* :secret {:note (Secret.)})]
      (is (nil? (l/acquire!! *b* :secret {:timeout-ms 0})))
      (is (= (:token held) (:token @leader)))
      (is (string? (:undecodable @leader)))
      @(l/release! held)
      (is (eventually #(empty? (l/locks *a*)))))))

(deftest keys-and-values-are-those-of-release-0-3-0
  (let [old [:quorate.locks/line [:job 1] (random-uuid)]]
    (kv/put!! *a* old {:server "a", :note nil} {:while-alive? true})
    (let [waiting (l/acquire! *b* [:job 1])]
      (is (waiters? *b* [:job 1] 1))
      (is (not (realized? waiting)))
      (kv/delete!! *a* old)
      (is (= [[(:entry @waiting) {:server "b", :note nil} (:token @waiting)]]
             (map (juxt :key :value :create-revision) (:entries (kv/scan!! *a* (pop old))))))
      @(l/release! @waiting))))

(deftest a-lock-and-unlock-are-two-commands
  (with-open [_ (l/leader *a* :keeps-the-tracker)]
    (let [kinds   (atom [])
          submit! engine/submit!
          handle  (:handle (runtime *a*))]
      (with-redefs [engine/submit! (fn [to kind body ms]
                                     (when (= handle to) (swap! kinds conj kind))
                                     (submit! to kind body ms))]
        (dotimes [n 5]
          ;; A client also scans each lock on first use.
          @(l/release! (l/acquire!! *a* (if (clusters/client? *a*) :keeps-the-tracker n)))))
      (is (= (repeat 10 abi/kind-command) @kinds)))))

(deftest released-locks-leave-nothing-behind
  (with-open [_ (l/leader *a* :keeps-the-tracker)]
    (doseq [names (partition-all 1000 (range (Long/getLong "quorate.test.lock-names" 5000)))]
      (release-all! (mapv deref (mapv #(l/acquire! *a* [:order %] {:on-lost identity}) names))))
    (is (eventually #(= [1 0] ((juxt :lock-users :lock-keys) (coordination/usage (runtime *a*)))))))
  (is (zero? (long (kv/count-keys!! *a* [:quorate.locks/line]))))
  (let [rt (runtime *a*)]
    (is (eventually #(and (every? zero? (vals (coordination/usage rt)))
                          (every? empty? [(checks-of *a*) (notices/listeners rt) (:timers (:background rt))])))))
  (is (true? @(l/release! (l/acquire!! *a* :again)))))

(deftest waiters-outlast-an-outage-but-not-their-store
  (with-open [cluster (clusters/start 2 config)]
    (let [store   (qt/node cluster "a")
          submit! engine/submit!]
      (testing "a command that times out is replaced"
        (let [commands (atom 0)]
          ;; Until the cluster version is known, commands are not even sent.
          @(l/release! (l/acquire!! store :lock))
          (qt/partition! cluster "a")
          (let [waiting (with-redefs [grant/command-timeout-ms 50
                                      engine/submit! (fn [to kind body ms]
                                                       (when (= 50 ms) (swap! commands inc))
                                                       (submit! to kind body ms))]
                          (let [waiting (l/acquire! store :lock {:timeout-ms Long/MAX_VALUE})]
                            (is (eventually #(< 1 (long @commands))))
                            waiting))]
            (qt/heal! cluster)
            (is (l/held? (deref waiting patience-ms nil)))
            (is (waiters? store :lock 0)))))
      (let [lock   (l/lock store :lock)
            wait   (fn [] (mapv #(future (error-of (%)))
                                [#(.lock lock) #(.lockInterruptibly lock) #(.tryLock lock Long/MAX_VALUE TimeUnit/DAYS)
                                 #(deref (l/acquire! store :lock {:timeout-ms Long/MAX_VALUE}))]))
            queued (wait)]
        (is (waiters? store :lock 4))
        (qt/kill! cluster "b")
        (testing "a leader ref opens without a quorum, and does not wait for one"
          (let [patient (assoc-in store [runtime :config :default-command-timeout] 3600000)]
            (is (= "a" (deref (future (with-open [leader (l/leader patient :lock)] (:server @leader)))
                              patience-ms :blocked)))))
        (let [unsent (wait)]
          (is (eventually #(= 9 (count (checks-of store)))) "the holder and eight waiters")
          (kv/close store)
          (is (= (repeat 8 :raft/shutdown) (map #(deref % patience-ms :waiting) (concat queued unsent))))
          (is (= :raft/shutdown (error-of (.lock lock)))))))))

(deftest ^{:members-only "a member that is still starting"} a-leader-ref-opens-before-the-cluster-has-formed
  (clusters/with-directory
   (fn [directory]
     (with-open [store (kv/open {:this-server "a", :servers (zipmap ["a" "b"] (clusters/free-addresses 2))
                                 :log-directory directory, :log-level :error, :default-command-timeout 3600000})]
       (is (nil? (deref (future @(l/leader store :role)) patience-ms :blocked)))))))

(deftest locks-work-in-a-partitioned-store
  (with-open [cluster (qt/cluster 1 (assoc config :split-at ["m" [:z]]))]
    (let [store   (qt/node cluster "a")
          held    (l/acquire!! store :lock)
          waiting (l/acquire! store :lock)]
      (is (waiters? store :lock 1))
      (is (= [:lock] (l/locks store)))
      (with-open [leader (l/leader store :lock)]
        (is (= (:token held) (:token @leader))))
      (l/release! held)
      (is (l/held? @waiting)))))
