(ns quorate.access.tokens-test
  "What the HTTP server says about tokens, what it shows to narrow ones, and how it treats broken ones."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.ring.kv-store :as kv-store]
            [quorate.spi.tokens :as tokens]
            [quorate.test :as qt]
            [quorate.tools.http :refer [escaped]])
  (:import (clojure.lang ExceptionInfo)
           (java.util HexFormat)))

(set! *warn-on-reflection* true)

(defn- utf-8 ^bytes [^String text]
  (.getBytes text "UTF-8"))

(defn- with-tokens
  "Creates tokens side by side, because each takes a second."
  [admin & grants]
  (mapv deref (mapv #(future (api/with-token admin %)) grants)))

(defn- described
  "With `:stored`, which replaces fields of the record, as an earlier release wrote them."
  [spec]
  (let [record (merge (read-string (tokens/record (assoc (dissoc spec :stored) :token "t"))) (:stored spec))]
    (val (first (tokens/grants [{:key (utf-8 "_tokens/t"), :value (utf-8 (pr-str record))}])))))

(deftest a-description-says-what-a-token-can-really-do
  (are [spec sentences] (= sentences (pop (:allows (described spec))))
    {}                            []
    {:read ["a/"], :read-keys ["b\n"]} ["Read the raw keys that start with \"a/\" or \"b\\n\"."]
    {:write-keys ["" "_queues/"]} ["Write all raw keys."]
    {:read [""], :write #{""}}    ["Read all raw keys." "Write all raw keys."]
    {:stored {:read [""]}}        ["Read all raw keys."
                                   "Over HTTP, read the payloads of all queues whose names are strings."
                                   "Over HTTP, read the payloads of all logs whose names are strings."]
    {:write ["_logs/a"]}          [(str "Over HTTP, write to, take from, configure and delete the logs whose names "
                                        "start with \"a\".")]
    {:read-edn [[]]}              ["Through their typed keys, read the payloads of all queues and logs."
                                   "Read all locks, which are stored under typed keys."
                                   "Read the typed keys under []."]
    {:produce-queues [:mail]}     ["Enqueue jobs in the queue :mail, and replace waiting ones by their id."]
    {:query-groups ["g"]}         ["Query the state machine of the group \"g\"."]
    {:submit? true}               ["Submit any entry to the root group's state machine."]
    {:lock-prefixes ["order-"]}   ["Use the locks whose names start with \"order-\"."])
  (are [n spec] (= n (count (:warnings (described spec))))
    1 {:stored {:read [""], :write [""]}}
    0 {:read [""], :write [""]}
    1 {:write ["_"]}
    1 {:read ["_queues"]}
    1 {:read-keys ["_x"]}
    0 {:read-keys [""]}
    0 {:read ["a" "_queues/mail" "_logs/"]}))

(deftest creating-listing-and-whoami-agree
  (api/with-server [_ admin nil {:admin-token api/admin}]
    (let [made (api/data admin "POST /_tokens" :body {:name "t", :read ["_"], :consume_logs ["a"], :metrics true})
          said (juxt :allows :warnings)]
      (is (re-find #"grants queues or logs" (str (first (:warnings made)))))
      (doseq [shown [(last (:tokens (api/data admin "GET /_tokens")))
                     (api/data (assoc admin :token (:token made)) "GET /_whoami")]]
        (is (= (said made) (said shown)))
        (is (= [true ["\"a\""]] ((juxt :metrics :consume_logs) shown)))
        (is (not-any? #(re-find #"hex|hash" (name %)) (keys shown)))))
    (are [grants message] (re-find message (api/text admin "POST /_tokens" :body (assoc grants :name "n")))
      {:produce ["mail"]}       #"produce_queues"
      {:produce_queues "mail"}  #"\"produce_queues\" must be an array"
      {:consume_logs ["[:a"]}   #"Invalid EDN"
      {:metrics "true"}         #"\"metrics\" must be true or false")))

;; HTTP used to answer every stored token with 503, even the admin who tried to revoke the record.
(deftest a-malformed-record-locks-nobody-out-and-can-be-revoked
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [store     (qt/node cluster "a")
          anonymous (api/serve store)
          names     #(map :name (filter :malformed (:tokens (api/data % "GET /_tokens"))))]
      (doseq [[k record] {"_tokens/cut" "{:admin? true", "_tokens/a/b é" "#x", "_tokens/" "{:hash 1}"}]
        (kv/put!! (kv/raw store) k (utf-8 record)))
      (testing "alone, it ends anonymous access"
        (is (eventually 60 #(= 401 (api/status anonymous "GET /k")))))
      (let [admin (api/with-token (api/serve store :admin-token api/admin) {:admin true})]
        (with-open [client (qt/client cluster {:token (:token admin)})]
          (is (= [404 nil] [(api/status admin "GET /k") (kv/get!! client :k)])))
        (is (= ["%" "a%2Fb%20%C3%A9" "cut"] (names admin)))
        (is (= [204 204 204] (pmap #(api/status admin (str "DELETE /_tokens/" (escaped %))) (names admin))))
        (is (empty? (names admin)))))))

(deftest a-metrics-token-sees-all-queues-and-logs-but-no-payloads
  (api/with-server [store admin nil {:admin-token api/admin}]
    (q/put!! (q/queue store :mail) "secret")
    (q/append!! (q/log store "events" {:limit {:count 4}}) "secret")
    (let [[metrics plain] (with-tokens admin {:metrics true} {})
          series          #"quorate_(?:queue_jobs|log_entries|log_used_ratio)\{.*"]
      (is (eventually 60 #(= #{"quorate_queue_jobs{queue=\":mail\"} 1" "quorate_log_entries{log=\"events\"} 1"
                               "quorate_log_used_ratio{log=\"events\"} 0.25"}
                             (set (re-seq series (api/text metrics "GET /metrics"))))))
      (is (nil? (re-find series (api/text plain "GET /metrics"))))
      (is (= [] (:queues (api/data metrics "GET /_queues?keys=edn")))))))

(deftest diagnostics-show-a-split-key-only-to-its-readers
  (api/with-server [store admin {:replicas 1, :raw-split-at ["first-secret"]} {:admin-token api/admin}]
    (kv/split!! (kv/raw store) "second-secret")
    (let [[plain typed reader] (with-tokens admin {} {:read_edn ["nil"]} {:read ["second"]})
          shown (fn [server k]
                  (filterv #(let [text (api/text server (str "GET /" %))]
                              (or (str/includes? text k) (str/includes? text (.formatHex (HexFormat/of) (utf-8 k)))))
                           ["_cluster" "_explain" "_node" "_health" "_trends" "_whoami" "metrics"]))]
      (is (eventually 60 #(= ["_cluster" "_explain"] (shown admin "second-secret"))))
      (are [server k pages] (= pages (shown server k))
        admin  "first-secret"  ["_cluster"]
        reader "second-secret" ["_cluster" "_explain"]
        reader "first-secret"  []
        typed  "second-secret" []
        plain  "secret"        [])
      (testing "null still means unbounded"
        (is (= [[nil "<hidden>"] ["<hidden>" "second-secret"] ["second-secret" nil]]
               (map (juxt :from :to) (:partitions (api/data reader "GET /_cluster")))))))))

(deftest an-automatic-split-gives-away-no-whole-key
  (with-open [cluster (qt/cluster 1 (assoc api/patient :replicas 1, :split-bytes 60000))]
    (let [store (qt/node cluster "a")
          ks    (map #(str "sessions/é" (char (+ 0x100 %)) "-secret") (range 90))]
      (kv/txn!! store {:then (for [k ks] [:put k (byte-array 1000)])})
      (is (eventually 120 #(next (kv/partitions store))))
      (is (re-matches #"sessions/é." (:from (second (kv/partitions store))))))))

;; Without a locale, the JVM reads each non-ASCII byte of a variable as U+FFFD. The client port accepted that guess.
(deftest an-admin-token-that-could-not-be-decoded-admits-no-client
  (clusters/with-directory
   (fn [directory]
     (let [[raft port] (clusters/free-addresses 2)
           token       (.repeat "\uFFFD" 20)
           store       (kv-store/open {:name "a", :servers {"a" raft}, :data-dir (str directory), :client-address port
                                       :admin-token token, :command-timeout-ms 60000})]
       (try
         (doseq [opts [{:token token} {}]]
           (is (thrown-with-msg? ExceptionInfo #"token is invalid|requires a token"
                                 (kv/close (kv/connect (assoc opts :servers [port], :connect-timeout-ms 60000))))))
         (finally (kv-store/close store)))))))

;; A server and a client that both lack a locale have always agreed on such a token.
(deftest an-admin-token-with-enough-decodable-characters-still-admits-clients
  (clusters/with-directory
   (fn [directory]
     (let [[raft port] (clusters/free-addresses 2)
           token       "gr\uFFFD\uFFFDn-0123456789abcdef"
           store       (kv-store/open {:name "a", :servers {"a" raft}, :data-dir (str directory), :client-address port
                                       :admin-token token, :command-timeout-ms 60000})]
       (try
         (with-open [^java.io.Closeable client (kv/connect {:token token, :servers [port], :connect-timeout-ms 60000})]
           (is (nil? (kv/get!! client "absent"))))
         (finally (kv-store/close store)))))))
