(ns quorate.access.cases-test
  "One table of what each kind of token may do, run against HTTP and the client port of the same node."
  (:require [clojure.test :refer [are deftest is]]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- mail [store] (q/queue store "mail"))
(defn- events [store] (q/log store "events"))
(defn- take! [store] (q/take!! (mail store) {:timeout-ms 60000}))
(defn- add-job [store] (q/put!! (mail store) (byte-array 1)))

(defn- add-letter [store]
  (add-job store)
  (q/dead!! (take! store) "broken"))

(defn- lock [lock-name]
  [(str "POST /_locks/" lock-name "?permits=100") #(deref (l/release! (l/acquire!! % lock-name {:permits 100})))])

(defn- take-and [how]
  (fn [server]
    (let [{:keys [status headers]} (api/call server "POST /_queues/mail/take?wait=20")]
      (if (= 200 status) (api/status server (format how (first (get headers "job-ticket")))) status))))

(def ^:private actions
  "Each action over HTTP (a request, one with a body, or a function), through a client, and what a member prepares."
  (array-map
   :get-raw         ["GET /a/k" #(kv/get!! (kv/raw %) "a/k")]
   :list-raw        ["GET /_keys?prefix=a/" #(kv/scan!! (kv/raw %) "a/")]
   :put-raw         ["PUT /a/k" #(kv/put!! (kv/raw %) "a/k" (byte-array 0))]
   :get-other-raw   ["GET /a" #(kv/get!! (kv/raw %) "a")]
   :put-other-raw   ["PUT /a" #(kv/put!! (kv/raw %) "a" (byte-array 0))]
   :get-typed       ["GET /a/k?keys=text" #(kv/get!! % "a/k")]
   :put-typed       ["PUT /a/k?keys=text" #(kv/put!! % "a/k" 1)]
   :lock            (lock "order-")
   :longer-lock     (lock "order-17")
   :other-lock      (lock "order")
   :enqueue         ["POST /_queues/mail" add-job]
   :schedule        [["PUT /_queues/mail/schedules/s?every=86400" "job"]
                     #(q/schedule!! (mail %) "s" 1 {:every-ms 86400000})]
   :queue-options   ["GET /_queues/mail/options" #(q/options (mail %))]
   :list-jobs       ["GET /_queues/mail/jobs" #(q/jobs (mail %))]
   :count-jobs      ["GET /_queues/mail" #(deref (mail %))]
   :list-letters    ["GET /_queues/mail/dead" #(q/jobs (q/dead-letters (mail %)))]
   :finish-job      [(take-and "DELETE /_queues/mail/jobs/%s") #(q/done!! (take! %)) add-job]
   :dead-letter     [(take-and "POST /_queues/mail/jobs/%s/dead") #(q/dead!! (take! %) "broken") add-job]
   :configure-queue [["PATCH /_queues/mail/options" {:attempts 7}] #(q/configure!! (mail %) {:attempts 8})]
   :cancel          ["POST /_queues/mail/cancel?id=x" #(q/cancel!! (mail %) "x")]
   :reschedule      ["POST /_queues/mail/reschedule?id=x&delay=1" #(q/reschedule!! (mail %) "x" {:delay-ms 1})]
   :unschedule      ["DELETE /_queues/mail/schedules/s" #(q/unschedule!! (mail %) "s")]
   :retry-letters   ["POST /_queues/mail/dead/retry" #(q/retry-dead!! (mail %)) add-letter]
   :purge           ["POST /_queues/mail/purge" #(q/purge!! (mail %))]
   :delete-queue    ["DELETE /_queues/mail" #(q/delete!! (mail %))]
   :enqueue-longer  ["POST /_queues/mail2" #(q/put!! (q/queue % "mail2") 1)]
   :enqueue-keyword ["POST /_queues/:mail?keys=edn" #(q/put!! (q/queue % :mail) 1)]
   :append          ["POST /_logs/events" #(q/append!! (events %) 1)]
   :log-options     ["GET /_logs/events/options" #(q/options (events %))]
   :list-readers    ["GET /_logs/events/readers" #(q/readers (events %))]
   :read-log        ["GET /_logs/events"
                     #(with-open [^Closeable reader (q/reader (events %) (str (random-uuid)))] (first reader))
                     #(q/append!! (events %) 1)]
   :forget-reader   ["DELETE /_logs/events/readers/r" #(q/forget!! (events %) "r")]
   :configure-log   [["PATCH /_logs/events/options" {:keep {:count 70}}]
                     #(q/configure!! (events %) {:keep {:count 80}})]
   :delete-log      ["DELETE /_logs/events?all=true" #(q/delete!! (events %))]))

(def ^:private read-raw [:get-raw :list-raw])
(def ^:private all-raw [read-raw :put-raw :get-other-raw :put-other-raw])
(def ^:private locks [:lock :longer-lock :other-lock])
(def ^:private produce [:enqueue])
(def ^:private read-queue [:queue-options :list-jobs :count-jobs :list-letters])
(def ^:private consume [:finish-job :dead-letter])
(def ^:private manage-jobs [:cancel :reschedule :schedule :unschedule :purge])
(def ^:private administer [manage-jobs :configure-queue :retry-letters :delete-queue])
(def ^:private inspect-log [:log-options :list-readers])
(def ^:private administer-log [:forget-reader :configure-log :delete-log])

(def ^:private cases
  "A token's grants, what they allow on both ports, and what they allow only over HTTP. All else must be denied."
  [[{}                                       []]
   [{:admin true}                            (keys actions)]
   [{:metrics true}                          []]
   [{:query_groups ["g"], :submit_groups ["g"]} []]
   [{:read ["a/"]}                           read-raw]
   [{:write ["a/"]}                          [:put-raw]]
   [{:read_keys ["a/"]}                      read-raw]
   [{:read_keys [""], :write_keys [""]}      all-raw]
   [{:read_keys ["_"], :write_keys ["_"]}    []]
   [{:read_edn ["a/"], :write_edn ["a/"]}    [:get-typed :put-typed]]
   [{:locks ["order-"]}                      [:lock]]
   [{:lock_prefixes ["order-"]}              [:lock :longer-lock]]
   [{:queues ["mail"]}                       [produce read-queue consume administer]]
   [{:produce_queues ["mail"]}               [produce :queue-options]]
   [{:produce_queues [":mail"]}              [:enqueue-keyword]]
   [{:consume_queues ["mail"]}               [read-queue consume]]
   [{:administer_queues ["mail"]}            [produce read-queue administer]]
   [{:logs ["events"]}                       [:append inspect-log :read-log administer-log]]
   [{:produce_logs ["events"]}               [:append inspect-log]]
   [{:consume_logs ["events"]}               [inspect-log :read-log :forget-reader]]
   [{:administer_logs ["events"]}            [inspect-log :read-log administer-log]]

   ;; Raw prefixes of _queues/ and _logs/ apply only over HTTP: `reaches_by_path` in the engine.
   [{:read ["_queues/mail" "_logs/e"]}       [] [read-queue inspect-log :read-log]]
   [{:write ["_queues/mail" "_locks/"]}      [] [produce consume administer :enqueue-longer]]
   [{:read [""], :write [""]}                all-raw]

   ;; A client takes these steps itself, so it needs the right to read, and to write a reader's position.
   [{:read_edn ["nil"]}                      [:get-typed read-queue inspect-log] [:read-log]]
   [{:write_edn ["nil"]}                     [:put-typed produce manage-jobs :enqueue-longer :enqueue-keyword]
    [locks consume :configure-queue :retry-letters :delete-queue :append administer-log]]])

(defn- over-http [server request]
  (let [status (cond (fn? request)     (request server)
                     (vector? request) (api/status server (first request) :body (second request))
                     :else             (api/status server request))]
    (case (long status), (200 201 204 404) :allowed, 403 :denied, status)))

(defn- through-client [store f]
  (try (f store)
       :allowed
       (catch ExceptionInfo e (if (= :raft/denied (:error (ex-data e))) :denied e))))

(deftest both-ports-allow-what-the-table-says-and-nothing-else
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [member  (qt/node cluster "a")
          admin   (api/serve member :admin-token api/admin)
          ;; Each takes a second.
          servers (mapv #(future (api/with-token admin (first %))) cases)]
      (doseq [[[grants both http-only] server] (map vector cases (map deref servers))]
        (with-open [store (qt/client cluster {:token (:token server)})]
          (doseq [[action [request f prepare]] actions
                  :let [expected (fn [allowed] (if (some #{action} (flatten allowed)) :allowed :denied))
                        prepare  (or prepare identity)]]
            (prepare member)
            (is (= (expected [both http-only]) (over-http server request)) (pr-str [grants action :http]))
            (prepare member)
            (is (= (expected [both]) (through-client store f)) (pr-str [grants action :client]))))))))

;; Regression: such a key held its lock for good, even after the token was revoked.
(deftest a-lock-prefix-allows-no-key-that-outlasts-its-session
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [admin (api/serve (qt/node cluster "a") :admin-token api/admin)
          k     [:quorate.locks/line "order-1" (random-uuid)]]
      (with-open [store (qt/client cluster {:token (:token (api/with-token admin {:lock_prefixes ["order-"]}))})]
        (are [expected f] (= expected (through-client store f))
          :denied  #(kv/put!! % k {})
          :denied  #(kv/put!! % k {} {:ttl-ms 86400000})
          :denied  #(kv/put!! % [:quorate.locks/line "order-1" "junk"] {} {:while-alive? true})
          :denied  #(kv/delete-range!! % [:quorate.locks/line "order-1"])
          :allowed #(kv/put!! % k {} {:while-alive? true})
          :allowed #(kv/delete!! % k))))))
