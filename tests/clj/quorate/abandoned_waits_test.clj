(ns quorate.abandoned-waits-test
  "A future of a job or lock that is dropped unread holds nothing, and every other future keeps its claim."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.node.claims :as claims]
            [quorate.locks :as l]
            [quorate.logged :as logged]
            [quorate.queues :as q]
            [quorate.test :as qt])
  (:import (java.lang.ref WeakReference)
           (java.util.concurrent CompletableFuture TimeUnit)
           (java.util.function Consumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private patience-ms 120000)
(def ^:private forever {:timeout-ms Long/MAX_VALUE})

(use-fixtures :once (qt/cluster-fixture 1 {:default-command-timeout patience-ms, :session-ms 60000, :timeout-ms 1000}))

(defn- member []
  (qt/node qt/*cluster* "a"))

(defn- each-store [prefix f]
  (testing "member" (f (member) (str prefix "-member")))
  (with-open [client (qt/client qt/*cluster*)]
    (testing "client" (f client (str prefix "-client")))))

(defn- watched [store]
  (count (:watched (claims/registry (:quorate.raft/runtime store)))))

(defn- held-jobs [id]
  (:held @(q/queue (member) id)))

(defn- timed-out ^CompletableFuture [answer]
  (doto answer (deref 0 nil)))

(defn- drop!
  "Calls `f`, and leaves no reference to its result on the stack."
  [f]
  (f)
  nil)

(defn- collected? [condition]
  (eventually #(or (condition) (do (System/gc) (Thread/sleep 300) (condition)))))

(defn- sweep!
  "Returns once a future that is dropped now has been taken back, and therefore those that were dropped earlier."
  [store]
  (let [id (str (random-uuid))]
    (drop! #(timed-out (q/take! (q/queue store id))))
    (is (collected? #(not-any? (comp #{id} :name) (vals (:watched (claims/registry (:quorate.raft/runtime store)))))))))

;; Regression: such futures held the next jobs, and the lock, until the session ended.
(deftest a-dropped-future-releases-its-job-or-lock-with-a-warning
  (each-store "dropped"
              (fn [store id]
                (logged/with-warnings
                  (fn [warnings]
                    (let [queue   (q/queue store id {:attempts 1})
                          held    (l/acquire!! (member) id)
                          futures (atom (mapv timed-out [(q/take! queue) (q/take! queue) (l/acquire! store id)]))]
                      (run! #(q/put!! queue %) [1 2])
                      (l/release! held)
                      (is (eventually #(every? realized? @futures)))
                      (sweep! store)
                      (is (= [2 true] [(held-jobs id) (l/locked? store id)]) "they are still reachable")
                      (reset! futures nil)
                      (is (collected? #(= [0 false] [(held-jobs id) (l/locked? store id)])))
                      (is (= [[1 1] [2 1]] (repeatedly 2 #((juxt deref :attempt) (q/take!! queue {:timeout-ms 1})))))
                      (doseq [kind ["queue" "lock"]]
                        (is (eventually (fn [] (some #(re-find (re-pattern (str kind " \"" id ".*:timeout-ms")) %)
                                                     @warnings)))))))))))

(deftest dropped-futures-leave-the-line
  (each-store "queued"
              (fn [store id]
                (with-open [^java.io.Closeable _ (l/acquire!! (member) id)]
                  (let [futures (atom [(timed-out (l/acquire! store id forever))
                                       (doto ^CompletableFuture (l/acquire! store id forever) (.getNow nil))])]
                    (is (eventually #(= 2 (count (:waiters (l/info store id))))))
                    (reset! futures nil))
                  (is (collected? #(empty? (:waiters (l/info store id)))))
                  (is (zero? (long (watched store))))))))

(deftest an-idle-jvm-is-asked-to-collect-garbage
  (let [queue (q/queue (member) "idle")
        kept  (atom nil)
        asked (atom 0)]
    (swap! @#'claims/collections assoc :next (System/nanoTime))
    ;; Only the requested collection finds the future unreachable.
    (with-redefs [claims/collect-garbage! (fn [] (swap! asked inc) (reset! kept nil) (System/gc))]
      (drop! #(reset! kept (timed-out (q/take! queue))))
      (q/put!! queue :job)
      (is (eventually #(and (pos? (long @asked)) (= 0 (held-jobs "idle"))))))))

(deftest a-job-that-nobody-waited-for-is-released-but-a-lock-is-kept
  (each-store "unwaited"
              (fn [store id]
                (let [queue   (q/queue store id)
                      futures (atom [(q/take! queue) (l/acquire! store id)])]
                  (q/put!! queue :job)
                  (is (eventually #(every? realized? @futures)))
                  (reset! futures nil)
                  (is (collected? #(= 0 (held-jobs id))))
                  (sweep! store)
                  (is (l/locked? store id))))))

(defn- consumer ^Consumer [f]
  (reify Consumer (accept [_ x] (f x))))

(defn- with-another ^"[Ljava.util.concurrent.CompletableFuture;" [answer other]
  (into-array CompletableFuture [answer other]))

(def ^:private uses
  "Ways to call `f` once a future completes, none of which keeps the future reachable."
  {:then-accept (fn [^CompletableFuture answer f] (.thenAccept answer (consumer f)))
   :any-of      (fn [answer f] (.thenAccept (CompletableFuture/anyOf (with-another answer (CompletableFuture.)))
                                            (consumer f)))
   :all-of      (fn [answer f] (.thenAccept (CompletableFuture/allOf
                                             (with-another answer (CompletableFuture/completedFuture 1)))
                                            (consumer f)))
   :compose     (fn [answer f] (-> (CompletableFuture/completedFuture 1)
                                   (.thenCompose (reify java.util.function.Function (apply [_ _] answer)))
                                   (.thenAccept (consumer f))))})

(deftest a-dropped-future-with-dependents-keeps-its-claim
  (each-store "dependents"
              (fn [store id]
                (let [queue (q/queue store id)
                      held  (mapv #(l/acquire!! (member) [id %]) (keys uses))
                      got   (atom #{})]
                  (doseq [[how use!] uses]
                    (use! (timed-out (q/take! queue)) (fn [_] (swap! got conj [how :job])))
                    (use! (timed-out (l/acquire! store [id how])) (fn [_] (swap! got conj [how :lock]))))
                  (sweep! store)
                  (run! #(q/put!! queue %) (keys uses))
                  (run! l/release! held)
                  (is (eventually #(= (* 2 (count uses)) (count @got))) (str @got))
                  (sweep! store)
                  (is (= (count uses) (held-jobs id)))
                  (is (every? #(l/locked? store [id %]) (keys uses)))))))

(deftest a-value-that-was-read-is-never-taken-back
  (each-store "read"
              (fn [store id]
                (let [kept    (atom nil)
                      reads   {:deref   deref
                               :polled  #(loop [] (or (deref % 1 nil) (recur)))
                               :join    #(.join ^CompletableFuture %)
                               :get-now #(.getNow ^CompletableFuture % nil)
                               :stage   #(.thenAccept ^CompletableFuture % (consumer identity))
                               :any-of  #(reset! kept (.join (CompletableFuture/anyOf (with-another % %))))}
                      held    (mapv #(l/acquire!! (member) [id %]) (keys reads))
                      futures (atom (mapv #(timed-out (l/acquire! store [id %])) (keys reads)))]
                  (run! l/release! held)
                  (is (eventually #(every? realized? @futures)))
                  (dorun (map (fn [read answer] (read answer)) (vals reads) @futures))
                  (reset! futures nil)
                  (sweep! store)
                  (is (= (keys reads) (filter #(l/locked? store [id %]) (keys reads))))
                  (is (true? @(l/release! @kept)))
                  (reset! kept nil)
                  (is (collected? #(zero? (long (watched store)))))))))

(deftest a-value-that-races-with-a-timeout-is-either-returned-or-watched
  (let [rt       (:quorate.raft/runtime (member))
        released (atom 0)
        unread   (count (filter (fn [_]
                                  (let [source (Answer.)
                                        claim  (.claim (claims/handover rt source {:kind :lock, :name :race}
                                                                        (fn [_] (swap! released inc))))
                                        giving (future (Thread/sleep 1) (.complete source {}))
                                        value  (deref claim 1 nil)]
                                    @giving
                                    (nil? value)))
                                (range 500)))]
    (is (collected? #(zero? (long (watched (member))))))
    (is (eventually #(= unread @released)))))

(deftest a-timer-that-completes-the-future-ends-the-wait
  (each-store "timer"
              (fn [store id]
                (let [queue (q/queue store id)]
                  (is (= :none @(.completeOnTimeout ^CompletableFuture (q/take! queue) :none 1 TimeUnit/MILLISECONDS)))
                  (is (thrown? Exception @(.orTimeout ^CompletableFuture (q/take! queue) 1 TimeUnit/MILLISECONDS)))
                  (q/put!! queue :job)
                  (is (= 1 (:attempt (q/take!! queue {:timeout-ms patience-ms}))))))))

(deftest only-a-waiting-consumer-overtakes-and-only-those-that-timed-out-once
  (each-store "overtake"
              (fn [store id]
                (let [queue   (q/queue store id)
                      polling (timed-out (timed-out (q/take! queue)))
                      stale   (timed-out (q/take! queue))
                      later   (q/take! queue)
                      waiting (doto ^CompletableFuture (q/take! queue) (.thenAccept (consumer identity)))]
                  (doseq [[n taker] (map-indexed vector [polling waiting stale later])]
                    (q/put!! queue n)
                    (is (eventually 20 #(realized? taker)))
                    (is (= n (some-> (deref taker 0 nil) (doto q/done!!) deref))))))))

(deftest a-program-that-retries-with-new-futures-gets-the-lock
  ;; A new client, since the long grace below would also apply to the collections of earlier tests.
  (with-open [client (qt/client qt/*cluster*)]
    (let [held  (l/acquire!! (member) "retry")
          stop? (atom false)]
      (swap! @#'claims/collections assoc :next (System/nanoTime))
      ;; The pause outlasts the timeout, and the futures from before it are the only ones that it finds.
      (with-redefs [claims/collect-garbage! (fn [] (System/gc) (Thread/sleep 200))
                    claims/grace-ns         (* 1000000 (long patience-ms))]
        (let [retrying (future (loop []
                                 (or (deref (l/acquire! client "retry" forever) 100 nil) (when-not @stop? (recur)))))]
          (is (eventually #(< 2 (count (:waiters (l/info (member) "retry"))))))
          (l/release! held)
          (let [grant (deref retrying 60000 nil)]
            (reset! stop? true)
            (is (true? (some-> grant l/release! deref)))))))))

(deftest many-abandoned-waits-neither-fill-the-queue-nor-stay-in-memory
  (let [queue  (q/queue (member) "many")
        oldest (WeakReference. (timed-out (q/take! queue)))]
    (dotimes [_ (Long/getLong "quorate.test.abandoned-waits" 5000)]
      (timed-out (q/take! queue)))
    (is (collected? #(zero? (long (watched (member))))))
    (is (nil? (.get oldest)))
    (is (eventually #(not-any? (comp #{"many"} :name :queue) (vals @(:queues (:quorate.raft/runtime (member)))))))))

(deftest closing-the-store-fails-a-watched-future
  (let [client (qt/client qt/*cluster*)
        taking (timed-out (q/take! (q/queue client "closing")))]
    (.close client)
    (is (= :raft/shutdown (try @taking (catch clojure.lang.ExceptionInfo e (:error (ex-data e))))))
    (is (zero? (long (watched client))))))
