(ns quorate.fenced-lock-test
  "What a lock's holder can rely on when it unlocks, loses the lock or cannot reach the cluster."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.impl.kv.notices :as notices]
            [quorate.impl.locks.java-lock :as java-lock]
            [quorate.impl.locks.outage :as outage]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.threads.pending :as pending]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.logged :as logged]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io Closeable)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private patience-ms 120000)
(def ^:private reports (atom []))
(def ^:private config
  {:default-command-timeout patience-ms, :session-ms 60000, :timeout-ms 1000, :error-fn #(swap! reports conj %)})

(use-fixtures :once (qt/cluster-fixture 3 config))

(defn- leader []
  (qt/node qt/*cluster* (qt/until-leader qt/*cluster*)))

(defn- each-store
  "Calls `(f store endpoint lock-name)` for a follower and for a client. `qt/partition!` accepts the endpoint."
  [prefix f]
  (let [follower (first (remove #{(qt/until-leader qt/*cluster*)} (qt/servers qt/*cluster*)))]
    (testing "member" (f (qt/node qt/*cluster* follower) follower (str prefix "-member")))
    (with-open [client (qt/client qt/*cluster* (select-keys config [:error-fn :session-ms]))]
      (testing "client" (f client client (str prefix "-client"))))))

(defn- losses [lock-name]
  (filterv #(= [:lock-lost lock-name] ((juxt :where :key) %)) @reports))

(defn- revoke! [lock-name]
  (kv/delete-range!! (leader) [:quorate.locks/line lock-name]))

(defn- with-a-stalled-link
  "Calls `f` while the messages of `endpoint` are delayed for a moment, and then `(look)`."
  [endpoint f look]
  (qt/partition! qt/*cluster* endpoint)
  (let [healed (future (Thread/sleep 100) (qt/heal! qt/*cluster*))]
    ;; A busy machine may take longer than the real bound.
    (with-redefs [outage/brief-ms patience-ms]
      (f))
    (try (look) (finally @healed))))

;; Regression: these returned before the release had committed, so another process could find the lock taken.
(deftest a-lock-is-free-once-its-release-has-returned
  (each-store "free"
              (fn [store endpoint id]
                (doseq [[how take!] {:unlock #(let [lock (doto (l/lock store id) .lock)] (fn [] (.unlock lock)))
                                     :fenced #(let [lock (doto (l/fenced-lock store id) .lock)] (fn [] (.unlock lock)))
                                     :permit #(let [grant (l/acquire!! store id {:permits 2})]
                                                (fn [] @(l/release! grant)))
                                     :resign #(let [elected  (promise)
                                                    campaign (l/lead! store id (fn [_] (elected true) @(promise)))]
                                                @elected
                                                (fn [] (.close campaign)))}
                        :let [other (leader)]]
                  (is (false? (with-a-stalled-link endpoint (take!) #(l/locked? other id))) how))
                (is (empty? (losses id))))))

;; Regression: a refused caller stayed in line for a moment, where it made the next tryLock of a free lock fail.
(deftest a-refused-try-has-left-the-line-when-it-returns
  (each-store "refused"
              (fn [store _ id]
                (with-open [^Closeable _ (l/acquire!! (leader) id)]
                  (with-redefs [outage/brief-ms patience-ms]
                    (dotimes [_ 20]
                      (is (false? (.tryLock (l/lock store id))))
                      (is (empty? (:waiters (l/info store id {:consistency :local}))))))))))

(deftest a-fenced-lock-fences-writes-and-transactions
  (each-store "fence"
              (fn [store _ id]
                (let [lock    (l/fenced-lock store id)
                      balance (d/atom store [:balance id] 0)]
                  (is (thrown? IllegalMonitorStateException (l/current-grant lock)))
                  (is (= [false false 0] [(l/locked? store id) (l/held? lock) (l/hold-count lock)]))
                  (.lock lock)
                  (let [grant (l/current-grant lock)]
                    (.lock (l/lock store id))
                    (is (= grant (l/current-grant lock)))
                    (is (= [true true 2] [(l/locked? (leader) id) (l/held? lock) (l/hold-count lock)]))
                    (is (= [false 0] @(future [(l/held? lock) (l/hold-count lock)])))
                    (d/dosync [store {:while grant}] (swap! balance inc))
                    (doto lock .unlock .unlock .lock)
                    (is (< (long (:token grant)) (long (:token (l/current-grant lock)))))
                    (is (= :locks/lost
                           (error-of (kv/put!! store id 1 {:while grant}))
                           (error-of (d/dosync [store {:while grant}] (swap! balance inc)))))
                    (is (= 1 @balance))
                    (.unlock lock))))))

;; Regression: nothing told the holder of a Lock that it was lost.
(deftest a-loss-is-reported-once-and-every-unlock-throws
  (each-store "lost"
              (fn [store _ id]
                (logged/with-warnings
                  (fn [logged]
                    (let [lock  (doto (l/fenced-lock store id) .lock .lock .lock)
                          token (:token (l/current-grant lock))]
                      (revoke! id)
                      (is (eventually #(seq (losses id))))
                      (is (false? (l/held? lock)))
                      (is (= :locks/lost (error-of (.lock lock)) (error-of (.tryLock lock))
                             (error-of (l/current-grant lock)) (error-of (.unlock lock))))
                      (is (= :locks/lost (error-of (.unlock (l/lock store id)))))
                      (is (= :locks/lost (error-of (.unlock lock))))
                      (is (thrown? IllegalMonitorStateException (.unlock lock)))
                      (doto lock .lock .unlock)
                      (is (= [{:error :locks/lost, :name id, :token token, :cause :revoked}]
                             (map (comp ex-data :error) (losses id))))
                      (is (= 1 (count (filter #(re-find (re-pattern id) %) @logged))))))))))

(deftest unlock-finds-a-loss-that-no-event-has-announced
  (each-store "unannounced"
              (fn [store _ id]
                (let [lock (doto (l/fenced-lock store id) .lock)]
                  (with-redefs [notices/dispatch! (fn [_ _])
                                outage/brief-ms   patience-ms]
                    (revoke! id)
                    (is (= :locks/lost (error-of (.unlock lock)))))
                  (is (eventually #(= 1 (count (losses id)))))))))

;; Regression: a caller that named two permits got a plain lock that was held.
(deftest a-caller-is-admitted-within-the-smallest-permits-ahead-of-it
  (each-store "permits"
              (fn [store _ id]
                (logged/with-warnings
                  (fn [logged]
                    (let [plain (l/acquire!! (leader) id)
                          _     (is (nil? (l/acquire!! store id {:permits 2, :timeout-ms 0})))
                          later (mapv (fn [_] (l/acquire! store id {:permits 2})) [1 2])]
                      (is (eventually #(= {:holders 1, :waiters 2} (update-vals (l/info store id) count))))
                      (is (not-any? future-done? later))
                      (l/release! plain)
                      (is (every? l/held? (mapv deref later)))
                      (is (eventually (fn [] (= 1 (count (filter #(re-find #"with 2 permits" %) @logged))))))))))))

(deftest a-thread-that-ends-without-unlocking-is-named
  (logged/with-warnings
    (fn [warnings]
      (with-open [client (qt/client qt/*cluster*)]
        (doto (Thread. #(.lock (l/fenced-lock client "orphaned")) "forgetful") .start .join)
        (is (eventually (fn [] (some #(re-find #"\"forgetful\" has ended.*\"orphaned\"" %) @warnings))))
        (.interrupt (Thread/currentThread))
        (is (= [true true] [(java-lock/locked? client "orphaned") (Thread/interrupted)]))))))

(deftest closing-the-store-is-not-reported-as-a-loss
  (let [client (qt/client qt/*cluster* (select-keys config [:error-fn]))
        lock   (doto (l/fenced-lock client "closed") .lock)]
    (l/acquire!! client "closed-too" {:on-lost identity})
    (.close client)
    (is (= :raft/shutdown (error-of (.unlock lock))))
    (is (empty? (mapcat losses ["closed" "closed-too"])))))

(defn- ms-of [f]
  (let [began (System/nanoTime)]
    (f)
    (quot (- (System/nanoTime) began) 1000000)))

(deftest unlock-gives-up-on-a-silent-link-and-keeps-the-interrupt
  (with-open [client (qt/client qt/*cluster* (select-keys config [:session-ms]))]
    (let [lock (doto (l/fenced-lock client "silent") .lock)]
      (qt/partition! qt/*cluster* client)
      (try
        (with-redefs [coordination/leader (constantly true)]
          (.interrupt (Thread/currentThread))
          (let [ms (ms-of #(.unlock lock)), interrupted? (Thread/interrupted)]
            (is (< 900 ms 20000))
            (is interrupted?)))
        (finally (qt/heal! qt/*cluster*)))
      (is (eventually #(not (l/locked? (leader) "silent")))))))

;; Regression: tryLock blocked for the whole command timeout.
(deftest nothing-waits-for-an-outage-to-end-and-holders-outlast-it
  (with-open [cluster (clusters/start 2 (assoc config :session-ms 4000))]
    (let [stores  {"member" (qt/node cluster "a")
                   "client" (qt/client cluster (assoc (select-keys config [:error-fn]) :session-ms 4000))}
          each!   (fn [f] (run! deref (mapv #(future (testing % (f %))) (keys stores))))
          waiting (fn [kind] (pending/waiting (:pending (:quorate.raft/runtime (stores kind)))))]
      (doseq [kind (keys stores), what ["-kept" "-unlocked"]]
        (.lock (l/lock (stores kind) (str kind what))))
      (qt/kill! cluster "b")
      (let [early (mapv (fn [[kind store]] (future (.tryLock (l/lock store (str kind "-late"))))) stores)]
        (doseq [[kind store] stores]
          (is (eventually #(nil? (:leader (raft/status store)))))
          (with-redefs [outage/brief-ms patience-ms]
            (is (< (long (ms-of #(error-of (.unlock (l/lock store (str kind "-unlocked")))))) 30000))))
        (is (= [false false] (mapv #(deref % 30000 :blocked) early))))
      (each! (fn [kind]
               (let [store  (stores kind)
                     before (long (waiting kind))]
                 (is (<= 200 (ms-of #(is (false? (.tryLock (l/lock store :x) 200 TimeUnit/MILLISECONDS)))) 30000))
                 (is (= :locks/timeout (error-of (deref (l/acquire! store :x {:timeout-ms 0}) 30000 nil))))
                 (dotimes [_ 100] (.tryLock (l/lock store :x)))
                 (is (< (long (waiting kind)) (+ before 50)) "refused tries leave no commands behind")
                 (is (eventually #(= [:session] (map (comp :cause ex-data :error) (losses (str kind "-kept")))))))))
      (let [patient (mapv (fn [[kind store]] (future (.tryLock (l/lock store kind) 100 TimeUnit/SECONDS))) stores)]
        (qt/restart! cluster "b")
        (is (= [true true] (mapv deref patient))))
      (testing "late grants are released, and locks that were only in doubt are not"
        (let [held #(set (l/locks (stores "member")))]
          (is (eventually #(= #{"member" "client" "member-kept" "client-kept"} (held))) (str (held))))))))
