(ns quorate.released.queues-test
  "Queues and logs stored by release 0.3.0 work with the functions added since. See `quorate.released.queues-store`."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.released.fixtures :as fixtures]))

(set! *warn-on-reflection* true)

(def ^:private names #{:before-snapshot :after-snapshot})

(defn- finish-job! [queue]
  (let [job (q/take!! queue {:timeout-ms 60000})]
    (q/done!! job)
    [@job (:attempt job)]))

(defn- read-entries [log reader-name n]
  (with-open [reader (q/reader log reader-name)]
    (let [entries (deref (future (into [] (take n) reader)) 60000 :timeout)]
      @(q/seen! reader)
      entries)))

(defn- check-jobs [queue generated-id]
  (is (clusters/eventually #(= :ready (:state (q/job queue :held)))) "the crashed process's job is requeued")
  (is (= {:held :ready, :ready :ready, generated-id :ready, :delayed-1 :delayed, :delayed-2 :delayed}
         (into {} (map (juxt :id :state)) (:jobs (q/jobs queue {})))))
  (is (= :duplicate (:status @(q/offer! queue "again" {:id :ready}))))
  (is (= :replaced (:status @(q/offer! queue "replaced" {:id :ready, :replace? true}))))
  (is (= [true true false] (mapv #(deref (q/cancel! queue %)) [generated-id :delayed-1 :delayed-1])))
  (is (= :added (:status @(q/offer! queue "reused" {:id :delayed-1}))))
  (is (true? @(q/reschedule! queue :delayed-2 {:delay-ms 1})))
  (is (= {"held" 2, "replaced" 1, "reused" 1, "delayed-2" 1} (into {} (repeatedly 4 #(finish-job! queue))))))

(defn- check-dead-letters [queue]
  (let [letters (:jobs (q/jobs (q/dead-letters queue) {}))]
    (is (= (for [id [:dead-1 :dead-2]] {:job (name id), :id id, :reason "no address", :attempts 1})
           (map #(dissoc (:value %) :queue) letters)))
    (is (= 1 (q/retry-dead!! queue (:id (first letters)))))
    (is (= ["dead-1" 1] (finish-job! queue)))
    (is (= 1 (q/purge-dead!! queue)))
    (is (= {:count 0, :dead 0} (select-keys @queue [:count :dead])))))

(defn- await-retention!
  "Returns once the engine has trimmed a new log, and so has had the chance to trim the others."
  [store]
  (let [log (q/log store :control)]
    (q/append!! log 1)
    (read-entries log :billing 1)
    (is (clusters/eventually #(zero? (:count @log))))
    (q/delete!! log)))

(defn- check-logs [store]
  (let [logs (mapv #(q/log store %) names)]
    (doseq [log logs]
      (q/append!! log 20)
      (is (= (range 15 21) (read-entries log :billing 6))))
    (await-retention! store)
    (doseq [log logs]
      (is (= (range 21) (read-entries log :replay 21)) "nothing is trimmed until the options are known")
      (q/configure!! log {:keep {:count 3}}))
    (doseq [log logs]
      (is (clusters/eventually #(= 3 (:count @log))))
      (is (true? (q/delete!! log))))))

(defn- check-stored [storage]
  (clusters/with-directory
   (fn [directory]
     (fixtures/unpack (io/file "tests/released/117fcc5") "queues.zip" directory)
     (with-open [store (kv/open (fixtures/config directory "queues" {:storage storage}))]
       (is (= names (set (q/queues store)) (set (q/logs store))))
       (doseq [k names
               :let [queue (q/queue store k)]]
         (testing k
           (check-jobs queue (:value (kv/get!! store [:generated-id k])))
           (check-dead-letters queue)
           (is (true? (q/delete!! queue)))
           (kv/delete!! store [:generated-id k])))
       (check-logs store)
       (let [remaining #(into [] (map :key) (kv/entries store nil))]
         (is (clusters/eventually #(empty? (remaining))) (pr-str (remaining))))
       (is (empty? (kv/declared!! store)))))))

(deftest stored-queues-and-logs-can-be-listed-edited-and-deleted
  ;; Side by side, since each waits for the crashed process's session to expire.
  (run! deref (mapv #(future (testing % (check-stored %))) [:sled :fjall])))
