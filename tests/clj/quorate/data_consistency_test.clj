(ns quorate.data-consistency-test
  "Outcomes that send no command, and the parts of a result that no guard covers, are as current as a write."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.connect.support :as support :refer [awaited]]
            [quorate.data :as d]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.confirmation :as confirmation]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.view :as view]
            [quorate.impl.futures :as futures]
            [quorate.impl.locks.outage :as outage]
            [quorate.impl.node :as node]
            [quorate.impl.node.answers :as answers]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.stale-caches :as stale :refer [*stores* *writer* outcome when-stale]]
            [quorate.test :as qt])
  (:import (java.io Closeable)
           (java.util.concurrent CompletableFuture)
           (java.util.concurrent.atomic AtomicReference)
           (quorate.impl.data.cache Source)))

(set! *warn-on-reflection* true)

(use-fixtures :once (stale/fixture {}))

(def ^:private fallback {:consistency :prefer-linearizable})

(defn- unconfirmed [store]
  (:unconfirmed-transactions (raft/status store) 0))

(defn- refuse-zero [n]
  (if (zero? (long n)) (throw (Exception. "Empty.")) n))

(deftest no-outcome-is-decided-by-a-stale-cache
  (doseq [[kind store] *stores*
          [what expected call]
          [["a returned value" 1 (fn [m seen] (d/dosync store (seen (:n @m))))]
           ["a missing entry" 1 (fn [m seen] (d/dosync store (seen (:new @m))))]
           ["a returned map" [{:n 1, :new 1}] (fn [m seen] (d/dosync store (seen [@m])))]
           ["a lazy result" [1] (fn [m seen] (d/dosync store (seen (map @m [:n]))))]
           ["an exception" 1 (fn [m seen] (d/dosync store (refuse-zero (seen (:n @m)))))]
           ["a lease read" 1 (fn [m seen] (d/dosync [store {:consistency :lease}] (seen (:n @m))))]
           ["a stricter inner transaction" 1
            (fn [m seen] (d/dosync [store {:consistency :local}]
                           (d/dosync [store {:consistency :linearizable}] (seen (:n @m)))))]
           ["an update that throws" 1 (fn [m seen] (:n (swap! m update :n (comp refuse-zero seen))))]
           ["an update of all entries that throws" 1
            (fn [m seen] (:n (swap! m #(update-vals % (comp refuse-zero seen)))))]
           ["an update with an invalid result" 1 (fn [m seen] (:n (swap! m #(when (seen (:new %)) %))))]
           ["the other entries of an update" {:n 1, :new 1, :mine 2} (fn [m seen] (swap! m #(seen (assoc % :mine 2))))]
           ["the other entries of an asynchronous update" {:n 1, :new 1, :mine 2}
            (fn [m seen] @(d/send m #(seen (assoc % :mine 2))))]
           ["the other entries of a transaction that writes" [{:n 1, :new 1} {:n 1, :new 1, :a 2} {:n 1, :a 2} [1]]
            (fn [m seen] (d/dosync store (seen [@m (swap! m assoc :a 2) (swap! m dissoc :new) (map @m [:n])])))]
           ["a result that is changed further" {:n 1, :a 2, :b 3}
            (fn [m seen] (-> (d/dosync store (seen (swap! m assoc :a 2))) (dissoc :new) (into {:b 3})))]
           ["an update of no entry" {:n 1, :new 1} (fn [m seen] (swap! m seen))]
           ["the old value of a removed entry" 1 (fn [m seen] (:new (first (swap-vals! m #(seen (dissoc % :new))))))]
           ["the same in a transaction" 1
            (fn [m seen] (:new (first (d/dosync store (swap-vals! m #(seen (dissoc % :new)))))))]
           ["a local transaction, which may be stale" 0
            (fn [m seen] (d/dosync [store {:consistency :local}] (seen (:n @m))))]]
          :let [id (str (random-uuid))
                m  (doto (d/map store id) (swap! assoc :n 0))]]
    (is (= expected (when-stale m [[:put [id :n] 1] [:put [id :new] 1]] #(call m %))) (str kind ", " what)))
  (is (= [0 0] (map unconfirmed (vals *stores*)))))

(deftest a-validator-does-not-refuse-on-a-stale-cache
  (doseq [[kind store] *stores*
          :let         [balance (d/atom store [:balance kind] 0 {:validator (complement neg?)})]]
    (is (= 30 (when-stale balance [[:put [:balance kind] 100]] (fn [seen] (swap! balance #(- (seen %) 70))))))
    (is (= "Invalid reference state" (outcome #(swap! balance - 70))))))

(deftest an-outcome-that-stands-runs-its-function-once
  (doseq [[kind store] *stores*
          :let         [m    (doto (d/map store [:once kind]) (swap! assoc :n 0))
                        runs (atom 0)
                        ;; Another entry changes during each run.
                        read #(do (swap! runs inc) @(future (kv/put!! store [:once kind :other] @runs)) (:n %))]]
    (is (= [0 "Empty." 2]
           [(d/dosync store (read @m)) (outcome #(swap! m (fn [m] (refuse-zero (read m))))) @runs]))))

(deftest concurrent-updates-of-a-set-return-every-size-once
  (let [stores (conj (vals *stores*) *writer*)
        sets   (mapv #(d/set % :tickets {:sorted? true}) stores)
        draws  (vec (for [[store s] (map vector stores sets)
                          draw!     [#(swap! s conj %) #(deref (d/send s conj %)) #(d/dosync store (swap! s conj %))]]
                      (future (vec (repeatedly 20 #(count (draw! (random-uuid))))))))]
    (is (= (range 1 181) (sort (mapcat awaited draws))))))

(deftest writers-cannot-starve-a-reader
  (doseq [[kind store] *stores*
          :let         [a         (d/atom store [:busy kind] 0)
                        runs      (atom 0)
                        overtake! (fn [n] (swap! runs inc) @(future (kv/put!! store [:busy kind] (inc (long n)))) n)
                        fail!     #(throw (Exception. (str (overtake! %))))]]
    (is (= [1 2] [(d/dosync store (overtake! @a)) @runs]))
    (is (= ["3" 4] [(outcome #(d/dosync store (fail! @a))) @runs]))
    (is (= ["5" 6] [(outcome #(swap! a fail!)) @runs]))
    (testing "even if its body takes longer than the timeout"
      (is (= 7 (d/dosync [store {:timeout-ms 3000}] (Thread/sleep (if (= 6 @runs) 3100 0)) (overtake! @a)))))))

(deftest a-failed-comparison-never-rests-on-an-update-that-is-then-discarded
  (let [store   (:client *stores*)
        a       (d/atom store :speculative 0)
        commit! change/commit!
        release (CompletableFuture.)
        looked  (repeatedly 2 promise)]
    (with-redefs [change/commit! (fn [& args] (futures/then release (fn [_] (apply commit! args))))]
      ;; The first update is in flight and the second waits behind it. Both change nothing when they are retried.
      (let [updates  (mapv (fn [seen]
                             (let [update (future (swap! a #(do (deliver seen true) (cond-> % (int? %) inc))))]
                               (awaited seen)
                               (Thread/sleep 100)
                               update))
                           looked)
            _        (kv/put!! *writer* :speculative :other)
            _        (is (eventually #(= :other @a)))
            compared (future (compare-and-set! a :other :mine))]
        (deref compared 200 nil)
        (.complete release true)
        (is (true? (awaited compared)))
        (is (every? #{:other :mine} (map awaited updates)))))))

(deftest an-update-of-a-key-does-not-fail-on-a-local-read-that-was-stale
  (let [store (:member *stores*)
        f     #(do (when-not % (kv/put!! store :stale-update 5))
                   (dec (long (refuse-zero (or % 0)))))]
    (is (= 4 (:value (kv/update!! store :stale-update f {:consistency :local}))))
    (is (= "Empty." (outcome #(kv/update!! store :no-update (fnil refuse-zero 0) {:consistency :local}))))))

(deftest an-update-behind-one-that-times-out-blames-no-other-writer
  (let [a       (d/atom (doto (:client *stores*) (d/atom :behind 0)) :behind kv/absent {:timeout-ms 1})
        ahead   (CompletableFuture.)
        sent    (promise)
        applied (promise)]
    (with-redefs [change/commit! (fn [& _] (deliver sent true) (futures/then ahead identity))]
      (let [first-update  (future (outcome #(swap! a inc)))
            _             (awaited sent)
            pipeline      #(.get ^AtomicReference (.-pipeline ^Source (second (ref/inside a))))
            alone         (pipeline)
            second-update (future (outcome #(swap! a (fn [n] (deliver applied true) n))))]
        (awaited applied)
        (is (eventually #(not (identical? alone (pipeline)))) "the second update is queued")
        ;; Within its 1 ms timeout, it would be retried instead, and then time out itself.
        (Thread/sleep 2)
        (.completeExceptionally ahead (ex-info "Timed out." {:error :raft/command-timeout}))
        (is (= [:raft/command-timeout :raft/unavailable] (map awaited [first-update second-update])))))))

(deftest a-fence-applies-to-every-outcome
  (doseq [[kind store] *stores*
          :let         [a      (d/atom store [:fenced kind] 0)
                        grant  (locks/acquire!! store [:fence kind])
                        bodies [#(deref a) (constantly 0) #(refuse-zero @a)]
                        run    (fn [opts] (for [f bodies] (outcome #(d/transact store (assoc opts :while grant) f))))]]
    (is (= [0 0 "Empty."] (run {})))
    @(locks/release! grant)
    (is (= (repeat 6 :locks/lost) (concat (run {}) (run {:consistency :local}))))))

;; ------------------------------------------------------------------------------------------------------- reloads

(defn- while-reloading
  "Calls `f` while the map `m` is being reloaded."
  [m f]
  (let [[c source] (ref/inside m)
        page!      @#'subscription/page!
        resume     (promise)]
    (with-redefs [subscription/page! (fn [& args] (awaited resume) (apply page! args))]
      (future (subscription/catch-up! c source Long/MAX_VALUE))
      (is (eventually #(not (.isDone (cache/ready source)))))
      (try (f) (finally (deliver resume true))))))

(deftest a-structure-that-is-reloading-is-never-combined-with-a-newer-one
  (doseq [[kind store] *stores*
          :let         [[from to] (map #(doto (d/map store [% kind]) (swap! assoc :n 100)) [:from :to])
                        both      (fn [level] (d/dosync [store {:consistency level}] [(:n @to) (:n @from)]))]]
    (let [results (while-reloading
                   from
                   (fn []
                     (kv/txn!! *writer* {:then [[:add [:from kind :n] -10] [:add [:to kind :n] 10]]})
                     (is (= [110 100] [(:n (deref to support/wait-ms nil)) (:n @from)]))
                     (is (= [100 100] (both :local)))
                     (is (= :raft/unavailable (outcome #(d/dosync [store {:timeout-ms 3000}] (:n @from)))))
                     (is (= [110 0] [(d/dosync store (:n @to)) (unconfirmed store)]) "a slow reload is no outage")
                     (mapv #(doto (future (both %)) (deref 100 nil)) [:prefer-linearizable :linearizable])))]
      (is (= [[110 90] [110 90]] (mapv awaited results))))
    (is (= [110 90] (both :local)))))

(deftest locks-jobs-and-log-entries-wait-for-a-reload
  (doseq [[kind store] *stores*
          :let         [id     [:visible kind]
                        m      (doto (d/map store id) (swap! assoc :n 0))
                        queue  (q/queue store id)
                        reader (q/reader (doto (q/log store id) (q/append!! 0)) :reader)]]
    (is (= [0] (into [] (take 1) reader)))
    (let [seen (while-reloading
                m
                (fn []
                  (kv/put!! *writer* (conj id :n) 1)
                  (q/put!! queue 1)
                  (q/append!! (q/log *writer* id) 1)
                  (mapv #(doto (future (with-open [^Closeable _ (%)] (:n @m))) (deref 200 nil))
                        [#(locks/acquire!! store id) #(q/take!! queue) #(doto reader first)])))]
      (is (= [1 1 1] (mapv awaited seen)) kind))))

(deftest a-lock-does-not-overtake-the-batch-that-released-it
  (doseq [[kind store] *stores*
          :let         [id        [:batch kind]
                        a         (d/atom store id 0)
                        grant     (locks/acquire!! *writer* id)
                        seen      (future (with-open [^Closeable _ (locks/acquire!! store id)] @a))
                        complete! cache/complete!]]
    (is (eventually #(seq (:waiters (locks/info store id)))))
    (with-redefs [cache/complete! (fn [& args] (Thread/sleep 100) (apply complete! args))]
      (kv/txn!! *writer* {:then [[:put id 1] [:delete (:entry grant)]]})
      (is (= 1 (awaited seen)) kind))))

(defn- inject!
  "Passes the cache of `m` an event of the engine. With `entry`, that is the put of an earlier `value`."
  [m kind & [entry value]]
  (let [[c ^Source source] (ref/inside m)
        event              (cond-> (-> (wire/sink) (wire/u8! kind) (wire/u64! 1))
                             entry (-> (wire/blob! (view/key-bytes (.-view source) entry)) (wire/u64! 1)
                                       (wire/blob! value)))]
    (#'subscription/event! c source (fn []) (wire/built event))))

(deftest an-event-from-before-a-gap-does-not-bring-back-a-deleted-entry
  (let [store (:client *stores*)
        m     (doto (d/map store :gap) (swap! assoc :kept 1))]
    (inject! m 1 :deleted (byte-array 1))
    (inject! m 3)
    (inject! m 4)
    (is (= [:kept] (keys (deref m support/wait-ms nil))))))

(deftest nothing-is-confirmed-while-the-engine-drops-events
  (let [store (:client *stores*)
        m     (doto (d/map store :dropping) (swap! assoc :n 1))]
    (inject! m 5)
    (is (= :raft/unavailable (outcome #(d/dosync [store {:consistency :linearizable, :timeout-ms 300}] (:n @m)))))
    (inject! m 3)
    (is (= 1 (d/dosync [store {:consistency :linearizable}] (:n @m))))))

;; ------------------------------------------------------------------------------------------------ where it is called

(deftest callbacks-can-read
  (doseq [[kind store] *stores*
          :let         [a    (d/atom store [:callbacks kind] :value)
                        gate (promise)
                        seen (atom [])]]
    ;; More than the threads that may wait at one time.
    (->> (range 600)
         (mapv (fn [i] (futures/then (kv/put! store [:callback kind] i)
                                     (fn [_] (swap! seen conj (d/dosync [store {:consistency :linearizable}] @a))))))
         (run! awaited))
    (add-watch a :reader (fn [& _] (deliver gate (d/dosync store @a))))
    (reset! a :new)
    (is (= [{:value 600} :new 0] [(frequencies @seen) (awaited gate) (unconfirmed store)]))))

(deftest callbacks-that-read-overlap-only-once-they-hold-up-the-others
  (let [store   (:client *stores*)
        a       (d/atom store :overlapping 1)
        threads (fn [overtake-ms]
                  (with-redefs [confirmation/overtake-ms overtake-ms]
                    (let [reading #(futures/then (kv/put! store :overlap 1)
                                                 (fn [_] (d/dosync store @a) (Thread/currentThread)))]
                      (count (set (map awaited (vec (repeatedly 100 reading))))))))]
    (is (< (long (threads 600000)) 50 (long (threads 0))))))

(deftest a-lock-needs-neither-the-callbacks-thread-nor-the-open-structures-values
  (let [store    (:client *stores*)
        _        (d/atom store :large "value")
        lock     (locks/lock store :beside-callbacks)
        answered (atom [])
        request! node/request!]
    (doto lock .lock .unlock)
    (with-redefs [node/request! (fn [rt kind operation & more]
                                  (when (= :load operation) (swap! answered conj operation))
                                  (apply request! rt kind operation more))
                  ;; Holds back everything that is on its way to the callbacks thread.
                  answers/settle! (fn [_ _])
                  outage/brief-ms support/wait-ms]
      (is (true? (deref (future (doto lock .lock .unlock) true) 30000 :waits))))
    (is (empty? @answered))))

(deftest an-interrupted-thread-can-read-with-a-fallback-and-stays-interrupted
  (let [store (:client *stores*)
        a     (d/atom store :interrupted 1)]
    (.interrupt (Thread/currentThread))
    (is (= [1 true 0] [(d/dosync [store fallback] @a) (Thread/interrupted) (unconfirmed store)]))))

(deftest an-unknown-level-is-refused
  (is (str/includes? (:message (failure (d/dosync [*writer* {:consistency :strong}] 1)))
                     ":prefer-linearizable, :linearizable, :lease or :local"))
  (is (= 1 (d/dosync [*writer* (java.util.Map/of "consistency" "prefer-linearizable")] 1))))

;; ------------------------------------------------------------------------------------------------------- outages

;; By default, a client used to answer that a revoked permission still held.
(deftest in-an-outage-the-cache-answers-only-on-request
  (with-open [cluster (clusters/start 3 support/config)]
    (let [stores [(qt/node cluster "a") (qt/client cluster {:servers ["a"]})]
          usual  (qt/client cluster {:servers ["a"], :transaction-consistency :prefer-linearizable})
          atoms  (mapv #(d/atom % :n 0) stores)
          short  (mapv #(d/atom % :n 0 {:timeout-ms 200}) stores)
          third  (d/atom usual :n)
          grants (mapv #(locks/acquire!! % :lock {:permits 2}) stores)
          read   (fn [store a opts] (outcome #(d/dosync [store opts] @a)))]
      (qt/partition! cluster "a")
      (eventually #(= 1 (outcome (fn [] (kv/put!! (qt/node cluster "b") :n 1 {:timeout-ms 2000}) 1))))
      (doseq [[store a short grant] (map vector stores atoms short grants)]
        ;; These would not finish if each waited for the command timeout, or even for a second.
        (is (= (repeat 200 0) (awaited (future (vec (repeatedly 200 #(read store a fallback)))))))
        (is (= [0 200] [(read store a {:consistency :local}) (unconfirmed store)]))
        (is (str/includes? (raft/metrics store) "\nquorate_unconfirmed_transactions_total 200\n"))
        (is (= (repeat 4 :raft/unavailable)
               [(read store a {:timeout-ms 200})
                (read store a {:while grant, :timeout-ms 200})
                (outcome #(d/dosync [store {:timeout-ms 200}] (refuse-zero @a)))
                (outcome #(swap! short refuse-zero))]))
        (is (= :raft/unreadable (outcome #(reset! short inc))) "a failure that depends on no read needs no quorum"))
      (is (= [0 :raft/unavailable]
             [(read usual third nil) (read usual third {:consistency :linearizable, :timeout-ms 200})]))
      (qt/heal! cluster)
      (doseq [[store a] (map vector stores atoms)]
        (is (eventually #(let [before (unconfirmed store)]
                           (= [1 before] [(read store a fallback) (unconfirmed store)])))))
      (doseq [[store a] (map vector stores atoms)]
        (kv/close store)
        (is (= [1 :raft/shutdown] [(read store a fallback) (read store a nil)]))))))

(deftest a-pause-of-the-reader-is-no-outage
  (let [store  (:client *stores*)
        a      (d/atom store :paused 1)
        await! @#'confirmation/await!
        pause  (delay (Thread/sleep 2200))]
    (with-redefs [confirmation/await! (fn [future ms] (if (realized? pause) (await! future ms) @pause))]
      (is (= [1 0] [(d/dosync [store (assoc fallback :timeout-ms 2000)] @a) (unconfirmed store)])))))

(deftest a-dead-partition-affects-only-its-own-readers
  (with-open [cluster (clusters/start 3 (assoc support/config :replicas 1, :split-at [[:m]]))]
    (run! deref [(kv/move! (qt/node cluster "a") 1 ["a"]) (kv/move! (qt/node cluster "a") 2 ["c"])])
    (let [stores [(qt/node cluster "a") (qt/client cluster {:servers ["a"]})]
          atoms  (mapv (fn [store] [(d/atom store [:a] 1) (d/atom store [:z] 2)]) stores)
          maps   (mapv #(d/map (second stores) %) [:b :y])]
      (testing "until then, a transaction returns current maps of partitions in which it does not write"
        (let [store (second stores), [near far] maps]
          (dotimes [i 20]
            (kv/txn!! (qt/node cluster "c") {:then [[:put [:b :n] i] [:put [:y :n] i]]})
            (is (= [{:n i, :mine i} {:n i}] (d/dosync store [(swap! near assoc :mine i) @far]))))))
      (qt/kill! cluster "c")
      (doseq [[store [near far] opts] (map vector stores atoms [fallback (assoc fallback :timeout-ms 1500)])]
        (is (= (repeat 200 2) (awaited (future (vec (repeatedly 200 #(d/dosync [store opts] @far)))))))
        (is (= [1 200] [(d/dosync store @near) (unconfirmed store)]))
        (is (= :raft/unavailable (outcome #(d/dosync [store {:timeout-ms 200}] (+ @near @far)))))
        (is (= 3 (d/dosync [store {:consistency :local}] (+ @near @far)))))
      (testing "a transaction that has committed does not return such a map as current"
        (let [[near far] maps
              [written unknown] (d/dosync [(second stores) {:timeout-ms 3000}] [(swap! near assoc :mine :last) @far])]
          (is (= [:last :raft/no-result] [(:mine written) (outcome #(:n unknown))])))))))
