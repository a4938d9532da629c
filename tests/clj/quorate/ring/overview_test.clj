(ns quorate.ring.overview-test
  "What operators see of queues, logs, locks and callers."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.queues.managing.overview :as overview]
            [quorate.impl.queues.workers.registry :as registry]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.ring.api :as api :refer [call data status with-server with-shared-server]]
            [quorate.test :as qt])
  (:import (java.io Closeable)
           (java.net URI)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(use-fixtures :once api/share-server)

(defn- details [http kind]
  (mapcat :details (api/pages http (str "GET /_" kind "?keys=edn&details=true"))))

(deftest a-thousand-queues-are-paged-and-filtered
  (with-server [store http nil {:admin-token api/admin}]
    (run! deref (mapv #(q/put! (q/queue store [:q %]) 1) (range 1030)))
    (is (= (for [n (range 1030)] [(pr-str [:q n]) 1]) (map (juxt :name :ready) (details http "queues"))))
    (is (= [1000 30] (map (comp count :queues) (api/pages http "GET /_queues?keys=edn"))))
    (is (= {:queues ["[:q 777]"]} (data http "GET /_queues?keys=edn&contains=Q 777")))
    (let [user (api/with-token http {:queues ["[:q 3]" "[:q 1028]"]})]
      (is (= [["[:q 3]"] ["[:q 1028]"]] (map :queues (api/pages user "GET /_queues?keys=edn&limit=1"))))
      (is (= 403 (status user "GET /_queues/[:q 4]/stats?keys=edn"))))))

(deftest queues-show-their-backlog-and-logs-their-lag
  (with-server [store http nil {:admin-token api/admin}]
    (let [queue (q/queue store "mail")
          user  (api/with-token http {:read ["_queues/mail"]})
          stats #(data user "GET /_queues/mail/stats")]
      (dotimes [n 6] (q/put!! queue n))
      (dotimes [n 3] (q/put!! queue n {:delay-ms 36000000}))
      (q/dead!! (q/take!! queue) "why")
      (call http "POST /_queues/mail/take?for=3600&wait=20")
      (is (= {:name "mail", :count 8, :ready 4, :delayed 3, :held 1, :dead 1, :workers 0, :writable false
              :blocked 0, :successors 0, :completed 0, :failed 1, :retrying 0, :attention ["failing" "dead_letters"]}
             (dissoc (stats) :bytes :oldest_age_ms :oldest_held_age_ms :processes)))
      (with-redefs [overview/count-max 2]
        (is (= [8 2 2 true] ((juxt :count :ready :delayed :capped) (stats))))))
    (let [log (q/log store :events)]
      (.close ^Closeable (q/reader log :slow))
      (dotimes [n 3] (q/append!! log n))
      (.close ^Closeable (q/reader log :current {:from :now}))
      (is (= [[":events" 3 2 3]] (map (juxt :name :count :readers :lag) (details http "logs")))))))

(deftest retries-are-told-from-scheduled-jobs
  (with-shared-server [store http]
    (let [queue (q/queue store "mail")
          later {:delay-ms 36000000}
          stats #((juxt :delayed :retrying :attention) (data http "GET /_queues/mail/stats"))
          end!  (fn [settle!] (q/put!! queue 1) (settle! (q/take!! queue)))]
      (q/put!! queue 1 later)
      (q/put!! queue 1 {:id "moved"})
      @(q/reschedule! queue "moved" later)
      (end! #(q/release!! % later))
      (end! q/done!!)
      (is (= [3 0 []] (stats)))
      (end! #(q/retry!! % later))
      (is (= [4 1 []] (stats)) "one failure is routine")
      (dotimes [_ 8] (end! #(q/retry!! % later)))
      (is (= [12 9 ["failing"]] (stats)))
      (with-redefs [overview/sample-max 4]
        (is (<= 7 (second (stats)) 9)))
      (end! q/done!!)
      (is (= [12 9 []] (stats))))))

;; Each server counted only the failures since its own first look, so a failing queue was shown as fine.
(deftest failures-count-although-nobody-has-looked
  (with-shared-server [store http]
    (let [queue (q/queue store "billing")]
      (dotimes [n 4] (q/put!! queue n))
      (q/done!! (q/take!! queue))
      (dotimes [_ 3] (q/retry!! (q/take!! queue) {:delay-ms 36000000}))
      (is (= ["failing"] (:attention (data http "GET /_queues/billing/stats")))))))

(deftest the-oldest-job-ages-from-when-it-was-due
  (with-shared-server [store http]
    (let [queue (q/queue store "aged")
          age   #(:oldest_age_ms (data http "GET /_queues/aged/stats"))]
      (q/put!! queue 1 {:id "later", :delay-ms 36000000})
      (is (nil? (age)))
      (Thread/sleep 300)
      (let [due (System/currentTimeMillis)]
        @(q/reschedule! queue "later" {:delay-ms 0})
        (Thread/sleep 200)
        (q/put!! queue 2)
        (is (<= 150 (age) (+ 50 (- (System/currentTimeMillis) due))))))))

(deftest an-empty-event-id-does-not-rewind-a-reader
  (with-shared-server [store http]
    (q/append!! (q/log store "events") 1)
    (is (= [] (:entries (data http "GET /_logs/events?after=last" :headers {"Last-Event-ID" ""}))))))

(deftest only-admins-see-the-clients-of-all-members
  (with-open [cluster (clusters/start 2 api/patient)]
    (kv/put!! (qt/client cluster) :connected true)
    (doseq [server ["a" "b"]
            :let   [http (api/serve (qt/node cluster server) :admin-token api/admin)]]
      (is (eventually #(some :since_ms (:clients (data http "GET /_clients")))))
      (doseq [path ["/_node" "/_cluster"]]
        (is (not (re-find #"connections\"?[ :]\[" (api/text http (str "GET " path)))) path)))))

(deftest a-compaction-is-started-and-polled
  (with-shared-server [store http]
    (kv/put!! store :k 1)
    (is (= [false "sled" nil] ((juxt :running :storage :bytes_after) (data http "GET /_compact"))))
    (is (= [202 202] (repeatedly 2 #(status http "POST /_compact"))))
    (is (eventually 120 #(false? (:running (data http "GET /_compact")))))
    (let [result (data http "GET /_compact")]
      (is (every? pos-int? ((juxt :bytes_before :bytes_after :keys) result)) result))
    (is (= {} (data http "GET /_progress")))
    (is (str/includes? (api/text http "GET /_node") ":storage :sled"))))

(deftest idle-workers-are-listed-until-they-stop
  (with-redefs [registry/check-ms 50]
    (with-shared-server [store http]
      (let [workers #((juxt :workers :processes) (data http "GET /_queues/idle/stats"))
            start   #(q/work! (q/queue store "idle") identity {:threads %})]
        (with-open [^Closeable _ (start 2), ^Closeable _ (start 1)]
          (is (eventually #(= [3 [{:server "a", :threads 3}]] (workers))))
          (kv/delete-range!! store [:quorate.queues/worker])
          (is (eventually #(= 3 (first (workers)))) "as after an expired session"))
        (.close ^Closeable (start 1))
        (is (eventually #(= [0 []] (workers))))))))

(deftest locks-show-who-holds-since-when-and-who-waits
  (with-shared-server [store http]
    (let [since   #(.toEpochMilli (Instant/parse (:since %)))
          lock    #(first (details http "locks"))
          began   (System/currentTimeMillis)
          ticket  (:location (call http "POST /_locks/a?ttl=3600&note=cron"))
          waiting (l/acquire! store "a" {:note "jvm", :timeout-ms 600000})
          _       (is (eventually #(= 1 (:waiting (lock)))))
          {[holder] :holders, [waiter] :waiters} (lock)]
      (is (= [["http" "cron"] ["a" "jvm"]] (map (juxt :server :note) [holder waiter])))
      (is (<= began (since holder) (since waiter) (System/currentTimeMillis)))
      (Thread/sleep 1100)
      (call http (str "PUT " ticket))
      (is (= [holder] (:holders (lock))) "a renewal keeps the time")
      (let [released (System/currentTimeMillis)]
        (call http (str "DELETE " ticket))
        (is (eventually #(<= released (since (first (:holders (lock)))))) "the wait does not count as holding"))
      (is (= {:holders [{:server "a", :note "jvm", :token (:token @waiting)}], :waiters []} (l/info store "a")))
      (is (:succeeded? (kv/put!! store :k 1 {:while @waiting})))
      (is (= {:ephemeral? true} (kv/ttl!! store (:entry @waiting))))
      (run! #(l/acquire!! store %) ["a\u0000" "b"])
      (is (= [["a"] ["a\u0000"] ["b"]] (map :locks (api/pages http "GET /_locks?limit=1")))))))

(deftest callers-learn-their-own-rights
  (with-server [_ http]
    (is (= [nil true true true] ((juxt :name :anonymous :admin :typed) (data http "GET /_whoami"))))
    (let [user (api/with-token (api/with-token http {:admin true}) {:name "app", :read ["a/"], :data [":users" "m"]})
          seen (data user "GET /_whoami")]
      (is (= ["app" false ["a/"] [":users" "[:users]" "[\"m\"]"]] ((juxt :name :admin :read :roots_edn) seen)))
      (is (= #{200} (set (map #(status user (str "GET /_keys?keys=edn&delimiter=/&prefix=" %)) (:roots_edn seen)))))
      (are [query expected] (= expected ((juxt :may_read :may_write) (data user (str "GET /_whoami?" query))))
        "key=a/1" [true false], "key=a/1&keys=text" [false false], "key=[:users 1]&keys=edn" [true true])
      (is (= 401 (status http "GET /_whoami")))
      (is (= #{403} (set (map #(status user %) ["GET /_clients" "POST /_compact" "GET /_progress"])))))))

(deftest links-work-behind-a-prefix
  (with-server [store http nil {:prefix "/q"}]
    (doseq [path                 ["/_queues/%3Aa%2Fb/take?keys=edn&wait=20" "/_locks/a%3Ab?ttl=600"]
            [forwarded expected] {nil "", "/tools/" "/tools", "/a, /b" "/a/b", "/q" "", "//other" "", "/\\other" ""
                                  "/../x" "", "http://other" ""}]
      (testing (str path " " forwarded)
        (q/put!! (q/queue store :a/b) 1)
        (let [{:keys [location headers]} (call http (str "POST " path)
                                               :headers (when forwarded {"X-Forwarded-Prefix" forwarded}))
              resolved (str (.resolve (URI. path) (str (first (get headers "content-location")))))]
          (is (= (str expected "/q" resolved) location))
          (is (= 204 (status http (str "DELETE " resolved)))))))))
