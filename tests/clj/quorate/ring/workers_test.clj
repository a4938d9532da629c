(ns quorate.ring.workers-test
  "What HTTP workers need: renewals, ids, errors, postponing, and JSON."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.ring.api :as api :refer [call data status text]]
            [quorate.ring.client :as client]
            [quorate.ring.json :as json]
            [quorate.test :as qt])
  (:import (java.net URI URLDecoder)
           (java.nio.charset StandardCharsets)
           (java.time Duration Instant LocalDate)
           (java.util Date)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store*)
(def ^:private ^:dynamic *http*)

(use-fixtures :once (fn [tests]
                      (api/with-server [store http nil {:admin-token api/admin}]
                        (binding [*store* store, *http* http]
                          (tests)))))

(defn- take-from [queue & [query]]
  (call *http* (str "POST /_queues/" (:name queue) "/take?wait=20&for=600" query)))

(defn- on [method job & [suffix body]]
  (:status (call *http* (str method " " (:location job) suffix) :body body)))

(defn- header [response field] (first (get (:headers response) field)))

(defn- listed [queue] (first (:jobs (q/jobs queue))))

(defn- ttl-seconds [queue]
  (let [[held] (:entries (kv/scan!! *store* [:quorate.queues/queue (:name queue) :held]))]
    (quot (long (:ttl-ms @(kv/ttl *store* (:key held)))) 1000)))

;; --- leases

(deftest a-ticket-is-valid-throughout-its-delivery-and-no-longer
  (let [queue (doto (q/queue *store* "renewed") (q/put!! 1))
        job   (take-from queue)]
    (is (= {:for 7200} (data *http* (str "PUT " (:location job) "?for=7200"))))
    (is (< 3600 (long (ttl-seconds queue))))
    (is (= [400 400] [(on "PUT" job "?for=0") (on "PUT" job "?for=86401")]))
    (is (= 403 (status (api/with-token *http* {:read ["x"]}) (str "PUT " (:location job)))))
    (is (= [200 200] [(on "PUT" job "?for=600") (on "PUT" job "?for=1")]))
    (let [again (take-from queue)]
      (is (= "2" (header again "Attempt")) "renewals use no attempt")
      (is (= 200 (on "PUT" again "?for=600")))
      (is (= [410 410 410] [(on "PUT" job) (on "DELETE" job) (on "POST" job "/retry")]))
      (is (= 410 (on "PUT" (update again :location str "000"))) "a revision that was never reached")
      (is (= [204 410] [(on "DELETE" again) (on "PUT" again)])))))

(defn- overtaken
  "The result of `(request)`, whose command of the kind `operation` waits until `(meanwhile)` has run."
  [operation request meanwhile]
  (let [submit! entries/submit!, reached (promise), gate (CompletableFuture.)]
    (with-redefs [entries/submit! (fn [& arguments]
                                    (if (and (= operation (second arguments)) (deliver reached true))
                                      (futures/then gate (fn [_] (apply submit! arguments)))
                                      (apply submit! arguments)))]
      (let [result (future (request))]
        (is (deref reached 60000 false))
        (meanwhile)
        (.complete gate nil)
        @result))))

(deftest requests-for-one-job-may-overtake-each-other
  (let [queue (q/queue *store* "racing")
        next! #(do (q/put!! queue 1) (take-from queue))]
    (let [job (next!)]
      (is (= 204 (overtaken :done #(on "DELETE" job) #(is (= 200 (on "PUT" job "?for=600")))))))
    (let [job (next!)]
      (is (= 410 (overtaken :lease #(on "PUT" job) #(is (= 204 (on "DELETE" job))))))
      (is (= 0 (:count @queue))))
    (let [job (next!)]
      (is (= 410 (overtaken :done #(on "DELETE" job) #(do (on "POST" job "/release") (take-from queue)))))
      (is (= 1 (:count @queue)) "the next delivery is untouched"))))

(deftest a-failed-renewal-leaves-the-job-with-its-worker
  (let [job (take-from (doto (q/queue *store* "kept") (q/put!! 1)))]
    (with-redefs [entries/submit! (fn [& _] (futures/failed (ex-info "No room." {:error :raft/overloaded})))]
      (is (= 503 (on "PUT" job))))
    (is (= 204 (on "DELETE" job)))))

;; --- ids, holders and errors

(deftest take-identifies-the-job-as-listings-do
  (let [queue (q/queue *store* "ids")]
    (doseq [opts [nil {:id "7"} {:id 7} {:id [:order 7]} {:id "é +%&\r\nSet-Cookie: 😀"}]]
      (q/put!! queue 1 opts)
      (let [job              (take-from queue)
            {:keys [id ref]} (first (:jobs (data *http* "GET /_queues/ids/jobs")))
            sent             (header job (if id "Job-Id" "Job-Ref"))]
        (is (nil? (header job (if id "Job-Ref" "Job-Id"))))
        (is (re-matches #"[\w.*%-]+" sent))
        (is (= (or id ref) (URLDecoder/decode ^String sent StandardCharsets/UTF_8)))
        (is (= 204 (client/status "POST" (str (:url *http*) "/_queues/ids/cancel?" (if id "id=" "ref=") sent)
                                  :token api/admin)))))))

(deftest a-job-that-waited-for-its-key-keeps-its-generated-id
  (let [queue (q/queue *store* "ordered")]
    (doseq [id (mapv #(q/put!! queue % {:key "k"}) (range 3))
            :let [job (take-from queue)]]
      (is (= (str id) (header job "Job-Ref")))
      (is (= [200 204] [(on "PUT" job "?for=600") (on "DELETE" job)])))))

(deftest each-tick-of-a-schedule-has-its-own-id
  (let [queue (q/queue *store* "ticks")
        _     (call *http* "PUT /_queues/ticks/schedules/s?every=1&format=json" :body "{\"a_b\":1}")
        jobs  [(take-from queue) (take-from queue)]]
    (call *http* "DELETE /_queues/ticks/schedules/s")
    (is (= ["{:a-b 1}" "{:a-b 1}"] (map :text jobs)))
    (is (apply distinct? (map #(re-matches #"%5B%22s%22%20\d+%5D" (header % "Job-Ref")) jobs)))))

(deftest the-holder-is-recorded-without-secrets
  (let [queue (doto (q/queue *store* "held") (q/put!! 1))
        user  (api/with-token *http* {:name "mailer", :queues ["\"held\""]})]
    (are [worker] (= 400 (status user (str "POST /_queues/held/take?worker=" worker)))
      "" "a%0Ab" (str/join (repeat 129 "x")))
    (let [job (call user "POST /_queues/held/take?for=600&worker=pod-7")]
      (is (= "1" (header job "Attempt")))
      (is (= 200 (on "PUT" job "?for=600")))
      (is (= "pod-7 (token mailer, from 127.0.0.1)" (:holder (listed queue)))))))

(deftest a-workers-name-is-limited-in-characters-not-utf-16-units
  (let [queue (doto (q/queue *store* "astral") (q/put!! 1))]
    (is (= 200 (status *http* (str "POST /_queues/astral/take?worker=" (str/join (repeat 128 "%F0%9F%90%9D"))))))
    (is (str/starts-with? (:holder (listed queue)) (str/join (repeat 128 "🐝"))))))

(deftest the-body-of-a-retry-is-the-error
  (let [queue (doto (q/queue *store* "errors" {:attempts 2}) (q/put!! 1))]
    (is (= 204 (on "POST" (take-from queue) "/retry?delay=0" "first error")))
    (is (= "first error" (:error (listed queue))))
    (is (= 204 (on "POST" (take-from queue) "/retry" "KeyError: é")))
    (is (= "KeyError: é" (:reason @(q/take!! (q/dead-letters queue))))))
  (let [queue (q/queue *store* "odd-errors" {:attempts 1})]
    (doseq [[body reason] {nil                           "A retry was requested after the last attempt."
                           (str/join (repeat 99999 "€")) (str (str/join (repeat 2730 "€")) "\uFFFD")}]
      (q/put!! queue 1)
      (is (= 204 (on "POST" (take-from queue) "/retry" body)))
      (is (= reason (:reason @(q/take!! (q/dead-letters queue))))))))

(deftest postponing-uses-no-attempt
  (let [queue (doto (q/queue *store* "postponed" {:attempts 1}) (q/put!! 1 {:id "j"}))]
    (doseq [query ["delay=3600" "at=2999-01-01T00:00:00Z"]
            :let  [job (take-from queue)]]
      (is (= "1" (header job "Attempt")))
      (is (= 400 (on "POST" job "/release?delay=1&at=2999-01-01T00:00:00Z")))
      (is (= 204 (on "POST" job (str "/release?" query))))
      (is (eventually #(= :delayed (:state (q/job queue "j")))))
      (call *http* "POST /_queues/postponed/reschedule?id=j&delay=0"))))

(deftest a-renewed-lease-survives-a-restart
  (with-open [cluster (qt/cluster 1 api/patient)]
    (binding [*http* (api/serve (qt/node cluster "a"))]
      (let [job (take-from (doto (q/queue (qt/node cluster "a") "shared") (q/put!! 1)))]
        (is (= 200 (on "PUT" job "?for=600")))
        (qt/restart! cluster "a")
        (binding [*http* (api/serve (qt/node cluster "a"))]
          (is (= [200 204] [(on "PUT" job "?for=600") (on "DELETE" job)])))))))

;; --- JSON

(defn- received [body]
  (let [response (call *http* "POST /_queues/in?format=json" :body body)]
    (if (= 201 (:status response))
      @(doto (q/take!! (q/queue *store* "in")) q/done!!)
      [(:status response) (:text response)])))

(def ^:private id #uuid "0f8fad5b-d9cb-469f-a165-70867728950e")
(def ^:private moment (Instant/parse "2030-01-31T09:00:00Z"))
(defn- nested [depth] (str (str/join (repeat depth "[")) (str/join (repeat depth "]"))))

(deftest json-becomes-data
  (are [body value] (= value (received (str/replace body "'" "\"")))
    "{'unit_price':1,'itemCount':2,'a-b':3,'order/id':4,'ok?':5}" {:unit-price 1, :item-count 2, :a-b 3, :order/id 4
                                                                   :ok? 5}
    "{'SKU 1':1,'7':2,'':3,'$ref':{'a':null}}"                    {"SKU 1" 1, "7" 2, "" 3, "$ref" {:a nil}}
    "[30,30.0,123456789012345678901,true,'é']"                    [30 30.0 123456789012345678901N true "é"]
    "{'$map':{'a_b':{'c_d':1},'$uuid':2}}"                        {"a_b" {:c-d 1}, "$uuid" 2}
    "{'$set':[{'$keyword':'on-hold'},{'$decimal':'9.90'}]}"       #{:on-hold 9.90M}
    (str "[{'$uuid':'" id "'},{'$instant':'" moment "'}]")        [id moment]
    "[{'$local-date':'2030-01-31'},{'$duration':'PT1S'}]"         [(LocalDate/of 2030 1 31) (Duration/ofSeconds 1)])
  (is (= "hi" (slurp (received "{\"$bytes\":\"aGk=\"}"))))
  (is (= (json/read (nested 64)) (received (nested 64))))
  (are [body message] (let [[code sentence] (received (str/replace body "'" "\""))]
                        (and (= 400 code) (str/includes? sentence message)))
    ""                            "empty"
    "{'a':"                       "Invalid JSON"
    (nested 65)                   "depth"
    "1e9999"                      "$decimal"
    "{'a_b':1,'aB':2}"            "Two fields"
    "{'$uuid':'1-1-1-1-1'}"       "not a valid $uuid"
    "{'$instant':'today'}"        "not a valid $instant"
    "{'$instant':1}"              "not a valid $instant"
    "{'$keyword':'a b'}"          "not a valid $keyword"
    "{'$decimal':'1e999999999'}"  "not a valid $decimal"
    "{'$set':1}"                  "not a valid $set"
    "{'$map':[]}"                 "not a valid $map"
    "{'\\ud800':1}"               "surrogate"))

;; A customer's id came back as cus_nffr_fe, and an amount rounded.
(deftest json-that-is-data-comes-back-as-it-was-sent
  (doseq [body [(str "{\"cus_NffrFe\":1,\"a-b_c\":2,\"com.Acme/x\":3,\"a" (subs (str id) 1) "\":4}")
                "[12345678901234567.89,1E-400,1E+999,0.1,1.0]"]]
    (call *http* "POST /_queues/same?format=json" :body body)
    (is (= body (:text (take-from (q/queue *store* "same") "&format=json")))))
  (is (= [0.1 9.9 {:user-id 1, :my-app/unit-price 2}]
         (received "[0.1,9.90,{\"userID\":1,\"my-app/unit_price\":2}]"))))

(defrecord Order [unit-price])

(defn- sent
  "The text of the response to taking `value` as JSON. The job can be settled whatever that is."
  [value]
  (let [job (take-from (doto (q/queue *store* "out") (q/put!! value)) "&format=json")]
    (is (header job "Job-Ref"))
    (is (= 204 (on "DELETE" job)))
    (str (:status job) " " (str/replace (:text job) "\"" "'"))))

(deftest data-becomes-json
  (are [value body] (= (str "200 " body) (sent value))
    {:unit-price 9.90M, :order/id id, :ok? nil}   (str "{'unit_price':9.90,'order/id':'" id "','ok?':null}")
    {"a-b" #{:on-hold}, 7 '(x \c 1.0 2N)}         "{'a-b':['on-hold'],'7':['x','c',1.0,2]}"
    [moment (Date/from moment)]                   (str "['" moment "','" moment "']")
    [(LocalDate/of 2030 1 31) (URI. "urn:a")]     "['2030-01-31','urn:a']"
    (->Order 1)                                   "{'unit_price':1}"
    (tagged-literal 'not.Loaded {:unit-price 1})  "{'unit_price':1}"
    [(.getBytes "hi" StandardCharsets/UTF_8)]     "['aGk=']"
    (.getBytes "{\"aB\": 1}" StandardCharsets/UTF_8) "{'aB': 1}"
    (json/read (nested 64))                       (nested 64))
  (are [value message] (let [response (sent value)]
                         (and (str/starts-with? response "406 ") (str/includes? response message)))
    {:a [##NaN]}                                  "NaN at ['a',0]"
    1/3                                           "Ratio"
    {[1] 2}                                       "cannot be a field name"
    {:a-b 1, "a_b" 2}                             "both be 'a_b'"
    (tagged-literal 'my/point [1 2])              "#my/point"
    [(json/read (nested 64))]                     "more than 64 deep"
    (byte-array [-1])                             "binary"
    (.getBytes "hello" StandardCharsets/UTF_8)    "not JSON"))

(deftest headers-alone-convert-nothing
  (let [queue   (q/queue *store* "plain")
        headers {"Content-Type" "application/json", "Accept" "application/json"}]
    (call *http* "POST /_queues/plain" :body "{\"a\":1}" :headers headers)
    (is (= "{\"a\":1}" (slurp @(q/take!! queue))))
    (q/put!! queue {:a 1})
    (testing "nor does an unknown format take a job"
      (is (= 400 (:status (take-from queue "&format=xml")))))
    (is (= "{:a 1}" (text *http* "POST /_queues/plain/take?wait=20" :headers headers)))))
