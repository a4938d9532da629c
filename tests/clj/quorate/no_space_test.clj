(ns quorate.no-space-test
  "What each API can still do when a store has reached its quota."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.queues.workers :as workers]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private quota {:quota-bytes 100000})

(defmacro ^:private error-of [form]
  `(try ~form nil (catch clojure.lang.ExceptionInfo e# (:error (ex-data e#)))))

(defn- probe
  "Writes to both sides of the split key `:m`, since each partition learns by itself how much room there is."
  [store]
  (mapv #(error-of (kv/put!! store % 1)) [:check :probe]))

(defn- fill! [store]
  (kv/put!! store :junk (.repeat "x" 100000))
  (is (eventually #(= [:raft/no-space :raft/no-space] (probe store)))))

(defn- make-room! [store]
  (kv/delete!! store :junk)
  (is (eventually #(= [nil nil] (probe store)))))

(deftest members-and-clients-can-do-all-but-add-data
  (doseq [layout [{} {:split-at [:m], :storage :fjall}]]
    (with-open [cluster (qt/cluster 1 (merge api/patient quota layout))]
      (let [member (qt/node cluster "a")
            client (qt/client cluster)
            mail   (q/queue client :mail)
            events (q/log client :events)
            prices (d/map client :prices)]
        (run! #(q/put!! mail %) [1 2])
        (run! #(q/append!! events %) [1 2])
        (swap! prices assoc :tea 1, :milk 2)
        (fill! member)
        (doseq [store [member client]]
          (is (= :raft/no-space (error-of (kv/put!! store :z 1)) (error-of (kv/add!! store :a 1))))
          (is (= {:tea 1, :milk 2} @(d/map store :prices)))
          (with-open [^Closeable grant (locks/acquire!! store :nightly)]
            (is (locks/held? grant))))
        (is (= :raft/no-space (error-of (q/put!! mail 3)) (error-of (q/append!! events 3))
               (error-of (swap! prices assoc :jam 3))))
        (is (= {:milk 2} (swap! prices dissoc :tea)))
        (is (q/done!! (q/take!! mail)))
        (is (q/dead!! (q/take!! mail) "why"))
        (is (= 1 (count (:jobs (q/jobs (q/dead-letters mail) {})))))
        (with-open [^Closeable reader (q/reader events :billing)]
          (is (= [1 2] (into [] (take 2) reader))))
        (q/configure!! events {:keep {:count 1}})
        (make-room! client)
        (is (= {:milk 2, :jam 3} (swap! prices assoc :jam 3)))))))

(deftest setting-a-stored-schedule-needs-no-room
  (with-open [cluster (qt/cluster 1 (merge api/patient quota))]
    (let [store   (qt/client cluster)
          reports (q/queue store :reports)
          stored  {:rate {:every-ms 3600000, :start-at #inst "2100"}
                   :cron {:cron "0 0 3 29 2 *", :zone "Europe/Berlin", :skip-if-unfinished? true}}
          set-all #(mapv (fn [[id opts]] (q/schedule!! reports id :report (merge opts %))) stored)
          ticks   (set-all nil)]
      (fill! store)
      (is (= ticks (set-all nil)))
      (doseq [[id x changes] [[:new :report {:every-ms 1000}] [:rate :other] [:rate :report {:every-ms 1000}]
                              [:cron :report {:zone "UTC"}] [:cron :report {:skip-if-unfinished? false}]]]
        (is (= :raft/no-space (error-of (q/schedule!! reports id x (merge (stored id) changes))))))
      (with-open [^Closeable grant (locks/acquire!! store :deploy)]
        (is (= ticks (set-all {:while grant})))
        @(locks/release! grant)
        (is (= :locks/lost (error-of (set-all {:while grant}))))))))

(deftest a-job-whose-result-finds-no-room-uses-no-attempts
  (with-open [cluster (qt/cluster 1 (merge api/patient quota {:error-fn (fn [_])}))]
    (with-redefs [workers/no-space-pause-ms 10]
      (let [store (qt/node cluster "a")
            mail  (q/queue store :mail {:attempts 1})
            runs  (atom 0)]
        (q/put!! mail :letter)
        (fill! store)
        (with-open [^Closeable _ (q/work! mail (fn [_] (swap! runs inc) (kv/put!! store :sent true)))]
          (is (eventually #(< 2 (long @runs))))
          (make-room! store)
          (is (eventually #(kv/get!! store :sent)))
          (is (= [] (:jobs (q/jobs (q/dead-letters mail) {})))))))))

(deftest http-answers-507-and-stays-healthy
  (api/with-server [store server quota {:admin-token api/admin}]
    (api/call server "PUT /kept" :body "v")
    (api/call server "POST /_queues/mail" :body "job")
    (fill! store)
    (doseq [[line body] [["PUT /k" "v"] ["POST /_queues/mail" "job"] ["POST /_txn" {:then [{:put "k", :value "v"}]}]
                         ["POST /_keys" {:key "k", :value "v"}]]]
      (testing line
        (let [{:keys [status text]} (api/call server line :body body)]
          (is (= 507 status))
          (is (re-find #"reached its quota.*Delete data or raise the quota" text)))))
    (is (= [200 200 200 200] (map #(api/status server %) ["GET /kept" "GET /_health" "GET /_ready" "GET /_backup"])))
    (is (:ticket (api/data server "POST /_locks/l")))
    (is (= "job" (api/text server "POST /_queues/mail/take")))
    (is (= 204 (api/status (api/with-token server {:name "janitor", :admin true}) "DELETE /kept")))
    (is (= 204 (api/status server "DELETE /_tokens/janitor?force=true")))))
