(ns quorate.ring.locks-test
  "Locks over HTTP, against each other and against JVM holders."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [clojure.test.check :as check]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.cli.lease :as lease]
            [quorate.cli.locks :as cli-locks]
            [quorate.cli.child :as child]
            [quorate.cli.support :as support]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.locks.entries :as entries]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.ring :as ring]
            [quorate.ring.api :as api :refer [call data status text]]
            [quorate.ring.api.tickets :as tickets]
            [quorate.ring.client :refer [quorate]]
            [quorate.spi :as spi]
            [quorate.test :as qt]
            [quorate.tools.http :as http])
  (:import (clojure.lang ExceptionInfo)
           (java.io IOException)
           (java.net Socket)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store*)
(def ^:private ^:dynamic *http*)

(use-fixtures :once (fn [tests]
                      (with-open [cluster (qt/cluster 1 api/patient)]
                        (binding [*store* (qt/node cluster "a"), *http* (api/serve (qt/node cluster "a"))]
                          (tests)))))

(defn- renew [http lease & [query]] (call http (str "PUT " (:location lease) query)))
(defn- release [http lease] (status http (str "DELETE " (:location lease))))
(defn- waiters? [store lock-name n] (eventually #(= n (count (:waiters (l/info store lock-name))))))

(deftest http-and-jvm-contenders-take-turns-in-order
  (let [first-grant (l/acquire!! *store* :order {:note {:n 1}})
        waiter      (call *http* "POST /_locks/:order?keys=edn&ttl=600&note=curl")
        last-grant  (l/acquire! *store* :order)]
    (is (= [202 {:held false, :ahead 1, :ttl 600}] [(:status waiter) (dissoc (:json waiter) :ticket)]))
    (is (waiters? *store* :order 2))
    (is (= 202 (:status (renew *http* waiter))) "renewing keeps its place")
    (is (= {:holders [{:server "a", :note_edn "{:n 1}"}]
            :waiters [{:server "http", :holder "HTTP client (from 127.0.0.1)", :ttl 600, :note "curl"} {:server "a"}]}
           (update-vals (data *http* "GET /_locks/:order?keys=edn") (partial map #(dissoc % :token :since)))))
    (is (some #{":order"} (str/split-lines (quorate (:url *http*) "locks" "--keys" "edn"))))
    (is (re-find #"\nwaiter \d+ HTTP client \(from 127.0.0.1\) curl\n"
                 (quorate (:url *http*) "locks" ":order" "--keys" "edn")))
    (let [polls (doall (repeatedly 2 #(future (renew *http* waiter "?wait=20"))))
          _     @(l/release! first-grant)
          token (:token (:json @(first polls)))]
      (is (= [200 200] (map (comp :status deref) polls)))
      (is (not (realized? last-grant)))
      (is (= [204 410 410] [(release *http* waiter) (release *http* waiter) (:status (renew *http* waiter))]))
      (is (< (:token first-grant) token (:token @last-grant))))))

(deftest a-holder-is-not-shown-as-holding-since-it-began-to-wait
  (let [[holder waiter] (doall (repeatedly 2 #(call *http* "POST /_locks/since?ttl=600")))
        since           #(some-> (data *http* "GET /_locks/since") :holders first :since
                                 java.time.Instant/parse inst-ms)
        _               (release *http* holder)
        released-ms     (System/currentTimeMillis)]
    (is (nil? (since)))
    (is (= 200 (:status (renew *http* waiter))))
    (is (<= released-ms (long (since))))))

(deftest the-lock-command-says-which-process-holds-the-lock
  (let [note (promise)]
    (with-redefs [child/start (let [start child/start]
                                (fn [& arguments]
                                  (deliver note (:note (first (:holders (l/info *store* "who")))))
                                  (apply start arguments)))]
      (support/output (:url *http*) "lock" "who" "--" "true" "a secret argument"))
    (is (re-matches (re-pattern (str "quorate lock, pid " (.pid (java.lang.ProcessHandle/current)) " on \\S+: true"))
                    (str (deref note 0 nil))))))

(deftest more-permits-do-not-admit-a-caller-beside-a-holder
  (let [holder (call *http* "POST /_locks/permits?ttl=600")
        waiter (call *http* "POST /_locks/permits?ttl=600&permits=2")]
    (is (= [true false] (map (comp :held :json) [holder waiter])))
    (release *http* holder)
    (is (= 200 (:status (renew *http* waiter))))
    (release *http* waiter)))

(deftest a-retried-acquisition-does-not-wait-behind-itself
  (let [ask   http/ask
        calls (atom 0)
        lease (with-redefs [http/ask #(let [answer (apply ask %&)]
                                        (if (= 1 (swap! calls inc)) {:error "the response was lost"} answer))]
                (lease/open [(:url *http*) (:url *http*)] "retried" 600 {}))]
    (is (some? (:token @(:state lease))))
    (is (nil? (lease/close! lease)))
    (is (= {:holders [], :waiters []} (l/info *store* "retried")))))

(deftest a-waiter-outlasts-an-outage-longer-than-a-short-ttl
  (let [outcome #(try (#'cli-locks/await-lock {:ttl-ms 3000, :state (atom {:renewed-ms (- (lease/now-ms) %)})}
                                              (java.util.ArrayDeque.) 0)
                      (catch ExceptionInfo e (ex-message e)))]
    (is (re-find #"held by others" (outcome 4000)))
    (is (re-find #"not acquired" (outcome 60000)))))

(deftest a-holder-does-not-read-the-wait-queue
  (let [holder (call *http* "POST /_locks/cheap?ttl=600")
        prefix (seq (entries/prefix (entries/lock-id "cheap")))
        scan   entries/scan
        scans  (atom 0)]
    (with-redefs [entries/scan #(do (when (= prefix (seq %2)) (swap! scans inc)) (scan %1 %2 %3))]
      (is (= [200 201 0] [(:status (renew *http* holder))
                          (status *http* (str "PUT /cheap?while=" (:ticket (:json holder))))
                          @scans]))
      (is (= [202 1] [(status *http* "POST /_locks/cheap?ttl=600") @scans])))))

(deftest a-release-wakes-the-waiter-even-after-it-retried
  (let [grant   (l/acquire!! *store* "wake")
        lease   @(spi/enqueue-lock! *store* "wake" {:ttl-ms 600000, :permits 1} 60000)
        await!  #(spi/await-lock! *store* @(spi/renew-lock! *store* lease 60000) 600000)
        earlier (await!)
        retried (await!)]
    (future-cancel earlier)
    (is (not (future-done? retried)))
    (l/release! grant)
    (is (nil? (deref retried 60000 :asleep)))))

(deftest expired-holders-and-waiters-get-410
  (let [grant  (l/acquire!! *store* "busy")
        ;; On an overloaded machine, a ticket may expire before it is returned.
        join   (fn [line] (eventually #(let [lease (call *http* line)] (when (:location lease) lease))))
        waiter (join "POST /_locks/busy?ttl=1")
        holder (join "POST /_locks/idle?ttl=1")]
    (is (= [202 200] (map :status [waiter holder])))
    (is (< (:token (:json holder)) (:token (l/acquire!! *store* "idle"))))
    (is (waiters? *store* "busy" 0))
    @(l/release! grant)
    (is (= [410 410] (map #(:status (renew *http* %)) [waiter holder])))
    (is (= 410 (status *http* (str "PUT /late?while=" (:ticket (:json holder))))))
    (is (= {:holders [], :waiters []} (l/info *store* "busy")))))

(deftest a-semaphore-counts-both-kinds-of-holders
  (let [grant  (l/acquire!! *store* "two" {:permits 2})
        leases (mapv (fn [_] (call *http* "POST /_locks/two?permits=2&ttl=600")) (range 2))]
    (is (= [200 202] (map :status leases)))
    @(l/release! grant)
    (is (= 200 (:status (renew *http* (second leases)))))
    (is (nil? (l/acquire!! *store* "two" {:permits 2, :timeout-ms 0})))))

(deftest a-position-is-counted-across-pages
  (let [grants (mapv (fn [_] (l/acquire! *store* "many" {:permits 1100})) (range 1100))]
    (run! deref grants)
    (is (= 1100 (:ahead (data *http* "POST /_locks/many?permits=1100&ttl=600"))))))

(deftest only-the-holder-passes-a-fence
  (let [[holder waiter] (mapv (fn [_] (call *http* "POST /_locks/a%2F\"é?ttl=600")) (range 2))
        fence  #(str "while=" (:ticket (:json %)))
        writes (fn [lease v]
                 (mapv (fn [[line body]] (status *http* (str line (fence lease)) :body body))
                       [["PUT /f?" v] ["DELETE /f?"] ["POST /_keys?" {:key "f", :value v}]
                        ["POST /_txn?keys=edn&" {:then [{:add ":fenced"}]}]]))]
    (is (= [201 204 200 200] (writes holder "held")))
    (is (= [409 409 409 409] (writes waiter "waiting")))
    (is (= 412 (status *http* (str "PUT /f?" (fence holder)) :headers {"If-None-Match" "*"})))
    (is (= 0 (:failed_condition (data *http* (str "POST /_txn?" (fence holder))
                                      :body {:if [{:key "f", :exists false}]}))))
    (testing "a lock that is lost between the check and the write"
      (let [fence! spi/lock-fence!]
        (with-redefs [spi/lock-fence! (fn [& arguments]
                                        (let [checked (doto (apply fence! arguments) deref)]
                                          @(apply spi/release-lock! arguments)
                                          checked))]
          (is (= 410 (status *http* (str "DELETE /f?" (fence holder))))))))
    (is (= [410 410 410 410] (writes holder "released")))
    (testing "a fence is never ignored"
      (doseq [line ["PUT /f?while=" "PUT /f?while" "PUT /f?while=7" (str "POST /_queues/q?" (fence waiter))]]
        (is (= 400 (status *http* line)) line)))
    (is (= ["held" "1"] (map #(text *http* %) ["GET /f" "GET /:fenced?keys=edn"])))))

(deftest invalid-requests-join-no-queue
  (doseq [target ["x?ttl=0" "x?ttl=86401" "x?wait=21" "x?permits=0" "x?for=1" "x?id=1" "{}?keys=edn"
                  "[:quorate.queues%2Freader 1 2]?keys=edn" (str/join (repeat 513 "x"))]]
    (is (= 400 (status *http* (str "POST /_locks/" target))) target))
  (is (empty? (:holders (l/info *store* "x"))))
  (is (= 200 (status *http* (str "POST /_locks/" (str/join (repeat 512 "\"")) "?ttl=600"))) "the longest Location"))

(deftest tickets-round-trip-and-damaged-ones-are-client-errors
  (let [redeem #(try (tickets/redeem {:store {:kv *store*}} %)
                     (catch ExceptionInfo e
                       (when-not (#{:ring/request :raft/unreadable} (:error (ex-data e))) (throw e))))
        result (check/quick-check
                500
                (prop/for-all [x (gen/one-of [gen/string (gen/vector gen/keyword)]), id gen/uuid
                               token (gen/large-integer* {:min 0}), at (gen/choose 0 999), c gen/char-ascii]
                  (let [lease  {:name x, :edn (pr-str x), :id id, :token token}
                        ticket (tickets/ticket lease)]
                    (redeem (str/join (assoc (vec ticket) (mod at (count ticket)) c)))
                    (= lease (redeem ticket))))
                :seed 1, :max-size 20)]
    (is (:pass? result) result)))

(deftest a-waiter-that-never-gets-its-ticket-leaves-the-queue
  (l/acquire!! *store* "gone")
  (with-open [server (ring/serve *store* {:port 0})]
    (with-open [socket (Socket. "127.0.0.1" (int (:port server)))]
      (.write (.getOutputStream socket)
              (.getBytes "POST /_locks/gone?wait=20&ttl=600 HTTP/1.1\r\nHost: localhost\r\n\r\n"))
      (is (waiters? *store* "gone" 1)))
    (is (waiters? *store* "gone" 0) "the client disconnected")
    (let [waiting (future (try (status {:url (:url server)} "POST /_locks/gone?wait=20&ttl=600")
                               (catch IOException _ :dropped)))]
      (is (waiters? *store* "gone" 1))
      (.close server)
      ;; A stopping server waits only briefly for its responses.
      (is (#{503 :dropped} @waiting))))
  (is (waiters? *store* "gone" 0) "the server stopped"))

(deftest a-ticket-needs-its-secret-and-the-right-to-its-lock
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [store  (qt/node cluster "a")
          admin  (api/serve store :admin-token api/admin)
          owner  (api/with-token admin {:name "owner", :locks ["\"l\""]})
          other  (api/with-token admin {:locks ["\"other\""], :write [""]})
          lease  (call owner "POST /_locks/l?ttl=600")
          {:keys [ticket token]} (:json lease)
          forged {:location (str "/_locks/l/" (tickets/ticket {:token token, :id (random-uuid), :edn "\"l\""}))}]
      (doseq [line [(str "PUT " (:location lease)) (str "DELETE " (:location lease)) (str "PUT /k?while=" ticket)
                    (str "DELETE /_locks/other/" ticket) "GET /_locks/l" "POST /_locks/l"]]
        (is (= 403 (status other line)) line))
      (is (= [["l"] []] (map #(:locks (data % "GET /_locks")) [owner other])))
      (is (= [410 410] [(:status (renew owner forged)) (release owner forged)]))
      (let [waiting (future (status owner "POST /_locks/l?wait=20&ttl=600"))]
        (is (waiters? store "l" 1))
        (is (= [204 204] [(status admin "DELETE /_tokens/owner") (release admin lease)]))
        (is (= 401 @waiting) "a revoked token gets no lock")
        (is (l/acquire!! store "l"))))))

(deftest http-and-a-jvm-client-exclude-each-other
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [client (qt/client cluster api/patient)
          http   (api/serve (qt/node cluster "a"))
          grant  (l/acquire!! client "l")
          lease  (call http "POST /_locks/l?ttl=600")]
      (is (= 202 (:status lease)))
      @(l/release! grant)
      (is (= 200 (:status (renew http lease))))
      (is (nil? (l/acquire!! client "l" {:timeout-ms 0})))
      (is (= 201 (status http (str "PUT /k?while=" (:ticket (:json lease))) :body "v")))
      (is (= "v" (slurp (:value (kv/get!! (kv/raw client) "k")))))
      (release http lease)
      (is (l/acquire!! client "l")))))

(deftest an-admin-evicts-exactly-the-holder-that-it-names
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [store  (qt/node cluster "a")
          admin  (api/serve store :admin-token api/admin)
          user   (api/with-token admin {:lock_prefixes ["l"]})
          lease  (call user "POST /_locks/l?ttl=86400")
          lost   (promise)
          waiter (l/acquire! store "l" {:on-lost #(deliver lost %)})
          evict  #(status %1 (str "DELETE /_locks/l?fencing_token=" %2))
          token  (:token (:json lease))]
      (is (waiters? store "l" 1))
      (is (= [403 400 400] [(evict user token) (evict admin "x") (status admin "DELETE /_locks/l")]))
      (is (= [204 404] [(evict admin token) (evict admin token)]))
      (is (= 410 (:status (renew user lease))))
      (is (l/held? (deref waiter 60000 nil)) "repeating the request has not evicted the next holder")
      (is (= 204 (evict admin (:token @waiter))))
      (is (some? (deref lost 60000 nil)))))
  (let [lease (call *http* "POST /_locks/:hung?keys=edn&ttl=600")]
    (quorate (:url *http*) "unlock" ":hung" (str (:token (:json lease))) "--keys" "edn")
    (is (not (l/locked? *store* :hung)))))

(deftest an-evicted-holder-is-told-and-fenced-off-wherever-it-runs
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [store (qt/node cluster "a")
          http  (api/serve store)]
      (doseq [[holder lock-name] [[store [:stuck 1]] [(qt/client cluster) "a/b"]]]
        (let [lost   (promise)
              grant  (l/acquire!! holder lock-name {:on-lost #(deliver lost %)})
              waiter (l/acquire! store lock-name)
              _      (is (waiters? store lock-name 1))
              [{listed :name, [{:keys [token]}] :holders}] (:details (data http "GET /_locks?keys=edn&details=true"))]
          (is (= 204 (status http (str "DELETE /_locks/" (http/escaped listed) "?keys=edn&fencing_token=" token))))
          (is (= :locks/lost (clusters/error-of (kv/put!! holder :k 1 {:while grant}))))
          (is (some? (deref lost 60000 nil)))
          (is (true? @(l/release! (deref waiter 60000 nil)))))))))

(deftest contenders-on-all-servers-exclude-each-other-and-survive-a-failover
  (with-open [cluster (clusters/start 3 api/patient)]
    (let [https    (into {} (for [server ["a" "b" "c"]] [server (api/serve (qt/node cluster server))]))
          history  (atom [])
          work     (fn [token] (swap! history conj token) (Thread/sleep 5) (swap! history conj token))
          via-jvm  #(let [grant (l/acquire!! (qt/node cluster %) "l")] (work (:token grant)) @(l/release! grant))
          via-http #(loop [lease (call (https %) "POST /_locks/l?ttl=600&wait=20")]
                      (if (= 202 (:status lease))
                        (recur (renew (https %) lease "?wait=20"))
                        (do (work (:token (:json lease)))
                            (is (= 204 (release (https %) lease))))))]
      (run! deref (vec (for [server (keys https), turn [via-jvm via-http]] (future (dotimes [_ 8] (turn server))))))
      (is (= 48 (count (set @history))))
      (is (= (sort @history) @history) "no overlap, and fencing tokens increase")
      (let [leader          (eventually #(qt/leader cluster))
            lease           (call (https leader) "POST /_locks/l?ttl=600")
            [survivor http] (first (dissoc https leader))
            cut-off         (api/serve (qt/node cluster leader) :timeout-ms 500, :assume-no-tokens? true)]
        (qt/partition! cluster [leader])
        (is (= 503 (:status (renew cut-off lease))) "a server without a quorum confirms no lock")
        (is (eventually #(= (:json lease) (:json (renew http lease)))))
        (is (nil? (l/acquire!! (qt/node cluster survivor) "l" {:timeout-ms 0})))
        (is (= 201 (status http (str "PUT /k?keys=text&while=" (:ticket (:json lease))) :edn "1")))
        (is (= 1 (:value (kv/get!! (qt/node cluster survivor) "k"))))
        (qt/heal! cluster)))))
