(ns quorate.ring.management-test
  "Managing queues, jobs, logs and expiry over HTTP, and the rights that it needs."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.ring.formats.times :as times]
            [quorate.ring.json :as json]
            [quorate.ring.openapi :as openapi]
            [quorate.ring.servers :as servers]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.io File)
           (java.net URLEncoder)
           (java.time Instant LocalDate ZoneOffset)
           (java.util Random)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *node* nil)
(def ^:private ^:dynamic *server* nil)
(def ^:private ^:dynamic *token* nil)

(def ^:private retired? (atom false))
(def ^:private later "2099-01-31T09:00:00Z")

(defn- read-old [x]
  (if @retired? (throw (IllegalStateException. "retired")) (tagged-literal 'app/old x)))

(use-fixtures :once
  (fn [tests]
    (with-open [cluster (qt/cluster 1 {:default-command-timeout 30000, :readers {'app/old read-old}})]
      (let [node   (qt/node cluster "a")
            server (servers/server node :command-timeout-ms 30000)]
        (binding [*node* node, *server* server, *token* (servers/admin! server nil "ops")]
          (tests))))))

(defn- ask [method target & [body]]
  (servers/ask *server* method target :token *token*, :body (cond-> body (map? body) json/write)))

(def ^:private status (comp :status ask))

(defn- data [& request]
  (let [{:keys [status text]} (apply ask request)]
    (is (= 200 status) (str (second request) " " text))
    (json/read text)))

(defn- location [response] (get-in response [:headers "Location"]))
(defn- escaped [^String text] (URLEncoder/encode text "UTF-8"))
(defn- jobs [target] (get (data :get target) "jobs"))

(defn- dead-letter! [path body]
  (is (= 201 (status :post path body)))
  (is (= 204 (status :post (str (location (ask :post (str path "/take"))) "/dead") "why"))))

(defn- token
  "Creates a token, and waits until it has reached the server's cache."
  [token-name rights]
  (let [made (get (json/read (:text (ask :post "/_tokens" (assoc rights :name token-name)))) "token")]
    (is (eventually #(= 200 (servers/status *server* :get "/_explain" :token made))))
    made))

(defn- routes-of
  "`[method target]` of every route for the queue and the log called `target-name`."
  [target-name]
  (for [[path operations] (:paths openapi/description)
        :when  (re-find #"^/_(queues|logs)/" path)
        method (keys operations)]
    [(keyword method) (-> path (str/replace "{name}" target-name) (str/replace #"[{}]" ""))]))

(deftest reading-and-taking-create-nothing
  (let [stored (fn [] [(map :prefix (kv/declared!! *node*)) (kv/count-keys!! *node* [:quorate.queues/options])])
        before (stored)]
    (doseq [[method target] (routes-of "unknown")
            :when (and (= :get method) (not (str/ends-with? target "/job")))]
      (data :get target))
    (is (= 0 (get (data :get "/_queues/unknown") "count")))
    (are [expected method target] (= expected (status method target))
      204 :post   "/_queues/unknown/take"
      204 :post   "/_queues/unknown/dead/take"
      200 :post   "/_queues/unknown/purge"
      404 :get    "/_queues/unknown/job?id=x"
      404 :delete "/_queues/unknown"
      200 :get    "/_logs/unknown?after=last"
      404 :delete "/_logs/unknown?all=true")
    (is (= before (stored)))))

(deftest stored-options-apply-until-the-queue-is-deleted
  (let [queue    (q/queue *node* "opts" {:attempts 1})
        listed?  #(some #{"opts"} (get (data :get "/_queues") "queues"))
        take!    #(ask :post "/_queues/opts/take")]
    (is (= 204 (status :patch "/_queues/opts/options" {:limit {:count 1}})))
    (is (= {:attempts 1, :limit {:count 1}} (select-keys (q/options queue) [:attempts :limit])))
    (is (= 204 (status :patch "/_queues/opts/options" (data :get "/_queues/opts/options"))))
    (is (= 201 (status :post "/_queues/opts" "a")))
    (is (= 503 (servers/status (servers/server *node* :command-timeout-ms 300) :post "/_queues/opts" :token *token*)))
    (is (= 204 (status :post (str (location (take!)) "/release"))))
    (let [again (take!)]
      (is (= "1" (get-in again [:headers "Attempt"])))
      (is (= 204 (status :post (str (location again) "/retry")))))
    (is (= 1 (get (data :get "/_queues/opts") "dead")))
    (is (= 204 (status :patch "/_queues/opts/options" {:attempts nil})))
    (is (= 204 (status :patch "/_queues/opts/options" (data :get "/_queues/opts/options"))))
    (is (= [25 true 0.2] (map (data :get "/_queues/opts/options") ["attempts" "default_attempts" "retry_jitter"])))
    (is (listed?))
    (is (= 204 (status :delete "/_queues/opts")))
    (is (= [nil []] [(listed?) (jobs "/_queues/opts/dead")]))))

(deftest jobs-are-listed-rescheduled-and-cancelled
  (let [put    #(get-in (ask :post (str "/_queues/jobs?id=x" %1) %2) [:headers "Job-Status"])
        _      (is (= ["added" "duplicate" "replaced"]
                      [(put "" "a") (put "" "b") (put "&replace=true&at=2099-01-31T10:00:00+01:00" "c")]))
        number (:text (ask :post "/_queues/jobs" "d"))
        page   (data :get "/_queues/jobs/jobs?limit=1")]
    (is (= [{"id" "x", "state" "delayed", "attempts" 0, "at" later, "value" "c"}] (page "jobs")))
    (is (= [{"ref" number, "state" "ready", "attempts" 0, "value" "d"}]
           (jobs (str "/_queues/jobs/jobs?cursor=" (page "next")))
           (jobs "/_queues/jobs/jobs?state=ready")))
    (is (= [404 204 404] (mapv #(status :post (str "/_queues/jobs/cancel?" % "=" number)) ["id" "ref" "ref"])))
    (is (= 204 (status :post "/_queues/jobs/reschedule?id=x&delay=3600")))
    (is (pos-int? (get (data :get "/_queues/jobs/job?id=x") "due_in_ms")))
    (is (= 204 (status :post "/_queues/jobs/reschedule?id=x&delay=0")))
    (let [held (location (ask :post "/_queues/jobs/take"))]
      (is (= 404 (status :post "/_queues/jobs/reschedule?id=x&delay=9")))
      (ask :post "/_queues/jobs" "e")
      (is (= {"purged" 1} (data :post "/_queues/jobs/purge")))
      (is (= [204 410] [(status :post "/_queues/jobs/cancel?id=x") (status :delete held)])))))

(deftest dead-letters-are-read-taken-retried-and-purged
  (run! #(dead-letter! "/_queues/mail" %) ["a" "b" "c" "d" "e"])
  (let [[a b c] (jobs "/_queues/mail/dead")
        taken   (ask :post "/_queues/mail/dead/take")]
    (is (= {"queue" "mail", "reason" "why", "job" {"attempts" 1, "value" "a"}}
           (update (json/read (:text taken)) "job" dissoc "ref")))
    (is (= (json/read (:text taken)) (dissoc a "ref" "state" "attempts" "failed_at")))
    (is (= 204 (status :delete (location taken))))
    (is (= 204 (status :post (str "/_queues/mail/dead/cancel?ref=" (escaped (b "ref"))))))
    (is (= {"retried" 1} (data :post (str "/_queues/mail/dead/retry?ref=" (escaped (c "ref")))))))
  (testing "a letter that fails in turn"
    (is (= 204 (status :post (str (location (ask :post "/_queues/mail/dead/take")) "/dead"))))
    (is (= 1 (count (jobs "/_queues/mail/dead/dead"))))
    (is (= 404 (status :post "/_queues/mail/dead/dead/take")))
    (is (= {"purged" 1} (data :post "/_queues/mail/dead/purge")))
    (is (= {"retried" 1} (data :post "/_queues/mail/dead/dead/retry") (data :post "/_queues/mail/dead/retry"))))
  (is (= [["c" 0] ["d" 0]] (map #(map % ["value" "attempts"]) (jobs "/_queues/mail/jobs")))))

(deftest schedules-enqueue-jobs
  (is (= {"next" later} (data :put (str "/_queues/ticks/schedules/a?every=60&start=" later) "never")))
  (data :put "/_queues/ticks/schedules/b?cron=0+3+*+*+*&zone=Europe/Berlin" "tick")
  (is (= [{"id" "a", "every_ms" 60000, "start" later, "value" "never"}
          {"id" "b", "cron" "0 3 * * *", "zone" "Europe/Berlin", "value" "tick"}]
         (map #(dissoc % "next") (get (data :get "/_queues/ticks/schedules") "schedules"))))
  (data :put "/_queues/ticks/schedules/b?every=1" "tick")
  (let [job (eventually #(first (jobs "/_queues/ticks/jobs")))]
    (is (= "tick" (get (data :get (str "/_queues/ticks/job?ref=" (escaped (job "ref")))) "value"))))
  (is (= [204 404] (repeatedly 2 #(status :delete "/_queues/ticks/schedules/b")))))

(deftest names-from-clojure-keep-their-type
  (let [queue (q/queue *node* "names" {:dead :failed})
        path  "/_queues/names/schedules"]
    (is (= 204 (status :patch "/_queues/names/options" (data :get "/_queues/names/options"))))
    (is (= :failed (:dead (q/options queue))))
    (run! #(q/schedule!! queue % 1 {:cron "@yearly"}) [:a :b :c])
    (is (= [[":a" ":b"] [":c"]]
           (for [page (take 3 (iteration #(data :get (str path "?limit=2" (some->> % escaped (str "&cursor="))))
                                         :kf #(get % "next")))]
             (map #(% "ref") (page "schedules")))))
    (data :put (str path "/:b?edn=true&every=3600"))
    (is (= [404 204] (mapv #(status :delete (str path "/:a" %)) ["" "?edn=true"])))
    (is (= [[:b 3600000] [:c nil]] (map (juxt :id :every-ms) (q/schedules queue))))))

(deftest a-malformed-letter-does-not-block-a-retry
  (q/put!! (q/dead-letters (q/queue *node* "odd")) {:queue "odd", :job 1, :id "x", :bytes 1})
  (dead-letter! "/_queues/odd" "a")
  (is (= {"retried" 2} (data :post "/_queues/odd/dead/retry"))))

(deftest logs-are-configured-inspected-and-deleted
  (let [log (q/log *node* "events")]
    (is (= 204 (status :patch "/_logs/events/options" {:keep {:count 2}})))
    (is (= {"keep" {"count" 2}} (data :get "/_logs/events/options")))
    (run! #(.close (q/reader log %)) ["audit" :billing])
    (run! #(ask :post "/_logs/events" %) ["a" "b" "c"])
    (is (eventually #(= 2 (get (data :get "/_logs/events/stats") "count"))))
    (is (= #{{"name" "audit", "behind" 2} {"edn" ":billing", "behind" 2}}
           (set (map #(dissoc % "offset") (get (data :get "/_logs/events/readers") "readers")))))
    (is (= [204 404 204] (mapv #(status :delete (str "/_logs/events/readers/" %))
                               ["audit" ":billing" ":billing?edn=true"])))
    (is (= [400 204] (mapv #(status :delete (str "/_logs/events" %)) ["" "?all=true"])))
    (is (not (q/exists? log)))))

(deftest clojure-values-round-trip-as-edn
  (let [queue (q/queue *node* "typed")
        day   (LocalDate/of 2028 2 29)]
    (q/put!! queue {:day day, :data (byte-array [1 2])})
    (is (= 201 (servers/status *server* :post "/_queues/typed" :token *token*
                               :headers {"content-type" "application/edn"}
                               :body (:text (ask :post "/_queues/typed/take?for=3600")))))
    (is (= {:day day, :data [1 2]} (some-> (q/take!! queue {:timeout-ms 1}) deref (update :data vec))))))

(deftest undecodable-values-block-nothing
  (reset! retired? false)
  (q/put!! (q/queue *node* "old") (tagged-literal 'app/old 1))
  (q/append!! (q/log *node* "old") (tagged-literal 'app/old 1))
  (reset! retired? true)
  (is (get-in (data :get "/_logs/old") ["entries" 0 "undecodable"]))
  (is (get-in (jobs "/_queues/old/jobs") [0 "undecodable"]))
  (let [taken (ask :post "/_queues/old/take")]
    (is (= [500 "app/old"] [(:status taken) (re-find #"app/old" (:text taken))]))
    (is (= 204 (status :post (str (location taken) "/dead")))))
  (is (get-in (data :post "/_queues/old/dead/take") ["job" "undecodable"])))

(deftest every-key-write-can-set-or-keep-an-expiry
  (doseq [[k write!] {"put"  #(ask :put (str "/put?" (str/join "&" (for [[k v] %] (str k "=" v)))) "v")
                      "txn"  #(ask :post "/_txn" {:then [(assoc % "put" "txn", "value" "v")]})
                      "bulk" #(ask :post "/_keys" (assoc % "key" "bulk", "value" "v"))}
          :let [after (fn [expiry]
                        (is (#{200 201} (:status (write! expiry))))
                        (data :get (str "/_ttl/" k)))]]
    (is (= 404 (status :get (str "/_ttl/" k))))
    (is (= {"expires_at" later} (after {"expires_at" later, "keep_ttl" true}) (after {"ttl" 9, "keep_ttl" true})))
    (is (= ["ttl_ms"] (keys (after {"ttl" 3600}))))
    (is (= {} (after {})))
    (doseq [wrong [{"ttl" 9, "expires_at" later} {"expires_at" 9} {"keep_ttl" 1}]]
      (is (= 400 (:status (write! wrong)))))))

(deftest invalid-requests-are-refused
  (are [method target body] (= 400 (status method target body))
    :post   "/_queues/bad?replace=true"                  nil
    :post   (str "/_queues/bad?delay=1&at=" later)       nil
    :post   "/_queues/bad?at=2099-01-31T09:00"           nil
    :post   "/_queues/bad/cancel"                        nil
    :post   "/_queues/bad/cancel?id=1&ref=1"             nil
    :post   "/_queues/bad/cancel?ref=%5B"                nil
    :post   "/_queues/bad/cancel?ref=%7B%7D"             nil
    :post   "/_queues/bad/dead/retry?ref="               nil
    :post   "/_queues/bad/dead/retry?id=k"               nil
    :patch  "/_queues/bad/options"                       {:dead "bad"}
    :post   "/_queues/bad/dead/purge?ref=1"              nil
    :post   "/_queues/bad/reschedule?id=1"               nil
    :delete "/_queues/bad?id=1"                          nil
    :get    "/_queues/bad/jobs?state=dead"               nil
    :get    "/_queues/bad/jobs?cursor=!"                 nil
    :put    "/_queues/bad/schedules/s"                   nil
    :put    "/_queues/bad/schedules/s?cron=often"        nil
    :put    "/_queues/bad/schedules/s?every=1&zone=UTC"  nil
    :patch  "/_queues/bad/options"                       {:attempts 0}
    :patch  "/_queues/bad/options"                       {:limit 5}
    :patch  "/_queues/bad/options"                       {:dead ["other" "dead"]}
    :patch  "/_logs/bad/options"                         {:attempts 1}
    :get    "/_ttl/_tokens/ops"                          nil)
  (is (not (q/exists? (q/queue *node* "bad")))))

(deftest timestamps-round-trip-or-are-refused
  (let [random (Random. 1)]
    (dotimes [_ 300]
      (let [time    (Instant/ofEpochMilli (.nextLong random 1000 200000000000000))
            text    (str (.atOffset time (ZoneOffset/ofHours (.nextInt random -12 13))))
            damaged (doto (StringBuilder. text)
                      (.setCharAt (.nextInt random (count text)) (char (.nextInt random 128))))]
        (is (= time (times/instant "at" text)))
        (is (try (inst? (times/instant "at" (str damaged)))
                 (catch ExceptionInfo e (= 400 (:status (ex-data e))))))))))

(deftest every-route-needs-the-right-to-its-queue-or-log
  (doseq [path ["/_queues/mine" "/_queues/theirs" "/_logs/mine" "/_logs/theirs"]]
    (ask :post path "x"))
  (doseq [right [:read :write]]
    (binding [*token* (token (name right) {right ["_queues/mine" "_logs/mine" "mine"]})]
      (doseq [kind ["queues" "logs"]]
        (is (= {kind (if (= :read right) ["mine"] [])} (data :get (str "/_" kind)))))
      (doseq [owner           ["mine" "theirs"]
              [method target] (cons [:get (str "/_ttl/" owner)] (routes-of owner))]
        (is (= (and (= "mine" owner) (= (= :get method) (= :read right)))
               (not= 403 (status method target)))
            (str right method target))))))

(deftest the-dead-option-reaches-no-other-queue
  (let [own   ["_queues/shop"]
        shop  (token "shop" {:read own, :write own})
        queue (q/queue *node* "shop")]
    (dead-letter! "/_queues/bank" "secret")
    (ask :post "/_queues/bank" "secret")
    (binding [*token* shop]
      (is (= [403 204] (mapv #(status :patch "/_queues/shop/options" {:dead %}) ["bank" "shop-failed"])))
      (dead-letter! "/_queues/shop" "own")
      (is (= 1 (count (jobs "/_queues/shop/dead"))))
      (doseq [dead ["bank" ["bank" :dead]]]
        (q/configure!! queue {:dead dead})
        (doseq [[method target] (cons [:get "/_queues/shop/dead/dead"] (routes-of "shop"))
                :when (str/starts-with? target "/_queues/shop/dead")]
          (is (= 403 (status method target)) target))
        (is (= 204 (status :delete "/_queues/shop")))))
    (is (= {"count" 1, "dead" 1} (select-keys (data :get "/_queues/bank") ["count" "dead"])))))

(deftest the-server-does-not-look-inside-handles
  (let [files (filter #(.isFile ^File %) (file-seq (io/file "clj/server/quorate/ring")))]
    (is (seq files))
    (is (= [] (filter #(re-find #":inside" (slurp %)) files)))))
