(ns quorate.ring.queues-test
  "Queues and logs by HTTP, with the real engine."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [quorate.clusters :as clusters]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.ring.handler :as handler]
            [quorate.ring.http.server :as server]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.monitoring.metrics :as metrics])
  (:import (java.io ByteArrayInputStream)
           (java.net Socket)
           (java.util.concurrent ForkJoinPool)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store* nil)
(def ^:private ^:dynamic *handler* nil)

(use-fixtures :once
  (fn [tests]
    (clusters/with-directory
     (fn [directory]
       (let [store (kv-store/open {:name "a", :servers {"a" (first (clusters/free-addresses 1))}, :data-dir directory
                                   :command-timeout-ms 5000})]
         (try
           (raft/sync (:kv store) {:timeout-ms 20000})
           (binding [*store*   store
                     *handler* (handler/handler {:store-now          (constantly store)
                                                 :registry           (metrics/registry)
                                                 :command-timeout-ms 5000
                                                 :body-bytes-max     100000
                                                 :body-ms            5000
                                                 :executor           (ForkJoinPool/commonPool)})]
             (tests))
           (finally
             (kv-store/close store))))))))

(defn- ask
  "`[status text headers]`."
  [method target & [body headers]]
  (let [[uri query] (str/split target #"\?" 2)
        answer      (promise)]
    (*handler* {:request-method method, :uri uri, :query-string query, :headers (or headers {})
                :body (some-> ^String body (.getBytes "UTF-8") ByteArrayInputStream.)}
               #(deliver answer %) #(deliver answer {:raised %}))
    (let [{:keys [status headers ^bytes body]} (deref answer 25000 nil)]
      [status (some-> body (String. "UTF-8")) headers])))

(defn- job-path [[_ _ headers]] (get headers "Location"))

(deftest a-job-is-taken-by-one-client-and-ended-by-its-location
  (is (= 204 (first (ask :post "/_queues/mail/take"))) "nothing is there")
  (is (= 201 (first (ask :post "/_queues/mail" "first"))))
  (is (= 201 (first (ask :post "/_queues/mail" "{:n 2}" {"content-type" "application/edn; charset=utf-8"}))))
  (let [one (ask :post "/_queues/mail/take?for=30")
        two (ask :post "/_queues/mail/take")]
    (is (= [200 "first" 1] [(first one) (second one) (parse-long (get (last one) "Attempt"))]))
    (is (= [200 "{:n 2}" "application/edn"] [(first two) (second two) (get (last two) "Content-Type")]))
    (is (= 204 (first (ask :post "/_queues/mail/take"))) "each is taken")
    (is (= [204 nil] (take 2 (ask :delete (job-path one)))))
    (is (= 410 (first (ask :delete (job-path one)))) "only once")
    (is (= 204 (first (ask :post (str (job-path two) "/retry?delay=0")))))
    (is (= 410 (first (ask :delete (job-path two)))) "it went back")
    (let [again (ask :post "/_queues/mail/take?wait=5")]
      (is (= "2" (get (last again) "Attempt")))
      (is (= 204 (first (ask :post (str (job-path again) "/dead") "no use")))))
    (let [letter (q/take!! (q/queue (:kv *store*) ["mail" :dead]))]
      (is (= {:job {:n 2}, :reason "no use"} (select-keys @letter [:job :reason]))))
    (is (str/includes? (second (ask :get "/_queues/mail")) "\"count\":0"))))

(deftest a-job-whose-hold-cannot-be-written-goes-back
  (ask :post "/_queues/unheld" "job")
  (let [submit! entries/submit!
        calls   (atom 0)]
    ;; The first command is the take, the second one the hold.
    (with-redefs [entries/submit! (fn [& arguments]
                                    (if (= [:take 2]
                                           [(second arguments) (if (= :take (second arguments)) (swap! calls inc) 0)])
                                      (throw (ex-info "No room." {:error :raft/overloaded}))
                                      (apply submit! arguments)))]
      (is (= 503 (first (ask :post "/_queues/unheld/take"))))))
  (is (= [200 "job"] (take 2 (ask :post "/_queues/unheld/take?wait=5")))))

(deftest an-event-source-misses-nothing-before-its-first-event
  (doseq [[path write!] [["/_changes?prefix=sse/&wait=1" #(ask :put "/sse/1" "new")]
                         ["/_logs/sse?after=last&wait=1" #(ask :post "/_logs/sse" "new")]]]
    (let [headers {"accept" "text/event-stream"}
          id      (second (re-find #"id: (\S+)" (second (ask :get path nil headers))))]
      (is (some? id) path)
      (write!)
      (is (str/includes? (second (ask :get path nil (assoc headers "last-event-id" id))) "new") path))))

(deftest a-job-goes-back-when-its-time-is-up-and-a-client-can-wait-for-it
  (ask :post "/_queues/slow" "job")
  (is (= 200 (first (ask :post "/_queues/slow/take?for=1"))))
  (let [again (ask :post "/_queues/slow/take?wait=15")]
    (is (= [200 "job" "2"] [(first again) (second again) (get (last again) "Attempt")]))
    (is (= 204 (first (ask :delete (job-path again)))))))

(deftest jobs-have-ids-and-delays-and-names-need-escapes
  (is (= [201 "x"] (take 2 (ask :post "/_queues/a%2Fb?id=x" "1"))))
  (is (= [201 "x"] (take 2 (ask :post "/_queues/a%2Fb?id=x" "2"))))
  (is (= 201 (first (ask :post "/_queues/a%2Fb?delay=60" "later"))))
  (let [one (ask :post "/_queues/a%2Fb/take")]
    (is (= "1" (second one)))
    (is (str/starts-with? (job-path one) "/_queues/a%2Fb/jobs/"))
    (is (= 204 (first (ask :delete (job-path one))))))
  (is (= 204 (first (ask :post "/_queues/a%2Fb/take")))))

(defn- next-place [text] (second (re-find #"\"next\":\"([^\"]+)\"" text)))
(defn- values [text] (map second (re-seq #"\"(?:value|edn|base64)\":\"((?:[^\"\\]|\\.)*)\"" text)))

(deftest a-log-is-read-page-by-page-and-says-what-is-missing
  (let [log (q/log (:kv *store*) "events")]
    (dotimes [i 5] (is (= 201 (first (ask :post "/_logs/events" (str "e" i))))))
    (q/append!! log {:n 5})
    (q/append!! log (byte-array [-1 0]))
    (let [[status one] (ask :get "/_logs/events?limit=3")
          [_ two]      (ask :get (str "/_logs/events?after=" (next-place one)))]
      (is (= 200 status))
      (is (= ["e0" "e1" "e2"] (values one)))
      (is (= ["e3" "e4" "{:n 5}" "/wA="] (values two)))
      (is (= [] (values (second (ask :get (str "/_logs/events?after=" (next-place two)))))))
      (testing "waiting"
        (let [waiting (future (ask :get (str "/_logs/events?wait=15&after=" (next-place two))))]
          (Thread/sleep 300)
          (ask :post "/_logs/events" "new")
          (is (= ["new"] (values (second (deref waiting 10000 [nil ""])))))))
      (testing "from the end on"
        (let [[_ end] (ask :get "/_logs/events?after=last")]
          (is (= [] (values end)))
          (ask :post "/_logs/events" "newer")
          (is (= ["newer"] (values (second (ask :get (str "/_logs/events?after=" (next-place end)))))))))
      (testing "removal"
        (is (= 204 (first (ask :delete (str "/_logs/events?upto=" (next-place one))))))
        (let [[_ rest-of-it] (ask :get "/_logs/events")]
          (is (str/includes? rest-of-it "\"missed\":3"))
          (is (= "e3" (first (values rest-of-it)))))))))

(deftest an-event-source-gets-events-and-goes-on-after-the-last
  (ask :post "/_logs/feed" "two\nlines")
  (let [[status text headers] (ask :get "/_logs/feed" nil {"accept" "text/event-stream"})
        id (second (re-find #"id: (\S+)" text))]
    (is (= [200 "text/event-stream"] [status (get headers "Content-Type")]))
    (is (str/includes? text "\ndata: two\ndata: lines\n\n"))
    (ask :post "/_logs/feed" "next")
    (is (str/includes? (second (ask :get "/_logs/feed" nil {"accept" "text/event-stream", "last-event-id" id}))
                       "\ndata: next\n\n"))))

(deftest wrong-requests-are-refused-by-name
  (doseq [[status method target] [[405 :put "/_queues/mail"] [405 :get "/_queues/mail/take"]
                                  [405 :post "/_queues/mail/jobs/x"]
                                  [404 :post "/_queues/mail/else"] [404 :get "/_queues/"] [404 :get "/_logs/a/b"]
                                  [405 :put "/_logs/a"]
                                  [400 :post "/_queues/mail/take?wait=21"] [400 :post "/_queues/mail/take?until=3"]
                                  [410 :delete "/_queues/mail/jobs/x"]
                                  [410 :delete "/_queues/mail/jobs/AAAA.5"]
                                  [400 :get "/_logs/a?after=1-2"] [400 :delete "/_logs/a"]]]
    (let [[found text] (ask method target)]
      (is (= status found) target)
      (is (str/ends-with? text ".\n") target)))
  (is (= 400 (first (ask :post "/_queues/mail" "{:n" {"content-type" "application/edn"}))))
  (is (= 413 (first (ask :post "/_queues/mail" "x" {"content-length" "200000"})))))

;; ---------------------------------------------------------------------------------------------------------- keys

(deftest keys-are-listed-by-prefix-and-page-by-page
  (doseq [k ["list/a" "list/b" "list/%C3%BC" "lisu"]]
    (ask :put (str "/" k) (str "value of " k)))
  (let [[status one] (ask :get "/_keys?prefix=list/&limit=2&values=true")
        [_ two]      (ask :get (str "/_keys?prefix=list/&limit=2&cursor=" (next-place one)))]
    (is (= 200 status))
    (is (= [["list/a" "list/b"] ["list/ü"]]
           (map (fn [page] (map second (re-seq #"\"key\":\"([^\"]*)\"" page))) [one two])))
    (is (= ["value of list/a" "value of list/b"] (values one)))
    (is (= [] (values two)))
    (is (nil? (next-place two)))))

(deftest no-cursor-names-a-key-of-the-server
  (doseq [k ["_own/1" "_own/2" "_own/3"]]
    @(kv/raw-txn! (:kv *store*) {:then [[:put (.getBytes ^String k) (byte-array 1)]]}))
  (let [pages (iteration #(second (ask :get (str "/_keys?prefix=_own&limit=1" (some->> % (str "&cursor=")))))
                         :kf next-place)]
    (is (= ["X_8" nil] (map next-place pages)) "the bytes _ and 255")
    (is (not-any? #(re-find #"own" %) pages))))

(deftest changes-come-once-in-order-and-whole
  (let [[_ begin]  (ask :get "/_changes?prefix=c/")
        place      (fn [text] (second (re-find #"\"next\":(\d+)" text)))
        after      (fn [text & [more]] (ask :get (str "/_changes?prefix=c/&after=" (place text) more)))]
    (is (= [200 []] [(first (after begin)) (values (second (after begin)))]))
    (ask :put "/c/1" "one")
    (ask :put "/other" "x")
    (ask :delete "/c/1")
    (let [[_ found] (after begin)]
      (is (= [["put" "c/1"] ["delete" "c/1"]]
             (map (comp vec rest)
                  (re-seq #"\"type\":\"(\w+)\"[^}]*?\"key\":\"([^\"]*)\""
                          (str/replace found #"\{\"key\":(\"[^\"]*\"),\"type\":(\"\w+\")" "{\"type\":$2,\"key\":$1")))))
      (testing "waiting, with a transaction"
        (let [waiting (future (after found "&wait=15"))]
          (Thread/sleep 300)
          @(quorate.kv/raw-txn! (:kv *store*) {:then [[:put (.getBytes "c/2") (.getBytes "x")]
                                                      [:put (.getBytes "c/3") (.getBytes "y")]]})
          (is (= ["x" "y"] (values (second (deref waiting 10000 [nil ""])))))))
      (testing "for an EventSource"
        (let [[_ text headers] (ask :get "/_changes?prefix=c/" nil
                                    {"accept" "text/event-stream", "last-event-id" (place begin)})]
          (is (= "text/event-stream" (get headers "Content-Type")))
          (is (= ["put" "delete" "put" "put"] (map second (re-seq #"event: (\w+)" text))))
          (is (= 3 (count (re-seq #"\nid: " text))) "one for each transaction"))))))

(deftest changes-that-are-no-longer-known-are-said-to-be-missing
  (dotimes [_ 3] (ask :put "/old" "x"))
  (with-redefs [quorate.impl.kv.cursors/take! (constantly {:lost? true, :more? true, :revision 6})]
    (is (= "{\"changes\":[],\"compacted\":true,\"next\":6}\n" (second (ask :get "/_changes?after=1"))))))

(deftest a-revision-that-the-cluster-never-reached-is-not-waited-for
  (is (re-find #"\"compacted\":true,\"next\":\d{1,6}\}" (second (ask :get "/_changes?after=999999999")))))

(deftest parameters-are-read-as-forms-write-them
  (run! #(ask :put % %) ["/p%20q" "/p+q"])
  (is (= [["/p%20q"] ["/p+q"]]
         (map #(values (second (ask :get (str "/_keys?values=true&prefix=" %)))) ["p+q" "p%2Bq"])))
  (is (= 400 (first (ask :get "/_keys?prefix=a&prefix=b")))))

(deftest a-body-that-could-be-misread-is-refused-and-writes-nothing
  (are [path body
        said] (let [[status text] (ask :post path (str/replace body \' \") {"content-type" "application/edn"})]
                (and (= 400 status) (str/includes? text said)))
    "/_txn"    ""                                                                            "empty"
    "/_txn"    "{'then':"                                                                    "Invalid JSON"
    "/_txn"    (str/join (repeat 50000 "["))                                                 "depth"
    "/_txn"    "{'then':['bad']}"                                                            "Expected an object"
    "/_txn"    "{'if':[{'key':'bad','exists':true}],'if':[],'then':[{'put':'bad','value':''}]}" "Duplicate"
    "/_keys"   "{'key':'bad','value':''}\n{'key':'bad','value':''} {'key':'b','value':''}" "Line 2: Unexpected content"
    "/_keys"   "{'key':'bad\\ud800','value':''}"                                             "surrogate"
    "/_keys"   "{'key':'bad','value':'1','base64':'Mg=='}"                                   "not both"
    "/_keys"   "{'key':'bad','value':'','ttl':99999999999999999}"                            "ttl"
    "/_logs/x" "1 2"                                                                         "exactly one"
    "/_logs/x" ""                                                                            "exactly one")
  (is (str/includes? (second (ask :get "/_keys?prefix=bad")) "\"keys\":[]"))
  (is (= 200 (first (ask :post "/_keys" "\uFEFF{\"key\":\"saved\",\"value\":\"\\ud83d\\ude00\"}\r\n")))
      "as Windows saves it")
  (is (= "\ud83d\ude00" (second (ask :get "/saved")))))

(deftest a-load-that-fills-the-disk-does-not-deny-what-it-wrote
  (let [txn!  kv/txn!
        calls (atom 0)]
    (with-redefs [kv/txn! (fn [& arguments]
                                (if (= 2 (swap! calls inc))
                                  (throw (ex-info "The disk is full, so nothing was written. Delete data."
                                                  {:error :raft/no-space}))
                                  (apply txn! arguments)))]
      (is (= [507 "The first 1000 keys were written; resend the rest. The disk is full. Delete data.\n"]
             (take 2 (ask :post "/_keys"
                          (str/join (for [n (range 1001)] (str "{\"key\":\"full/" n "\",\"value\":\"\"}\n"))))))))))

(deftest a-load-that-fails-half-way-says-what-is-written
  (let [txn!  kv/txn!
        calls (atom 0)]
    (with-redefs [kv/txn! (fn [& arguments]
                                (if (= 3 (swap! calls inc))
                                  (throw (ex-info "No leader." {:error :raft/unavailable}))
                                  (apply txn! arguments)))]
      (is (= [503 "The first 2000 keys were written; resend the rest. No leader.\n"]
             (take 2 (ask :post "/_keys"
                          (str/join (for [n (range 2001)] (str "{\"key\":\"half/" n "\",\"value\":\"\"}\n"))))))))
    (is (= [200 404] (map #(first (ask :get (str "/half/" %))) [1999 2000])))))

(deftest tokens-are-known-however-large-those-before-them-are
  (let [token (fn [n]
                [:put (.getBytes (str "_tokens/" n)) (.getBytes (pr-str {:hash n, :read [(.repeat "x" 600000)]}))])]
    @(kv/raw-txn! (:kv *store*) {:then (map token (range 3))})
    (is (true? (clusters/eventually #(= 3 (count @(kv-store/tokens-known *store*))))))))

(deftest a-client-that-goes-while-it-waits-gets-no-job
  (let [port     (first (clusters/free-ports 1))
        handler  *handler*
        asked    (atom 0)
        answers  (atom [])
        counting (fn [request respond raise]
                   (handler request #(do (swap! answers conj (:status %)) (respond %)) raise)
                   (swap! asked inc))
        running  (server/start counting {:listen "127.0.0.1", :port port, :http server/defaults})]
    (try
      (doseq [[n reset?] [[1 false] [2 true]]]
        (with-open [socket (Socket. "127.0.0.1" (int port))]
          (.setSoLinger socket (boolean reset?) 0)
          (.write (.getOutputStream socket) (.getBytes "POST /_queues/left/take?wait=20 HTTP/1.1\r\nHost: x\r\n\r\n"))
          (is (clusters/eventually #(= n @asked))))
        (clusters/eventually #(= n (count @answers))))
      (is (= [400 400] @answers))
      (ask :post "/_queues/left" "job")
      (let [[status text headers] (ask :post "/_queues/left/take?wait=5")]
        (is (= [200 "job" "1"] [status text (get headers "Attempt")])))
      (finally
        (server/stop running)))))
