(ns quorate.late-failures-test
  "Work does not count as done before it is. Every way to run a job or read a log meets every way for a handler to fail
  late, and every public write is one that a worker waits for and a lost lock stops."
  (:require [clojure.core.async :as async]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.async :as qa]
            [quorate.clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.impl.queues.consuming.reasons :as reasons]
            [quorate.impl.threads.report :as report]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited fresh listed]])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.lang.reflect Method)
           (java.util.concurrent CompletableFuture TimeUnit)
           (java.util.concurrent.locks Lock)
           (quorate.java Action AsyncAction JobQueue LogReader QueueGroup WorkerPool)))

(set! *warn-on-reflection* true)

(def ^:private shared "The store, for threads without the fixture's bindings." (atom nil))

(defn- store [] @shared)

(use-fixtures :once
  support/fixture
  (fn [tests]
    (reset! shared (support/store))
    (kv/put!! (store) :text "no number")
    (tests)))

(defn- fail! [& _]
  (throw (ex-info "The work has failed." {:error :test/failed})))

(defn- failing-write! ^CompletableFuture []
  (kv/add! (store) :text 1))

(defn- unique [] (str (random-uuid)))

;; ------------------------------------------------------------------------------------------------ ways to fail

(def ^:private returned
  "Work that a handler returns."
  {:future          #(future (fail!))
   :stage           #(.minimalCompletionStage (CompletableFuture/runAsync fail!))
   :channel         #(async/thread (ex-info "The work has failed." {}))
   :lazy-sequence   #(for [n [1]] (fail! n))
   :eduction        #(eduction (map fail!) [1])
   :delay           #(delay (fail!))
   :futures         #(for [_ [1 2]] (future (fail!)))
   :eager-futures   #(mapv (fn [_] (future (fail!))) [1 2])
   :write-in-future #(future (failing-write!))})

(def ^:private begun
  "Work that a handler begins, and does not return."
  {:write          #(do (failing-write!) nil)
   :earlier-write  #(do (failing-write!) (kv/put!! (store) :other 1) nil)
   :stage-of-write #(do (.thenRun (failing-write!) (fn [])) nil)
   :with-timeout   #(do (.orTimeout (failing-write!) 1 TimeUnit/MINUTES) nil)
   :with-default   #(do (.completeOnTimeout (failing-write!) nil 1 TimeUnit/MINUTES) nil)
   :combined       #(let [^CompletableFuture other (kv/put! (store) :other 1)]
                      (.thenCombine other ^CompletableFuture (failing-write!)
                                    (reify java.util.function.BiFunction (apply [_ one two] [one two])))
                      (.exceptionally other (fn [_]))
                      nil)
   :commit         #(d/dosync [(store) {:while (doto (l/acquire!! (store) (unique)) (-> l/release! deref))}]
                      (q/put! (q/queue (store) :unused) 1))})

;; -------------------------------------------------------------------------------------------------------- jobs

(defn- fate
  "What becomes of a job with one attempt; the reason, if the test has not caused its failure. `(start queue)` returns
  what consumes it."
  [start]
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :job))]
    (with-open [^Closeable _ (start queue)]
      (eventually #(= 0 (:count @queue)))
      (if-let [reason (first (listed (q/dead-letters queue) (comp :reason :value)))]
        (if (re-find #"work has failed|64-bit|lost before|closed unfinished|visibility timeout" reason) :failed reason)
        :acknowledged))))

(defn- working [f]
  (fate #(q/work! % f)))

(deftest a-job-fails-with-its-work
  (doseq [[how work] (merge returned begun)]
    (testing how
      (is (= :failed (working (fn [_] (work)))))
      (is (= :failed (fate #(q/work! [(fresh) %] (fn [_] (work)))))))))

(deftest a-handler-cannot-acknowledge-ahead-of-its-writes
  (doseq [[how work] begun
          acknowledge! [q/done! #(d/dosync (store) (q/done! %))]]
    (is (= :failed (working (fn [job] (work) (acknowledge! job) nil))) how)))

(deftest a-job-that-is-taken-is-acknowledged-only-by-its-consumer
  (doseq [take! [support/next-job #(let [jobs (qa/jobs %)] (try (async/<!! jobs) (finally (async/close! jobs))))]]
    (is (= :failed (fate #(doto ^Closeable (take! %) .close))))))

(deftest a-job-that-is-taken-is-not-acknowledged-ahead-of-its-writes
  (doseq [[how work]   (dissoc begun :commit)
          take!        [support/next-job (comp deref q/take!) #(q/take!! [(fresh) %])]
          acknowledge! [q/done!! #(d/dosync (store) (q/done! %))]]
    (is (= :failed (fate #(with-open [^Closeable job (take! %)]
                            (work)
                            (is (= :data/no-number (error-of (acknowledge! job))) how)
                            job)))
        how)))

(deftest a-write-fails-no-other-job-that-its-thread-has-taken
  (let [queue (fresh)
        take! #(support/next-job (doto queue (q/put!! :job)))]
    (testing "that was taken later, or is finished by another thread"
      (failing-write!)
      (is (q/done!! (take!)))
      (let [job (take!)]
        (failing-write!)
        (is @(future (q/done!! job)))))
    (testing "that is held beside others"
      (let [[earliest & others] [(take!) (do (failing-write!) (take!)) (take!)]]
        (failing-write!)
        (is (= [true true :data/no-number] (conj (mapv q/done!! others) (error-of (q/done!! earliest)))))
        (q/dead!! earliest "failed")))
    (testing "and the next job is covered again"
      (with-open [^Closeable job (take!)]
        (failing-write!)
        (is (= :data/no-number (error-of (q/done!! job))))))))

;; Regression: an exception in `with-open` used up 25 attempts in half a second.
(deftest a-job-that-is-closed-unfinished-waits-for-the-backoff
  (let [queue (doto (fresh {:retry-ms 3600000}) (q/put!! :job))]
    (.close (support/next-job queue))
    (is (eventually #(= 0 (:held @queue))))
    (is (= [[:delayed 1]] (listed queue (juxt :state :attempts))))))

(deftest a-handler-s-outcome-decides-even-if-it-closes-its-job
  (is (= :acknowledged (working #(with-open [^Closeable _ %] nil))))
  (is (= :failed (working #(with-open [^Closeable _ %] (fail!))))))

(deftest a-write-that-is-given-up-for-a-default-fails-its-job
  (let [full (doto (fresh {:limit {:count 1}}) (q/put!! 1))]
    (is (re-find #"its outcome is unknown"
                 (str (working (fn [_] (.completeOnTimeout ^CompletableFuture (q/put! full 2)
                                                           nil 1 TimeUnit/MILLISECONDS))))))))

(deftest a-handler-that-acknowledges-first-can-put-into-its-own-full-queue
  (doseq [follow! [(fn [job put!] (d/dosync (store) (q/done! job) (put!)))
                   (fn [job put!] (q/done! job) (put!))]
          :let [queue (doto (fresh {:limit {:count 1}}) (q/put!! 3))]]
    (with-open [_ (q/work! queue (fn [job] (when (pos? (long @job)) (follow! job #(q/put! queue (dec (long @job)))))))]
      (is (eventually #(= {:completed 4, :failed 0} (select-keys (q/stats queue) [:completed :failed])))))))

(deftest work-that-succeeds-or-whose-failure-is-handled-completes-its-job
  (let [ran (atom [])]
    (doseq [work [#(future (swap! ran conj :future))
                  #(async/thread (swap! ran conj :channel))
                  #(for [x [:sequence]] (swap! ran conj x))
                  #(error-of @(failing-write!))
                  #(error-of @(.thenRun (failing-write!) (fn [])))
                  #(do (.exceptionally (failing-write!) (fn [_])) nil)
                  #(async/<!! (qa/result (failing-write!)))]]
      (is (= :acknowledged (working (fn [_] (work))))))
    (is (= [:future :channel :sequence] @ran))))

(deftest a-future-that-outlasts-its-job-is-cancelled
  (let [endless (CompletableFuture.)]
    (is (= :failed (fate #(q/work! % (constantly endless) {:within-ms 50}))))
    (is (eventually #(.isCancelled endless)))))

;; Regression: the worker's thread ended, and its job stayed held.
(deftest a-worker-settles-its-job-even-if-the-failure-cannot-be-described
  (doseq [broken [#'report/report! #'reasons/summary #'reasons/encode-with-trace]
          :let [queue (fresh {:attempts 1})]]
    (with-redefs-fn {broken (fn [& _] (throw (StackOverflowError.)))}
      (fn []
        (with-open [_ (q/work! queue #(when (= :bad @%) (fail!)))]
          (run! #(q/put!! queue %) [:bad :good])
          (is (eventually #(= {:completed 1, :dead 1, :held 0} (select-keys (q/stats queue) [:completed :dead :held])))
              broken))))))

;; Regression: three jobs without an order number were one job.
(deftest an-absent-id-or-key-is-no-identity
  (let [queue (fresh)]
    (is (apply distinct? (mapv #(q/put!! queue % {:id nil, :key nil}) [1 2 3])))
    (doseq [opts [{:id ""} {:key ""} {:id nil, :replace? true} {:id nil, :successor? true}]]
      (is (= :raft/invalid (error-of (q/put! queue 4 opts)) (error-of (q/offer! queue 4 opts))) opts))
    (is (= [[1 :ready] [2 :ready] [3 :ready]] (listed queue (juxt :value :state))))))

;; -------------------------------------------------------------------------------------------------------- logs

(def ^:private traversals
  "Each calls `f` with the entries of `r`, until it throws."
  {:run!      (fn [r f] (run! f r))
   :reduce    (fn [r f] (reduce #(f %2) nil r))
   :transduce (fn [r f] (into [] (map f) r))
   :doseq     (fn [r f] (doseq [x r] (f x)))
   :for-each  (fn [^Iterable r f] (.forEach r f))
   :iterator  (fn [^Iterable r f] (let [entries (.iterator r)] (while (.hasNext entries) (f (.next entries)))))
   :seen!     (fn [r f] (doseq [x r] (f x) (q/seen! r)))
   :dosync    (fn [r f] (doseq [x r] (f x) (d/dosync (store) (q/seen! r))))})

(defn- resumes-at
  "The entries at which the same reader and then a new one resume, after `work` was done for the entry 2."
  [traverse opts work]
  (let [log (q/log (store) (unique))]
    ;; More than a reader can skip, so that `first` never blocks.
    (d/dosync (store) (run! #(q/append! log %) (range 1 10)))
    [(with-open [r (q/reader log :r opts)]
       (is (thrown? ExceptionInfo (traverse r #(case (long %) 1 nil, 2 (work), 3 (fail!)))))
       (first r))
     (with-open [r (q/reader log :r opts)]
       (first r))]))

(deftest an-entry-is-redelivered-if-its-work-fails
  (doseq [[way traverse] traversals
          opts           (cond-> [nil] (#{:seen! :dosync} way) (conj {:auto-commit? false}))
          [how work]     (cond-> (assoc begun :throw fail!) (= :run! way) (merge returned))]
    (is (= [2 2] (resumes-at traverse opts work)) [way opts how])))

(deftest a-reader-that-is-not-strict-consumes-no-entry-whose-write-failed
  (let [log (doto (q/log (store) (unique)) (q/append!! 1) (q/append!! 2) (q/append!! 3) (q/append!! 4))]
    (with-open [r (q/reader log :r {:strict? false})]
      (first r)
      (failing-write!)
      (is (= [:data/no-number 1 2] [(error-of (first r)) (first r) (first r)])))))

(deftest an-entry-whose-write-failed-can-be-skipped
  (let [log (doto (q/log (store) (unique)) (q/append!! 1) (q/append!! 2))]
    (with-open [r (q/reader log :r {:auto-commit? false})]
      (let [entries (.iterator ^Iterable r)]
        (.next entries)
        (failing-write!)
        (is (= :data/no-number (error-of (q/seen! r)) (error-of (q/seen! r)) (error-of (.hasNext entries))))
        (is (= [true 2 true] [(q/skip!! r) (.next entries) (q/seen!! r)]))))))

(deftest a-channel-commits-nothing-by-itself
  (let [log (doto (q/log (store) (unique)) (q/append!! 1) (q/append!! 2))]
    (dotimes [_ 2]
      (let [entries (qa/entries log :r)]
        (is (= [1 2] (mapv (fn [_] (:value (async/<!! entries))) [1 2])))
        (async/close! entries)))))

;; ------------------------------------------------------------------------------------------------------ writes

(defn- bytes-of [^String text] (.getBytes text))

(defn- things []
  (let [queue (doto (fresh) (q/put!! 1) (q/put!! 2 {:id "id"}) (q/schedule!! "tick" 1 {:cron "@yearly"}))]
    {:k (unique), :queue queue, :job (q/take!! queue), :log (q/log (store) (unique))
     :ref (d/atom (store) (unique) 0)}))

(def ^:private fenced-writes
  {'kv/put!         #(kv/put! (store) (:k %) 1)
   'kv/delete!      #(kv/delete! (store) (:k %))
   'kv/add!         #(kv/add! (store) (:k %) 1)
   'kv/cas!         #(kv/cas! (store) (:k %) kv/absent 1)
   'kv/update!      #(kv/update! (store) (:k %) (constantly 1))
   'kv/txn!         #(kv/txn! (store) {:then [[:put (:k %) 1]]})
   'kv/delete-range! #(kv/delete-range! (store) (:k %))
   'kv/raw-put!     #(kv/raw-put! (store) (bytes-of (:k %)) (bytes-of "1"))
   'kv/raw-delete!  #(kv/raw-delete! (store) (bytes-of (:k %)))
   'kv/raw-txn!     #(kv/raw-txn! (store) {:then [[:delete (bytes-of (:k %))]]})
   'd/send          #(d/send (:ref %) inc)
   'd/add!          #(d/add! (:ref %) 1)
   'd/delete!       #(d/delete! (:ref %))
   'q/put!          #(q/put! (:queue %) 1)
   'q/offer!        #(q/offer! (:queue %) 1)
   'q/done!         #(q/done! (:job %))
   'q/retry!        #(q/retry! (:job %))
   'q/dead!         #(q/dead! (:job %) "reason")
   'q/release!      #(q/release! (:job %))
   'q/cancel!       #(q/cancel! (:queue %) "id")
   'q/reschedule!   #(q/reschedule! (:queue %) "id" {:delay-ms 1})
   'q/purge!        #(q/purge! (:queue %))
   'q/schedule!     #(q/schedule! (:queue %) "tock" 1 {:cron "@yearly"})
   'q/run-schedule! #(q/run-schedule! (:queue %) "tick")
   'q/unschedule!   #(q/unschedule! (:queue %) "tick")
   'q/append!       #(q/append! (:log %) 1)})

(def ^:private administration
  {'q/pause!      #(q/pause! (:queue %))
   'q/resume!     #(q/resume! (doto (:queue %) q/pause!!))
   'q/configure!  #(q/configure! (:queue %) {:attempts 2})
   'q/delete!     #(q/delete! (:queue %))
   'q/retry-dead! #(do (q/dead!! (:job %) "reason") (q/retry-dead! (:queue %)))
   'q/purge-dead! #(do (q/dead!! (:job %) "reason") (q/purge-dead! (:queue %)))
   'q/forget!     #(q/forget! (:log %) :r)})

(def ^:private no-work
  "These write no data. If a reader's commit fails, its entries are only delivered again."
  '#{q/take! q/work! q/seen! q/skip! kv/watch! kv/unwatch! kv/end-scan! kv/compact! kv/split! kv/raw-split!
     kv/cancel-split! kv/move!})

(deftest every-public-write-has-a-row
  (is (empty? (for [[alias lib] '{kv quorate.kv, d quorate.data, q quorate.queues}
                    function    (keys (ns-publics lib))
                    :let  [row (symbol (str alias) (str function))]
                    :when (re-find #"[^!]!$" (str function))
                    :when (not (or (fenced-writes row) (administration row) (no-work row)))]
                row))))

(deftest every-java-method-that-takes-a-handler-has-a-row
  (is (= #{"work" "workAsync" "add" "addAsync" "forEach"}
         (set (for [^Class type    [JobQueue QueueGroup WorkerPool LogReader]
                    ^Method method (.getMethods type)
                    :when (some #{Action AsyncAction java.util.function.Consumer} (.getParameterTypes method))
                    :let  [method-name (.getName method)]]
                (do (is (str/includes? (slurp (io/file "tests/java/quorate/java/LateFailuresTest.java"))
                                       (str "." method-name "(")))
                    method-name))))))

(defn- outcome-of [write things]
  (error-of @(write things)))

(defn- evict! [grant]
  (deref (future (kv/delete!! (store) (:entry grant))))
  (is (eventually #(not (l/held? grant)))))

;; Regression: a thread that had lost its lock overwrote the next holder's data, and unlocked normally.
(deftest a-lost-lock-stops-every-write-of-its-thread
  (let [all (merge fenced-writes
                   {:else    #(kv/txn! (store) {:if [[:exists (:k %)]], :else [[:put (:k %) 1]]})
                    :swap!   #(delay (swap! (:ref %) inc))
                    :reset!  #(delay (reset! (:ref %) 1))
                    :dosync  #(delay (d/dosync (store) (swap! (:ref %) inc)))
                    :joined  #(delay (d/dosync (store) (q/put! (:queue %) 1)))
                    :granted #(kv/put! (store) (:k %) 1 {:while (:grant %)})})]
    (doseq [[row write] all
            :let [things (assoc (things) :grant (l/acquire!! (store) (unique)))
                  kept   (doto (l/lock (store) (unique)) .lock)
                  lost   (doto (l/lock (store) (unique)) .lock)]]
      (evict! (l/current-grant lost))
      (is (= :locks/lost (outcome-of write things) (error-of (.unlock lost))) row)
      (is (= [nil 0] [(kv/get!! (store) (:k things)) @(:ref things)]) row)
      (is (nil? (outcome-of write things)) row)
      (.unlock kept))))

(deftest unlock-waits-for-every-write-and-throws-a-failure-that-nobody-asked-for
  (doseq [[row write] (merge fenced-writes administration)
          :let [things (things)
                lock   (doto (l/lock (store) (unique)) .lock)
                answer (write things)]]
    (.unlock lock)
    (is (and (future-done? answer) (nil? (error-of @answer))) row))
  (let [^Lock lock (l/lock (store) (unique))]
    (.lock lock)
    (failing-write!)
    (is (= :data/no-number (error-of (.unlock lock))))
    (is (= [0 true] [(l/hold-count lock) (.tryLock lock)]))
    (is (= :data/no-number (error-of @(failing-write!))))
    (is (nil? (.unlock lock)))))

(deftest an-update-under-a-lock-can-open-a-structure-and-otherwise-names-the-lock
  (let [total (d/atom (store) (unique) 1)
        rate  (unique)
        lock  (doto (l/lock (store) "billing") .lock)]
    (try
      (is (= [3 5] (repeatedly 2 (fn [] (swap! total #(+ (long %) (long @(d/atom (store) rate 2))))))))
      (is (thrown-with-msg? IllegalStateException #"holds the lock \"billing\""
                            (swap! total (fn [_] (kv/put!! (store) rate 1)))))
      (is (thrown-with-msg? IllegalStateException #"d/dosync" (d/dosync (store) (d/atom (store) rate 2))))
      (finally
        (.unlock lock)))))

;; Regression: the updates ran after the transaction, one at a time.
(deftest a-lazy-sequence-that-a-transaction-returns-is-part-of-it
  (doseq [wrap [identity vector #(hash-map :balances %) #(for [xs [%]] xs)]
          :let [[from to] (repeatedly 2 #(d/atom (store) (unique) 10))
                transfer  (fn [credit] (pr-str (d/dosync (store)
                                                 (wrap (for [[account f] (list [from dec] [to credit])]
                                                         (swap! account f))))))]]
    (is (= [:test/failed 10 10] [(error-of (transfer fail!)) @from @to]))
    (is (= [(pr-str (wrap '(9 11))) 9 11] [(transfer inc) @from @to]))))

(deftest a-leader-s-writes-are-fenced-and-awaited
  (let [role    (unique)
        outcome (promise)
        lead    (fn [grant]
                  (when-not (realized? outcome)
                    (failing-write!)
                    (error-of (kv/add!! (store) :text 1))
                    (future (kv/delete!! (store) (:entry grant)))
                    (try (Thread/sleep (long support/wait-ms))
                         (catch InterruptedException _
                           (deliver outcome (error-of (kv/put!! (store) role 1)))))))]
    (with-open [_ (l/lead! (store) role lead)]
      (is (= :locks/lost (awaited outcome)))
      (is (eventually (fn [] (some #(= [:lead :data/no-number] [(:where %) (:error (ex-data (:error %)))])
                                   @support/reports)))))))
