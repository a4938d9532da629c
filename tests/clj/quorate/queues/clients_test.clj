(ns quorate.queues.clients-test
  "Shared data, readers and workers on a client that fails over, is cut off or lacks a right."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.futures :as futures]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.tokens :as tokens]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited errors-of]]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private config (assoc support/config :session-ms 300000))

(deftest a-load-survives-a-failover-between-two-pages
  (with-open [cluster (clusters/start 3 config)]
    (let [client   (qt/client cluster)
          entries  (zipmap (range 4200) (range))
          page!    @#'subscription/page!
          failover (delay (let [gateway (eventually #(:gateway (raft/status client)))]
                            (qt/kill! cluster gateway)
                            (kv/txn!! (qt/node cluster (first (remove #{gateway} (qt/servers cluster))))
                                      {:then [[:delete [:m 0]] [:put [:m 1] :new] [:delete [:m 4199]]]})))]
      (kv/txn!! client {:then (for [[k v] entries] [:put [:m k] v])})
      (with-redefs [subscription/page! (fn [cache view after ms]
                                         (when after @failover)
                                         (page! cache view after ms))]
        (is (true? (= (-> entries (dissoc 0 4199) (assoc 1 :new)) @(d/map client :m))))))))

(deftest a-reader-waits-out-an-outage
  (with-open [cluster (qt/cluster 1 config)]
    (let [client   (qt/client cluster)
          reader   (q/reader (doto (q/log client :events) (q/append!! :before)) :r)
          failures (atom 0)
          ask!     entries/ask!]
      (is (= [:before] (into [] (take 1) reader)))
      (qt/partition! cluster client)
      (with-redefs [reads/options (fn [_] (throw (IllegalStateException. "A client has no replica to fall back on.")))]
        (is (#{:raft/unavailable :raft/command-timeout} (error-of (q/log client :events {:timeout-ms 50})))))
      (let [reading (with-redefs [entries/ask! (fn [rt request _timeout-ms decode]
                                                 (doto (futures/attempt #(ask! rt request 50 decode))
                                                   (futures/on-complete! #(when %2 (swap! failures inc)))))]
                      (let [reading (future (into [] (take 1) reader))]
                        (is (eventually #(or (realized? reading) (< 3 @failures))))
                        reading))]
        (q/append!! (q/log (qt/node cluster "a") :events) :after)
        (qt/heal! cluster)
        (is (= [:after] (awaited reading)))))))

(deftest a-denied-take-fails-and-stops-its-worker
  (let [token "a-token-for-the-mail-queue-only"]
    (with-open [cluster (qt/cluster 1 (assoc config :clients {:tokens [{:token token, :queues [:mail]}]}))]
      (let [client (qt/client cluster {:token token, :error-fn (:error-fn config)})
            mail   (doto (q/queue client :mail) (q/put!! :job))
            other  (q/queue client (random-uuid))]
        (is (= :raft/denied (error-of (awaited (q/take! other)))))
        (with-open [workers (q/work! other identity)]
          (is (eventually #(not-any? (fn [^Thread t] (.isAlive t))
                                     (keys (.-by-thread ^quorate.impl.queues.workers.Workers workers)))))
          (is (eventually #(= [:raft/denied] (map (comp :error ex-data) (errors-of other))))))
        (q/dead!! (support/next-job mail) "no")
        (is (= 1 (q/retry-dead!! mail)))
        (support/next-job mail)
        (kv/close client)
        (is (= [[:ready 0]] (support/listed (q/queue (qt/node cluster "a") :mail) (juxt :state :attempts))))))))

(deftest a-reader-throws-when-its-token-is-revoked
  (with-open [cluster (qt/cluster 1 (assoc config :clients {:tokens [{:token "the-operators-token", :admin? true}]}))]
    (let [token  "a-token-that-will-be-revoked"
          server (qt/node cluster "a")
          k      (.getBytes "_tokens/app")
          _      @(kv/raw-put! server k (.getBytes ^String (tokens/record {:token token, :name "app", :admin? true})))
          reader (q/reader (q/log (qt/client cluster {:token token}) :events) :r)
          result (future (error-of (run! identity reader)))]
      (is (eventually #(q/held? reader)))
      @(kv/raw-txn! server {:then [[:delete k]]})
      (is (= :raft/denied (awaited result))))))
