(ns quorate.ring.job-control-test
  "Ordering keys, successors, pausing, priorities and job details over HTTP."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.audit :as audit]
            [quorate.queues :as q]
            [quorate.ring.api :as api :refer [call data status text]])
  (:import (java.net URI)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store*)
(def ^:private ^:dynamic *http*)

(use-fixtures :once (fn [tests]
                      (api/with-server [store http nil {:admin-token api/admin}]
                        (binding [*store* store, *http* http]
                          (tests)))))

(defn- post [path & [body]] (call *http* (str "POST /_queues/" path) :body body))
(defn- fetch [path] (data *http* (str "GET /_queues/" path)))
(defn- header [response field] (first (get (:headers response) field)))
(defn- on [method job & [suffix body]] (status *http* (str method " " (:location job) suffix) :body body))

(deftest an-empty-id-or-key-is-refused
  (are [query] (= 400 (:status (post (str "unset?" query) "job")))
    "id=" "key=" "id=&replace=true")
  (is (false? (q/exists? (q/queue *store* "unset")))))

(deftest listings-show-keys-holders-successors-and-errors
  (post "keyed?key=ada&id=1" "one")
  (post "keyed?key=ada&id=2" "two")
  (post "keyed?key_edn=[:user 7]&id=3&delay=9000" "three")
  (let [job (post "keyed/take?for=600&worker=w1")]
    (is (= ["one" 204] [(:text job) (:status (post "keyed/take"))]))
    (is (= "successor" (header (post "keyed?key=ada&id=1&successor=true" "again") "Job-Status")))
    (let [[held blocked :as jobs] (:jobs (fetch "keyed/jobs?key=ada"))]
      (is (= [["1" "held" "ada" true] ["2" "blocked" "ada" nil]] (map (juxt :id :state :key :successor) jobs)))
      (is (str/starts-with? (:holder held) "w1 ("))
      (is (Instant/parse (:held_since held)))
      (is (= [blocked] (:jobs (fetch "keyed/jobs?state=blocked")))))
    (is (= [["3" "[:user 7]"]] (map (juxt :id :key_edn) (:jobs (fetch "keyed/jobs?key_edn=[:user 7]")))))
    (is (= 204 (on "POST" job "/retry?delay=9000" "no route"))))
  (let [{:keys [error failed_at holder]} (fetch "keyed/job?id=1")]
    (is (= ["no route" nil] [error holder]))
    (is (Instant/parse failed_at)))
  (is (= [1 1 0 1] ((juxt :blocked :successors :completed :failed) (fetch "keyed/stats"))))
  (post "keyed/reschedule?id=3&delay=0")
  (on "POST" (post "keyed/take?wait=20&for=600") "/dead" "hopeless")
  (let [[letter] (:jobs (fetch "keyed/dead"))]
    (is (= ["[:user 7]" "hopeless"] ((juxt :key_edn :reason) letter)))
    (is (Instant/parse (:failed_at letter))))
  (are [query] (= 400 (:status (post (str "keyed?" query) "x")))
    "successor=true" "key=a&key_edn=1" "key_edn=nil" "key_edn=[" "key=a&key=b"))

(deftest a-pause-stops-delivery-and-shows-in-the-metrics
  (let [series #(set (map second (re-seq #"quorate_queue_(\w+\{queue=\"paused\"\} \d+)" (text *http* "GET /metrics"))))
        shown? (fn [metric n] (eventually 60 #(contains? (series) (str metric "{queue=\"paused\"} " n))))]
    (dotimes [_ 3] (post "paused?key=k" "job"))
    (is (= [204 204] (map (comp :status post) ["paused/pause" "paused/take"])))
    (is (= [true true] (map (comp :paused fetch) ["paused/stats" "paused/options"])))
    (is (and (shown? "paused" 1) (shown? "blocked_jobs" 2)))
    (is (= 204 (:status (post "paused/resume"))))
    (on "DELETE" (post "paused/take?for=600"))
    (dotimes [_ 2] (on "POST" (post "paused/take?for=600") "/dead" "no"))
    (is (and (shown? "paused" 0) (shown? "completed_total" 1) (shown? "failed_total" 2)))
    (is (eventually 60 #(str/includes? (text *http* "GET /metrics") "# TYPE quorate_queue_failed_total counter")))))

(deftest options-are-checked-and-can-be-sent-back
  (let [patch #(status *http* "PATCH /_queues/tuned/options" :body %)
        given {:retry_max_ms 5000, :retry_jitter 0.25, :concurrency 3, :paused true}
        shown #(select-keys (fetch "tuned/options") (keys given))]
    (is (= [204 204 given] [(patch given) (patch (fetch "tuned/options")) (shown)]))
    (are [body] (= 400 (patch body))
      {:retry_jitter 1.5} {:retry_jitter "1"} {:concurrency 0} {:concurrency 1001} {:paused 1} {:retry_max_ms 0})
    (is (= [204 {:retry_max_ms 5000, :retry_jitter 0.2}]
           [(patch {:retry_jitter nil, :concurrency nil, :paused false}) (shown)]))))

(deftest a-take-chooses-among-several-queues
  (post "low%2F%C3%A9" "later")
  (post "high" "first")
  (let [line           "high/take?for=600&or=none&or=low%2F%C3%A9"
        [one two none] (vec (repeatedly 3 #(post line)))]
    (is (= [["first" "high"] ["later" "low%2F%C3%A9"]] (map (juxt :text #(header % "Job-Queue")) [one two])))
    (is (= (:location two) (str (.resolve (URI. "/_queues/high/take") ^String (header two "Content-Location")))))
    (is (= [204 204 204] [(:status none) (on "DELETE" one) (on "DELETE" two)])))
  (testing "while waiting, with typed names"
    (let [taking (future (post ":a/take?keys=edn&or=[:b 1]&wait=20&for=600"))]
      (q/put!! (q/queue *store* [:b 1]) 7)
      (is (= ["7" 204] [(:text @taking) (on "DELETE" @taking)]))))
  (testing "by weight"
    (doseq [queue ["light" "heavy"], _ (range 4)] (post queue queue))
    (is (<= 3 (count (filter #{"heavy"} (repeatedly 4 #(:text (post "light/take?or=heavy&weights=1,1000000"))))))))
  (are [query] (= 400 (:status (post (str "high/take?" query))))
    "or=high" "or=" "or=a&weights=1" "or=a&weights=1,0" "or=a&weights=1," (str/join "&or=" (cons "or=a" (range 31)))))

(deftest a-schedule-runs-now-unless-it-is-skipped
  (is (= 200 (status *http* "PUT /_queues/cron/schedules/s?cron=0 0 3 1 1 *&skip_if_unfinished=true" :body "tick")))
  (is (= [true] (map :skip_if_unfinished (:schedules (fetch "cron/schedules")))))
  (let [{:keys [json] :as response} (post "cron/schedules/s/run")]
    (is (= [201 "tick"] [(:status response) (:value (fetch (str "cron/job?ref=" (:ref json))))])))
  (is (= [409 404] (map (comp :status post) ["cron/schedules/s/run" "cron/schedules/other/run"]))))

(deftest each-request-needs-its-role
  (status *http* "PUT /_queues/mine/schedules/s?cron=0 3 1 1 *" :body "tick")
  (post "theirs" "secret")
  (let [tokens (mapv #(api/with-token *http* {% ["mine"]}) [:produce_queues :consume_queues :administer_queues])]
    (are [line statuses] (= statuses (mapv #(status % line) tokens))
      "POST /_queues/mine/take?or=theirs"                  [403 403 403]
      "POST /_queues/\"mine\"/take?or=\"theirs\"&keys=edn" [403 403 403]
      "POST /_queues/mine/take"                            [403 204 403]
      "POST /_queues/mine/pause"                           [403 403 204]
      "POST /_queues/mine/resume"                          [403 403 204]
      "POST /_queues/mine/schedules/s/run"                 [403 403 201]
      "GET /_queues/mine/jobs?key=k"                       [403 200 200]))
  (is (= "secret" (text (api/with-token *http* {:consume_queues ["idle" "theirs"]})
                        "POST /_queues/idle/take?or=theirs"))))

(deftest pausing-and-running-a-schedule-are-audited
  (status *http* "PUT /_queues/audited/schedules/s?cron=0 3 1 1 *" :body "tick")
  (let [logged (atom [])]
    (with-redefs [audit/log! (fn [kind entry] (swap! logged conj [kind (:operation entry) (:target entry)]))]
      (run! post ["audited/pause" "audited/resume" "audited/schedules/s/run"]))
    (is (= (for [operation ["pauseQueue" "resumeQueue" "runSchedule"]] [:administrative operation "audited"])
           @logged))))

(deftest a-job-with-a-long-id-can-be-settled
  (let [queue (q/queue *store* "long")]
    (doseq [n [300 5000 20000]]
      (q/put!! queue n {:id (str/join (repeat n "x"))})
      (let [job (post "long/take?for=600")]
        (is (< (count (:location job)) 200))
        (is (= (= 300 n) (some? (header job "Job-Id"))))
        (is (= 410 (on "DELETE" (update job :location str/replace #"\.[\w-]{43}\." (str "." (str/join (repeat 43 "A"))
                                                                                         ".")))))
        (is (= [200 204 410] [(on "PUT" job) (on "DELETE" job) (on "DELETE" job)]))))
    (is (zero? (long (:count @queue))))))
