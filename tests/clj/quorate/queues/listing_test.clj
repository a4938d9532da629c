(ns quorate.queues.listing-test
  "What listings and statistics say about jobs."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.queues.managing.overview :as overview]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited fresh listed next-job store]]
            [quorate.spi.inspection :as inspection])
  (:import (java.time Instant)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(def ^:private hour 3600000)

(defn- pages [queue opts]
  (mapv #(mapv :value (:jobs %)) (iteration #(q/jobs queue (assoc opts :after %)) :kf :next)))

(defn- since? [^Instant start ^Instant t]
  (<= (- (.toEpochMilli start) 1000) (.toEpochMilli t) (+ (System/currentTimeMillis) 1000)))

(deftest pages-of-any-size-cover-blocked-jobs-and-keys
  (let [queue (fresh)]
    (doseq [[x k] [[:a1 "a"] [:b1 "a\u0000"] [:a2 "a"] [:b2 "a\u0000"] [:a3 "a"] [:plain nil] [:a4 "a"]]]
      (q/put!! queue x (cond-> {:key k} (= :a3 x) (assoc :id "three"))))
    (next-job queue)
    (doseq [limit           (range 1 9)
            [opts expected] {{}                          [:a1 :b1 :plain :a2 :b2 :a3 :a4]
                             {:state :blocked}           [:a2 :b2 :a3 :a4]
                             {:key "a"}                  [:a1 :a2 :a3 :a4]
                             {:key "a", :state :blocked} [:a2 :a3 :a4]
                             {:key "a", :state :held}    [:a1]
                             {:key "a\u0000"}            [:b1 :b2]}]
      (is (= (partition-all limit expected) (pages queue (assoc opts :limit limit))) [opts limit]))
    (is (= [[[]] [[]]] [(pages queue {:key "none"}) (pages queue {:key "a", :state :ready})]))))

(deftest large-jobs-shorten-the-pages-of-a-key
  (let [queue (fresh)]
    (dotimes [_ 4] (q/put!! queue (byte-array 1500000) {:key :k}))
    (is (= [3 1] (map count (pages queue {:key :k}))))))

(deftest a-job-keeps-its-id-when-it-is-unblocked
  (let [queue (fresh)
        ids   (mapv #(q/put!! queue %1 {:key [:user 7], :id %2}) [:a :b] [:a :b])
        ids   (into ids (map #(q/put!! queue % {:key [:user 7]})) [:c :d])]
    (doseq [[id value] (map vector ids [:a :b :c :d])]
      (is (= {:id id, :value value, :state :ready, :key [:user 7]} (dissoc (q/job queue id) :cursor :attempts)))
      (is (= id (first (listed queue :id))))
      (q/done!! (next-job queue))
      (is (nil? (q/job queue id))))))

(deftest a-job-shows-its-holder-and-its-last-failure
  (let [queue (fresh {:attempts 2})
        start (Instant/now)
        id    (q/put!! queue :job {:key :k})
        job   (next-job queue)]
    (is (= "a" (:holder (q/job queue id))))
    (is (since? start (:held-since (q/job queue id))))
    (q/release!! job)
    (is (= #{:id :state :attempts :cursor :value :key} (set (keys (q/job queue id)))))
    (q/configure!! queue {:retry-ms hour})
    (with-open [_ (q/work! queue (fn [_] (throw (IllegalStateException. "no route"))))]
      (is (= "java.lang.IllegalStateException: no route" (eventually #(:error (q/job queue id))))))
    (is (since? start (:failed-at (q/job queue id))))
    (q/reschedule!! queue id {:delay-ms 0})
    (q/dead!! (next-job queue) "why")
    (let [[letter] (listed (q/dead-letters queue) identity)]
      (is (= [:k id] [(:former-key letter) (:id (:value letter))]))
      (is (since? start (:failed-at letter))))))

(deftest malformed-details-do-not-break-a-listing
  (let [{inside :inside, :as queue} (fresh)
        id     (q/put!! queue :job {:key :k})
        field  (fn [& bytes] (into [(count bytes) 0 0 0] bytes))
        write! #(awaited (entries/submit! (:rt inside) :test [] [[:put %1 (byte-array %2)]] support/wait-ms))]
    (doseq [bytes [[1 49] [2] [2 -1 -1 -1 -1] [2 -1 -1 -1 127]
                   (concat [2] (field 99 99) (field 99) (repeat 16 -1) (field 99) (field 0x20) [1])]]
      (write! (layout/details-key inside [id 0]) bytes)
      (is (= [[:job] :job] [(listed queue) (:value (q/job queue id))]) bytes))
    (doseq [bytes [[2 1] (concat [2] (repeat 8 -1) [99])]]
      (write! (layout/head-key inside (entries/element-bytes :k)) bytes)
      (is (= [[]] (pages queue {:key :k}))))))

(deftest the-reads-of-a-page-are-in-flight-together
  (let [queue (fresh)
        _     (run! awaited (mapv #(q/put! queue % {:key :k}) (range 1001)))
        read! layout/read!
        gate  (CompletableFuture.)
        begun (atom 0)]
    (testing "no read is answered until all have begun"
      (with-redefs [layout/read! (fn [& args]
                                   (when (= 1000 (swap! begun inc)) (.complete gate nil))
                                   (.thenCombine ^CompletableFuture (apply read! args) gate
                                                 (reify java.util.function.BiFunction (apply [_ entry _] entry))))]
        (is (= (repeat 1000 :k) (map :key (:jobs (awaited (future (q/jobs queue {:limit 1000})))))))))
    (is (= [(range 1000) [1000]] (pages queue {:key :k, :limit 5000})))))

(deftest statistics-count-each-job-once
  (let [queue   (fresh {:concurrency 5})
        summary #(inspection/summary (store) :queues (:name queue))
        counts  {:count 7, :ready 1, :delayed 1, :held 1, :blocked 3, :successors 1, :dead 1, :completed 1, :failed 2
                 :concurrency 5, :paused? true}]
    (doseq [finish! [q/done!! #(q/dead!! % "why") #(q/retry!! % {:delay-ms hour})]]
      (finish! (next-job (doto queue (q/put!! :job)))))
    (dotimes [n 4] (q/put!! queue n {:id n, :key :k}))
    (next-job queue)
    (q/put!! queue :next {:id 0, :successor? true})
    (q/put!! queue :ready)
    (q/pause!! queue)
    (is (= counts (dissoc (q/stats queue) :bytes :oldest-age-ms) (select-keys (summary) (keys counts))))
    (is (= #{:count :bytes :oldest :held :dead} (set (keys @queue))))
    (with-redefs [overview/count-max 2]
      (is (= [1 2 true] ((juxt :ready :blocked :capped?) (summary))))))
  (is (= {:count 0, :bytes 0, :ready 0, :delayed 0, :held 0, :blocked 0, :successors 0, :dead 0, :completed 0
          :failed 0, :oldest-age-ms nil, :paused? false}
         (q/stats (fresh)))))

(deftest a-retry-can-say-why
  (let [queue (fresh)
        id    (q/put!! queue :x)]
    (q/retry!! (next-job queue) {:reason (IllegalStateException. "Mailbox full")})
    (is (= "java.lang.IllegalStateException: Mailbox full" (:error (q/job queue id))))))

(deftest only-a-dead-letter-speaks-of-the-last-attempt
  (let [queue (fresh)
        id    (q/put!! queue :x)
        error #(:error (q/job queue id))]
    (q/configure!! queue {:attempts 3, :retry-ms 1})
    (q/retry!! (next-job queue) {:delay-ms 0})
    (is (= "A retry was requested." (error)))
    (.close ^java.io.Closeable (next-job queue))
    (let [job (next-job queue)]
      (is (= "The job was closed unfinished." (error)))
      (q/retry!! job))
    (is (= "A retry was requested after the last attempt." (:reason @(next-job (q/dead-letters queue)))))))
