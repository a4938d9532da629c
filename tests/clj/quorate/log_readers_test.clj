(ns quorate.log-readers-test
  "What log readers do when handlers, transactions, decoding or the network fail."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [client? eventually]]
            [quorate.data :as d]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.logs.pages :as pages]
            [quorate.impl.node :as node]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent.atomic AtomicLong)
           (java.util.function Consumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private decodable? (atom true))

(def ^:private config
  {:default-command-timeout 60000
   :log-level               :error
   :writers                 {AtomicLong (fn [x] ['test/fragile (long x)])}
   :readers                 {'test/fragile #(if @decodable? (AtomicLong. %) (throw (IllegalStateException. "No.")))}})

(use-fixtures :once (qt/cluster-fixture 1 (assoc config :session-ms 120000)))

(def ^:private manual {:auto-commit? false})

(defn- store [] (qt/node qt/*cluster* "a"))

(defn- log-of [xs]
  (let [log (q/log (store) (random-uuid) {:keep {:count 1000}})]
    (run! deref (mapv #(q/append! log %) xs))
    log))

(defmacro ^:private outcome [& body]
  `(try ~@body (catch ExceptionInfo e# (:error (ex-data e#)))))

(defn- result [pending]
  (deref pending 60000 :still-waiting))

(defn- read! [reader n]
  (result (future (outcome (into [] (take n) reader)))))

(defn- boom! []
  (throw (ex-info "Boom." {:error :boom})))

(defn- fail-from [n]
  #(when (<= n %) (boom!)))

(defn- contenders
  "How many readers called :r hold or wait for the lock."
  [store log]
  (kv/count-keys!! store [:quorate.locks/line [:quorate.queues/reader (:name log) :r]]))

(deftest an-entry-whose-handler-threw-is-redelivered-until-it-is-skipped
  (doseq [each! [run! (fn [f ^Iterable r] (.forEach r (reify Consumer (accept [_ x] (f x)))))]]
    (with-open [r (q/reader (log-of (range 20)) :r)]
      (is (false? @(q/skip! r)))
      (dotimes [_ 2]
        (is (= :boom (outcome (each! (fail-from 2) r)))))
      (is (= [2 3] (read! r 2)))
      (is (= :boom (outcome (each! (fail-from 4) r))))
      (is (= [true false] [@(q/skip! r) @(q/skip! r)]))
      (is (= [5] (read! r 1)))
      (testing "unless it was committed first"
        (is (= :boom (outcome (each! (fn [_] @(q/seen! r) (boom!)) r))))
        (is (= [7] (read! r 1)))))))

(deftest seqs-and-iterators-consume-an-entry-when-the-next-is-requested
  (let [log (log-of (range 20))]
    (with-open [r (q/reader log :r {:strict? false})]
      (is (= [0 1 [2 3] 4] [(first r) (first r) (vec (take 2 r)) (.next (.iterator ^Iterable r))])))
    (with-open [r (q/reader log :r)]
      (let [entries (.iterator ^Iterable r)]
        (is (= 4 (.next entries)))
        (is (.hasNext entries))
        @(q/seen! r)))
    (with-open [r (q/reader log :r)]
      (is (= [5] (read! r 1)) "seen! does not cover what hasNext looked at"))))

(deftest effects-happen-once-whatever-became-of-a-transaction-that-timed-out
  (doseq [fate  [:dropped :committed :delayed]
          each! [run! (fn [f r] (doseq [x r] (f x)))]
          opts  [nil manual]]
    (with-open [r (q/reader (log-of (range 9)) :r opts)]
      (let [booked  (d/atom (store) [:quorate/everywhere (random-uuid)] 0)
            send!   node/request!
            late    (atom nil)
            timeout (fn [rt kind operation & more]
                      (let [submit #(apply send! rt kind operation more)]
                        (if (= :dosync operation)
                          (do (case fate :dropped nil, :committed @(submit), :delayed (reset! late submit))
                              (throw (ex-info "Timed out." {:error :raft/command-timeout})))
                          (submit))))
            ;; A blind addition has no guard of its own. Each entry counts in one decimal digit.
            book!   #(d/dosync (store) (d/add! booked (long (Math/pow 10 %))) (q/seen! r))]
        (is (= :raft/command-timeout
               (outcome (each! #(if (= 2 %) (with-redefs [node/request! timeout] (book! %) (boom!)) (book! %)) r))))
        (is (= :boom (outcome (each! (fn [x]
                                       (when-let [submit (first (reset-vals! late nil))] @(submit))
                                       (if (<= 5 x) (boom!) (book! x)))
                                     r))))
        (is (= 11111 @booked) (pr-str fate opts))))))

(defn- conflicting
  "Calls `f` in a transaction whose first attempt conflicts, and returns its result in each attempt."
  [f]
  (let [k       [:quorate/everywhere (random-uuid)]
        a       (d/atom (store) k 0)
        results (atom [])]
    (d/dosync (store)
      (swap! results conj (f))
      (when (= 1 (swap! a inc))
        (result (future (kv/put!! (store) k 10)))))
    @results))

(def ^:private pair-readers
  [(fn [r] #(into [] (take 2) r))
   (fn [r] #(vec (take 2 r)))
   (fn [^Iterable r] (let [entries (.iterator r)] #(vector (.next entries) (.next entries))))])

(deftest entries-read-in-a-transaction-are-consumed-only-if-it-commits
  (doseq [pairs        pair-readers
          [opts seen?] [[{:strict? false} false] [nil true] [manual true]]
          :let         [log (log-of (range 30))]]
    (with-open [r (q/reader log :r opts)]
      (let [pair! (pairs r)
            take! #(let [xs (pair!)] (when seen? (q/seen! r)) xs)]
        (is (= [0 1] (d/dosync (store) (take!))))
        (with-redefs [grant/acquire! (fn [& _] (throw (IllegalStateException. "The lock was given up.")))]
          (is (= [[2 3 4 5] [2 3 4 5]] (conflicting #(into (take!) (take!))))))
        (is (= :boom (outcome (d/dosync (store) (take!) (boom!)))))
        (is (= [6 7] (d/dosync (store) (take!))))
        (is (= :boom (outcome (d/dosync (store) (take!) (boom!)))))))
    (with-open [r (q/reader log :r)]
      (is (= [8] (read! r 1))))))

(deftest entries-of-a-transaction-that-timed-out-but-committed-are-not-read-again
  (doseq [pairs pair-readers, opts [nil manual]]
    (with-open [r (q/reader (log-of (range 9)) :r opts)]
      (let [pair! (pairs r)
            send! node/request!]
        (with-redefs [node/request! (fn [rt kind operation & more]
                                      (let [answer (apply send! rt kind operation more)]
                                        (if (= :dosync operation) (do @answer (boom!)) answer)))]
          (is (= :boom (outcome (d/dosync (store) (pair!) (q/seen! r))))))
        (is (= :queues/lost (outcome (d/dosync (store) (q/seen! r)))) "the rewound position is not committed")
        (is (= [2 3] (d/dosync (store) (pair!))))))))

(deftest a-seq-begun-outside-a-transaction-is-not-rewound
  (doseq [commit! [identity q/seen!]]
    (with-open [r (q/reader (log-of (range 9)) :r)]
      (let [entries (seq r)
            n       (atom 1)]
        (is (= [[0 1] [0 1 2]] (conflicting #(let [xs (vec (take (swap! n inc) entries))] (commit! r) xs))))
        (is (= (range 5) (take 5 entries)))))))

(deftest a-failed-transaction-consumes-nothing-of-a-seq-begun-outside
  (let [log (log-of (range 9))]
    (with-open [r (q/reader log :r)]
      (let [entries (seq r)]
        (is (= 0 (first entries)))
        (is (= :boom (outcome (d/dosync (store) (vec (take 2 entries)) (q/seen! r) (boom!)))))))
    (with-open [r (q/reader log :r)]
      (is (= [0] (read! r 1))))))

(deftest a-transaction-does-not-read-on-after-losing-ownership
  (let [log (log-of (range 9))]
    (with-open [r (q/reader log :r {:on-lost identity})]
      (let [lock  [:quorate.locks/line [:quorate.queues/reader (:name log) :r]]
            lose! (fn []
                    (result (future (run! #(kv/delete!! (store) (:key %)) (kv/entries (store) lock))))
                    (is (eventually #(not (q/held? r)))))]
        (is (= :queues/lost (outcome (d/dosync (store) (first r) (lose!) (first r) (q/seen! r)))))
        (is (= [0] (read! r 1)))))))

(deftest a-transaction-reads-on-after-skipping-in-the-middle-of-its-batch
  (with-open [r (q/reader (log-of (range 9)) :r manual)]
    (let [batch! (fn [] (outcome (run! (fail-from 1) r)) (q/skip! r) (into [] (take 2) r))]
      (is (= [[0 2] [0 2]] (conflicting batch!))))))

(deftest an-entry-read-in-a-transaction-can-be-skipped
  (with-open [r (q/reader (log-of (range 9)) :r)]
    (is (= :boom (outcome (d/dosync (store) (first r) (boom!)))))
    (is (true? @(q/skip! r)))
    (is (= [3 3] (conflicting #(do (outcome (run! (fail-from 2) r)) (q/skip! r) (first r)))))))

(defn- fail-after-seen! [r]
  (is (= :boom (outcome (d/dosync (store) (q/seen! r) (boom!))))))

(deftest a-failed-transaction-is-not-consumed-by-reading-on
  (with-open [r (q/reader (log-of (range 9)) :r)]
    (let [entries (.iterator ^Iterable r)]
      (is (= 0 (.next entries)))
      (fail-after-seen! r)
      (is (= 0 (.next entries)))
      (fail-after-seen! r)
      @(q/skip! r)
      (is (= 1 (.next entries)))))
  (with-open [r (q/reader (log-of (range 9)) :r manual)]
    (is (= [0 1] (read! r 2)))
    (fail-after-seen! r)
    @(q/skip! r)
    (is (= [0 2] (read! r 2)))))

(deftest a-delayed-commit-does-not-undo-a-transaction
  (doseq [commit! [identity q/seen!]
          :let [log   (log-of (range 9))
                send! node/request!
                late  (promise)]]
    (with-open [r (q/reader log :r {:strict? false})]
      (with-redefs [node/request! (fn [rt kind operation & more]
                                    (let [submit #(apply send! rt kind operation more)]
                                      (if (and (= :seen operation) (deliver late submit)) (Answer.) (submit))))]
        (is (= [0 1] [(first r) (do (commit! r) (first r))]))
        (d/dosync (store) (q/seen! r)))
      @((result late))
      (is (= 7 (:behind (:r (q/readers log))))))))

(deftest pipelined-commits-succeed-even-if-the-reader-is-closed-meanwhile
  (let [log     (log-of (range 50))
        commits (with-open [r (q/reader log :r manual)]
                  (into [] (comp (take 50) (map (fn [_] (q/seen! r)))) r))]
    (is (every? true? (map result commits)))
    (is (= 0 (:behind (:r (q/readers log)))))))

(deftest an-interrupt-does-not-hide-a-gap
  (let [log   (log-of (range 3))
        send! node/request!]
    (with-open [r (q/reader log :r)]
      @(pages/remove! log (:next @(pages/page! log pages/start 1)))
      (with-redefs [node/request! (fn [rt kind operation & more]
                                    (if (= :seen operation)
                                      (do (.interrupt (Thread/currentThread)) (Answer.))
                                      (apply send! rt kind operation more)))]
        (is (= [:queues/trimmed true] (result (future [(outcome (first r)) (Thread/interrupted)]))))))))

(deftest an-undecodable-entry-stops-the-reader-until-it-is-skipped
  (let [log (log-of [0 (AtomicLong. 1) 2 3 4 5])]
    (reset! decodable? false)
    (try
      (with-open [r (q/reader log :r)]
        (is (= :raft/undecodable (read! r 2) (outcome (first r)) (outcome (.next (.iterator ^Iterable r)))))
        @(q/seen! r)
        (is (thrown-with-msg? ExceptionInfo #"at offset \d+.*skip!" (first r)))
        (is (true? @(q/skip! r)))
        (is (= [2] (read! r 1))))
      (testing "skipping within a batch keeps the rest of the batch"
        (with-open [r (q/reader log :batches manual)]
          (is (= :raft/undecodable (read! r 3)))
          (is (true? @(q/skip! r)))
          (is (= [0 2 3] (read! r 3)))))
      (is (= [[0 false] [nil true] [2 false]]
             (map (juxt :value (comp string? :undecodable)) (:entries @(pages/page! log pages/start 3)))))
      (finally
        (reset! decodable? true)))))

(deftest without-auto-commit-only-seen-moves-the-position
  (let [log (log-of (range 20))]
    (with-open [r (q/reader log :r manual)]
      (is (= [0 1 2] (read! r 3) (first (partition 3 (seq r)))))
      @(q/seen! r)
      (is (= [3 4 5] (read! r 3))))
    (with-open [r (q/reader log :r manual)]
      (is (= [3] (read! r 1)))
      (is (= 17 (:behind (:r (q/readers log))))))))

;; With Clojure 1.12, each batch waited for one more entry, and seen! covered that one.
(deftest a-batch-is-complete-without-the-entry-after-it
  (let [log (log-of (range 4))]
    (with-open [r (q/reader log :r manual)]
      (is (= [[0 1] [2 3]] (result (future (outcome (doall (take 2 (partition-all 2 r)))))))))))

(deftest starting-at-a-future-offset-is-not-a-gap
  (let [log  (log-of [])
        from (+ 20 (q/append!! log :first))]
    (with-open [r (q/reader log :r {:from from})]
      (let [offsets (mapv #(q/append!! log %) (range 21))]
        (is (= [(count (filter #(< % from) offsets))] (read! r 1)))))))

(deftest a-reader-that-waits-for-a-future-offset-does-not-block-appends
  (doseq [opts [nil manual]]
    (let [log  (q/log (store) (random-uuid) {:limit {:count 2}})
          from (+ 30 (q/append!! log :first))]
      (with-open [r (q/reader log :r (assoc opts :from from))]
        (let [found (future (outcome (first r)))]
          (is (= (some #(when (<= from (q/append!! log %)) %) (range)) (result found))))))))

(deftest a-log-that-filled-up-before-a-readers-offset-is-unblocked
  (let [log  (q/log (store) (random-uuid) {:limit {:count 1}})
        from (+ 30 (q/append!! log :first))]
    (with-open [r (q/reader log :r {:from from})]
      (when (< (q/append!! log :early) from)
        (dotimes [_ 30] (q/append!! (q/log (store) :elsewhere) 0))
        (q/append! log :wanted)
        (is (= [:wanted] (read! r 1)))))))

(deftest an-explicit-commit-ignores-what-was-read-ahead
  (doseq [commit! [q/seen!! #(d/dosync (store) (q/seen! %1 %2))]]
    (let [log (log-of [])]
      (d/dosync (store) (dotimes [i 200] (q/append! log i)))
      (with-open [r (q/reader log :r (assoc manual :offsets? true))]
        (let [[a _ c] (first (sequence (partition-all 3) r))]
          (is (= {:value 2, :offset (:oldest @log)} c))
          (commit! r c)
          (commit! r a)
          (is (= :raft/invalid (outcome (commit! r (with-meta c nil)))))
          (is (= 3 (:value (first r))))))
      (with-open [r (q/reader log :r {:offsets? true})]
        (let [entry (first r)]
          (is (= [3 :raft/invalid] [(:value entry) (outcome (commit! r entry))])))))))

(deftest buffered-entries-are-refused-after-a-failed-transaction
  (with-open [r (q/reader (log-of [:x :x]) :r (assoc manual :offsets? true))]
    (let [[a b] (read! r 2)]
      (is (= :boom (outcome (d/dosync (store) (q/seen! r a) (boom!)))))
      (is (= :queues/lost (outcome (q/seen!! r b))))
      (is (= [a] (read! r 1)))
      (is (= :queues/lost (outcome (q/seen!! r b)))))))

(deftest a-deleted-reader-stops-and-cannot-move-its-successor
  (doseq [delete! [#(q/forget! % :r) q/delete!]]
    (let [log  (log-of (range 9))
          told (promise)]
      (with-open [active  (q/reader log :r {:on-lost #(deliver told %)})
                  standby (q/reader log :r)]
        (is (= 0 (first active)))
        (is (= [true false] (map q/held? [active standby])))
        (let [waiting (future (read! standby 1))]
          (is (eventually #(= 2 (contenders (store) log))))
          @(delete! log)
          (with-open [successor (q/reader log :r {:from :now})]
            (is (identical? active (result told)))
            (is (= :queues/lost @waiting (read! active 1) (read! active 1) (outcome @(q/seen! active))))
            (q/append!! log :new)
            (is (= [:new] (read! successor 1)))))))))

(deftest a-standby-waits-without-a-deadline-until-it-is-closed
  (let [log       (log-of [])
        acquire!  grant/acquire!
        deadlines (atom #{})]
    (with-redefs [grant/acquire! (fn [store k ms opts] (swap! deadlines conj ms) (acquire! store k ms opts))]
      (let [waiting (with-open [one (q/reader log :r), two (q/reader log :r)]
                      (let [waiting (mapv #(future (read! % 1)) [one two])]
                        (is (eventually #(= 2 (contenders (store) log))))
                        waiting))]
        (is (= [[] []] (map deref waiting)))))
    (is (= #{grant/no-deadline} @deadlines))
    (is (eventually #(zero? (contenders (store) log))))))

(deftest a-reader-that-is-cut-off-stops-in-the-middle-of-its-backlog
  (let [reported (promise)]
    (with-open [cluster (clusters/start 3 (assoc config :timeout-ms 1000
                                                 :error-fn #(when (= :reader (:where %)) (deliver reported (:key %)))))]
      (let [[a b]   (remove #{(qt/until-leader cluster)} (qt/servers cluster))
            log     (q/log (qt/node cluster a) :events {:keep {:count 100}})
            told    (promise)
            auto    (q/reader log :r)
            batches (q/reader log :batches (assoc manual :on-lost #(deliver told %)))]
        (d/dosync (qt/node cluster a) (run! #(q/append! log %) (range 20)))
        (is (= 0 (first auto) (first batches)))
        (qt/partition! cluster a)
        (with-open [r (q/reader (q/log (qt/node cluster b) :events) :r)]
          (is (= [0 1 2] (read! r 3))))
        (is (= [:r batches] (map result [reported told])))
        (is (= :queues/lost (read! batches 1) (outcome @(q/seen! auto))))
        (when-not (client? (qt/node cluster a))
          (is (= 0 (:count @(q/log (qt/node cluster a) :absent {:timeout-ms 2000}))) "logs open from the replica"))
        (testing "closing the store releases it, even without a quorum"
          (let [waiting (future (read! auto 1))]
            (is (= :standing-by (deref waiting 300 :standing-by)))
            (kv/close (qt/node cluster a))
            (is (= [] @waiting))))))))
