(ns quorate.connect.store-test
  "kv/connect: configuration, refusals, recovery and permanent failure; and the raw view."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.connect.support :as support :refer [awaited config]]
            [quorate.data :as d]
            [quorate.impl.codec.wire :refer [utf-8]]
            [quorate.impl.tokens :as tokens]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.raft.configuration :as configuration]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private secret "do-not-print-this")

(defn- reveals? [x]
  (str/includes? (pr-str x) secret))

(defn- threads-of [client-name]
  (filter #(str/includes? % client-name) (map #(.getName ^Thread %) (keys (Thread/getAllStackTraces)))))

(deftest a-wrong-configuration-names-the-key-but-no-token
  (let [[address] (clusters/free-addresses 1)]
    (doseq [[k v] [[:servers nil] [:servers []] [:servers address] [:servers ["127.0.0.1"]]
                   [:servers [(str "http://me:" secret "@" address)]] [:token [secret]] [:token ""] [:tokn secret]
                   [:log-directory "data"] [:timeout-ms 1] [:session-ms 300001] [:connect-timeout-ms 0]
                   [:tls {:ca "ca.pem", :key "key.pem"}] [:group 1]]
            :let  [found (failure (kv/connect (assoc {:servers [address], :token secret} k v)))]]
      (is (= [:raft/config k false] ((juxt :error :key reveals?) found))))
    (is (= [:raft/config false] ((juxt :error reveals?) (failure (kv/connect [:token secret])))))
    (doseq [clients (concat [secret {:tokens [{:token secret}]}]
                            (map #(assoc % :listen address)
                                 [{:token secret} {:tokens [secret]} {:tokens [{:token secret, :admin true}]}
                                  {:max 0}]))
            :let    [member {:this-server "a", :servers ["a"], :machine :kv, :clients clients}]]
      (is (= [:raft/config :clients false] ((juxt :error :key reveals?) (failure (configuration/checked member))))))))

(deftest connecting-times-out-can-be-interrupted-and-waits-for-the-cluster
  (with-open [cluster (qt/cluster 1 config)]
    (qt/kill! cluster "a")
    (let [[address :as servers]   (qt/client-addresses cluster)
          connect                 #(kv/connect {:servers servers, :connect-timeout-ms %, :log-level :error})
          {:keys [error message]} (failure (connect 500))
          patient                 (future (connect Long/MAX_VALUE))]
      (is (= :raft/unavailable error))
      (is (str/includes? message address))
      (.interrupt (Thread/currentThread))
      (is (thrown? InterruptedException (connect support/wait-ms)))
      (qt/restart! cluster "a")
      (with-open [^Closeable client (awaited patient)]
        (is (:succeeded? (kv/put!! client :k 1 {:timeout-ms support/wait-ms})))))))

(deftest a-client-is-light-keeps-its-token-private-and-refuses-what-only-members-can-do
  (with-open [cluster (qt/cluster 1 (assoc config :replicas 1, :clients {:tokens [{:token secret, :admin? true}]}))]
    (is (= [:raft/denied false] ((juxt :error reveals?) (failure (qt/client cluster {:token (str secret "?")})))))
    (with-open [client (qt/client cluster {:token secret, :this-server "featherweight"})]
      (is (eventually 120 #(>= 3 (count (threads-of "featherweight")))))
      (doseq [store [client (qt/node cluster "a")]]
        (is (not (reveals? [store (into {} (:node store)) (raft/status store) (raft/metrics store)
                            (:config (:quorate.raft/runtime store))]))))
      (doseq [f [raft/state raft/history raft/explain raft/snapshot! raft/rebuild! raft/logfile kv/partitions
                 #(raft/state-at % 1) #(raft/add-server! % "b") #(raft/remove-server! % "a")
                 #(raft/transfer-leader! % "a") #(raft/start-group % :g {:machine :kv}) #(kv/move! % 1 nil)
                 #(raft/register-callback % :id 1 identity) #(backup/save! % (java.io.ByteArrayOutputStream.))]
              :let [{:keys [error message]} (failure (f client))]]
        (is (and (= :raft/invalid error) (re-find #"^A client cannot .*\. .*\.$" message)) message)))
    (is (eventually 120 #(empty? (threads-of "featherweight"))))))

(deftest a-missing-right-fails-only-that-call
  (with-open [cluster (qt/cluster 1 (assoc config :clients {:tokens [{:token secret, :locks [[:order]]}]}))
              client  (qt/client cluster {:token secret})]
    (doseq [f [#(kv/put!! client :private 1) #(kv/get!! client :private) #(kv/watch! client :private nil identity)
               #(d/atom client :private) #(l/acquire!! client :private) #(l/leader client :private)
               #(q/take!! (q/queue client :private)) #(q/append!! (q/log client :private) 1)]]
      (is (= [:raft/denied nil] ((juxt :error #(re-find #"#x" (str (:message %)))) (failure (f))))))
    (testing "more locks than are tracked separately"
      (let [held    (l/acquire!! (qt/node cluster "a") [:order 99])
            answers (mapv #(l/acquire! client [:order %]) (range 100))]
        (is (every? (comp l/held? awaited) (pop answers)))
        (is (not (realized? (peek answers))))
        (is (= :raft/denied (:error (failure (l/leader client :private)))))
        (l/release! held)
        (is (l/held? (awaited (peek answers))))))))

(deftest a-job-whose-take-was-never-answered-is-redelivered-while-the-client-lives
  (with-open [cluster (clusters/start 3 (assoc config :session-ms 300000))
              client  (qt/client cluster)]
    (let [queue     (doto (q/queue client :jobs) (q/put!! :first) (q/put!! :second))
          first-job (q/take!! queue)
          grant     (l/acquire!! client :alive)
          servers   (qt/servers cluster)
          states    #(map :state (:jobs (q/jobs (q/queue (qt/node cluster %) :jobs))))
          taking    (support/withholding-responses
                     (atom true)
                     (fn []
                       (let [taking (q/take! queue)]
                         (doseq [server servers]
                           (is (eventually 120 #(= [:held :held] (states server))))
                           ;; Otherwise replaying the log would recreate the result.
                           @(raft/snapshot! (qt/node cluster server)))
                         (run! #(qt/kill! cluster %) servers)
                         taking)))]
      (is (not (realized? taking)))
      (run! #(qt/restart! cluster %) servers)
      (let [job (awaited taking)]
        (is (= [:second 1] [@job (:attempt job)]))
        (run! q/done!! [job first-job]))
      (is (empty? (states "a")))
      (is (:succeeded? (kv/put!! client :k 1 {:while grant})) "its session never ended"))))

(deftest a-test-cluster-can-isolate-and-kill-a-client
  (with-open [cluster (qt/cluster 1 config)]
    (let [outage (promise)
          seen   (promise)
          member (qt/node cluster "a")
          client (qt/client cluster {:default-command-timeout 500, :error-fn #(deliver outage (:where %))})]
      (kv/put!! client :present true {:while-alive? true, :timeout-ms support/wait-ms})
      (kv/watch! client :k nil seen)
      (qt/partition! cluster client)
      (kv/put!! member :k 1)
      (is (= [:watch-outage false] [(awaited outage) (realized? seen)]))
      (qt/heal! cluster)
      (is (= 1 (:value (awaited seen))))
      (qt/kill! cluster client)
      (is (= [:raft/shutdown "The client was closed."] ((juxt :error :message) (failure (kv/get client :k)))))
      (is (kv/get!! member :present) "unlike close, a crash leaves the session to expire"))))

;; -------------------------------------------------------------------------------------------- permanent failure

(defn- check-failure
  "Checks that `break!` fails a busy client with `error`, and releases everything that waits on it."
  [connect error break!]
  (let [[closed lost leading deposed] (repeatedly promise)
        reports (atom [])
        causes  (atom [])]
    (with-open [^Closeable client (connect {:this-server "doomed", :close-fn #(deliver closed true)
                                            :error-fn #(swap! reports conj %)
                                            :leader-change-fn #(swap! causes conj (:cause %))})]
      (let [grant   (l/acquire!! client :lock {:on-lost lost})
            counter (d/atom client :n 0)
            waiting [(l/acquire! client :lock) (q/take! (q/queue client :empty))]
            blocked (future (failure (d/wait-for counter neg? Long/MAX_VALUE nil)))]
        (kv/watch! client :k nil identity)
        (q/work! (q/queue client :jobs) identity)
        (l/lead! client :role (fn [_] (try (deliver leading true) @(promise) (finally (deliver deposed true)))))
        (awaited leading)
        (break!)
        (is (= [true true grant] (map awaited [closed deposed lost])))
        (is (= (repeat 3 error) (map :error (conj (mapv #(failure (awaited %)) waiting) (awaited blocked)))))
        (let [{:keys [role failed problem]} (raft/status client)]
          (is (= [:closed error []] [role failed (kv/watches client)]))
          (doseq [f [#(kv/put!! client :k 1) #(kv/get!! client :k) #(swap! counter inc) #(l/acquire!! client :other)
                     #(kv/watch! client :k nil identity)]]
            (let [failed (failure (f))]
              (is (= [error true] ((juxt :error :closed?) failed)))
              (is (str/ends-with? (:message failed) problem))))
          (is (eventually 120 #(empty? (threads-of "doomed"))))
          (is (= [problem] (map (comp ex-message :error) (filter #(= :client-failed (:where %)) @reports))))
          (is (= :failed (peek @causes)))
          problem)))))

(deftest revoking-its-token-fails-a-client
  (with-open [cluster (qt/cluster 1 (assoc config :clients {:tokens [{:token "another", :admin? true}]}))]
    (let [raw (kv/raw (qt/node cluster "a"))]
      (kv/put!! raw "_tokens/app" (utf-8 (tokens/record {:token secret, :admin? true})))
      (is (re-find #"token" (check-failure #(qt/client cluster (assoc % :token secret)) :raft/denied
                                           #(kv/delete!! raw "_tokens/app")))))))

(deftest restoring-a-backup-fails-a-client
  (with-open [cluster (qt/cluster 1 config)]
    (let [[file data] (map #(io/file (:directory cluster) %) ["backup" "a"])]
      (kv/put!! (qt/node cluster "a") :k :saved)
      (backup/save! (qt/node cluster "a") file)
      (is (re-find #"restor" (check-failure #(qt/client cluster %) :raft/refused
                                            (fn []
                                              (qt/kill! cluster "a")
                                              (clusters/delete-tree data)
                                              (backup/restore! file data)
                                              (qt/restart! cluster "a")))))
      (is (= [[:k :saved]] (map (juxt :key :value) (kv/entries (qt/client cluster) nil)))))))

;; ------------------------------------------------------------------------------------------------- the raw view

(defn- check-raw-view [store]
  (let [raw   (kv/raw store)
        event (promise)
        grant (l/acquire!! store :lock)
        one   (utf-8 "1")]
    (kv/put!! store "ä" :typed)
    (kv/watch! raw "ä" {:prefix? true} event)
    (kv/put!! raw "ä" one {:while grant})
    (is (= ["ä" "1"] ((juxt :key (comp slurp :value)) (awaited event))))
    (is (:succeeded? (kv/cas!! raw "ä" one (utf-8 "2"))))
    (kv/update!! raw "ä" #(utf-8 (str (slurp %) "!")))
    (is (= "2!" (slurp (:value @(kv/raw-get store (utf-8 "ä"))))))
    (kv/put!! raw (byte-array [-61 -92 -1]) one)
    (let [[text binary] (map :key (kv/entries raw "ä"))]
      (is (= ["ä" [-61 -92 -1] 2] [text (vec binary) (kv/count-keys!! raw "ä")])))
    (is (= 2 (count (:entries (kv/scan!! raw nil)))))
    (doseq [f [#(kv/put! raw :k one) #(kv/put! raw "k" "text") #(kv/get raw (str (char 0xd800))) #(kv/add! raw "n" 1)
               #(kv/txn! raw {:then [[:append one one]]}) #(d/atom raw "k") #(d/map raw "k") #(d/dosync raw 1)
               #(l/acquire! raw "k") #(q/queue raw "k") #(q/log raw "k") #(kv/raw {})]]
      (is (= :raft/invalid (:error (failure (f))))))
    (is (= 2 (:count (kv/delete-range!! raw "ä" {:while grant}))))
    @(l/release! grant)
    (is (= :locks/lost (:error (failure (kv/put!! raw "ä" one {:while grant})))))
    (is (= :typed (:value (kv/get!! store "ä"))))))

(deftest the-raw-view-has-text-keys-and-typed-lock-guards
  (with-open [cluster (qt/cluster 1 config)]
    (check-raw-view (qt/node cluster "a"))
    (check-raw-view (qt/client cluster))))
