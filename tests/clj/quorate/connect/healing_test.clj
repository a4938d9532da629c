(ns quorate.connect.healing-test
  "Clients that outlast their token, their servers and their cluster."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.connect.support :refer [awaited config wait-ms]]
            [quorate.data :as d]
            [quorate.impl.codec.wire :refer [utf-8]]
            [quorate.impl.tokens :as tokens]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io Closeable)
           (java.util.concurrent BlockingQueue LinkedBlockingQueue TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private with-tokens (assoc config :clients {:tokens [{:token "hush-configured", :admin? true}]}))

(defn- create! [cluster token-name secret]
  (kv/put!! (kv/raw (qt/node cluster "a")) (str "_tokens/" token-name)
            (utf-8 (tokens/record {:token secret, :admin? true}))))

(defn- revoke! [cluster token-name client]
  (let [before (:reconnects (raft/status client))]
    (kv/delete!! (kv/raw (qt/node cluster "a")) (str "_tokens/" token-name))
    (is (eventually 120 #(< before (:reconnects (raft/status client)))))))

(defn- threads [prefix]
  (filter #(str/starts-with? (.getName ^Thread %) prefix) (keys (Thread/getAllStackTraces))))

(deftest a-supplier-that-throws-returns-rubbish-or-hangs-is-asked-until-it-has-a-valid-token
  (with-open [cluster (qt/cluster 1 with-tokens)]
    (create! cluster "old" "hush-old")
    (let [script  (atom [(constantly "hush-old")])
          reports (atom [])
          fetch   #((ffirst (swap-vals! script (fn [steps] (or (next steps) steps)))))]
      (with-open [client (qt/client cluster {:token fetch, :this-server "rotating"
                                             :error-fn #(swap! reports conj %)})]
        (let [grant   (l/acquire!! client :lock)
              counter (d/atom client :n 0)]
          (reset! script [#(throw (IllegalStateException. "hush-leak")) (constantly ["hush-leak"])
                          (constantly "hush\nleak") #(deref (promise)) (constantly "hush-configured")])
          (revoke! cluster "old" client)
          (is (:succeeded? (kv/put!! client :k 1 {:while grant})))
          (kv/put!! (qt/node cluster "a") :n 7)
          (is (eventually 120 #(= 7 @counter)))
          (is (= ["The token supplier threw java.lang.IllegalStateException."
                  "The token supplier returned clojure.lang.PersistentVector instead of a string."]
                 (take 2 (map :message (filter #(= :token (:where %)) @reports)))))
          (is (not (str/includes? (pr-str (raft/status client) (:config (:quorate.raft/runtime client))) "hush")))
          (is (seq (threads "quorate-token-rotating")))))
      (is (eventually 120 #(empty? (threads "quorate-token-rotating"))) "closing interrupts the call that hangs"))))

(deftest a-token-file-is-read-again
  (with-open [cluster (qt/cluster 1 with-tokens)]
    (let [file (io/file (:directory cluster) "token")]
      (is (re-find #"token file .* cannot be read"
                   (:message (failure (qt/client cluster {:token-file         (:directory cluster)
                                                          :connect-timeout-ms 5000})))))
      (is (= [:raft/config :token-file]
             ((juxt :error :key) (failure (qt/client cluster {:token-file file, :token "t"})))))
      (create! cluster "old" "hush-old")
      (spit file "hush-old\n")
      (with-open [client (qt/client cluster {:token-file file})]
        (let [grant (l/acquire!! client :lock)]
          (spit file "hush-configured\n")
          (revoke! cluster "old" client)
          (is (:succeeded? (kv/put!! client :k 1 {:while grant}))))))))

(deftest a-token-in-place-of-its-file-is-not-shown
  (with-open [cluster (qt/cluster 1 with-tokens)]
    (let [thrown (failure (qt/client cluster {:token-file "hush-configured", :connect-timeout-ms 500}))]
      (is (= :raft/unavailable (:error thrown)))
      (is (re-find #"no such file.*:token\b" (:message thrown)))
      (is (not (str/includes? (pr-str thrown) "hush"))))
    (testing "a file that comes late is awaited"
      (let [file   (io/file (:directory cluster) "token")
            client (future (qt/client cluster {:token-file file, :connect-timeout-ms 60000}))]
        (is (= :waiting (deref client 300 :waiting)))
        (spit file "hush-configured")
        (with-open [^Closeable client @client]
          (is (:succeeded? (kv/put!! client :k 1))))))))

(deftest a-client-discovers-the-server-that-replaces-its-only-one
  (clusters/with-directory
   (fn [directory]
     (let [[a b a-clients b-clients] (clusters/free-addresses 4)
           open (fn ^Closeable [server servers listen]
                  (kv/open (assoc config :this-server server, :servers servers, :join? (= "b" server)
                                  :log-directory (io/file directory server), :clients {:listen listen}
                                  :log-level :error)))]
       (with-open [^Closeable old (open "a" {"a" a} a-clients)
                   client         (kv/connect {:servers [a-clients], :discover? true, :connect-timeout-ms wait-ms
                                               :default-command-timeout wait-ms, :log-level :error})
                   ^Closeable new (open "b" {"a" a, "b" b} b-clients)]
         (is (eventually 120 #(= [a-clients b-clients] (:discovered (raft/status client)))))
         (is (eventually 120 #(= 2 (count (filter :voter (:members (raft/status new)))))))
         (awaited (raft/remove-server! new "a"))
         (.close old)
         (is (:succeeded? (kv/put!! client :k 1)))
         (is (eventually 120 #(= [b-clients] (:discovered (raft/status client))))))))))

(defn- inbox ^BlockingQueue [] (LinkedBlockingQueue.))

(defn- received
  "Takes from `inbox` until there is an item that `wanted?` accepts, and returns that."
  [^BlockingQueue inbox wanted?]
  (some #(when (wanted? %) %) (take-while some? (repeatedly #(.poll inbox wait-ms TimeUnit/MILLISECONDS)))))

(deftest all-handles-work-after-a-restore
  (with-open [cluster (qt/cluster 1 config)]
    (let [[file data] (map #(io/file (:directory cluster) %) ["backup" "a"])
          [events resumed jobs entries terms] (repeatedly inbox)
          into! (fn [^BlockingQueue to] #(.add to %))
          [lost rejoined keys-lost] (repeatedly promise)
          report! #(some-> ({:rejoined rejoined, :ephemeral-keys-lost keys-lost} (:where %)) (deliver %))]
      (with-open [client (qt/client cluster {:rejoin? true, :error-fn report!})]
        (let [flag    (d/atom client :flag :saved)
              users   (d/map client :users)
              _       (swap! users assoc 1 :saved)
              grant   (l/acquire!! client :lock {:on-lost lost})
              slow    (q/queue client :slow)
              claimed (do (q/put!! slow :claimed) (q/take!! slow))
              old-log (q/log client :old)
              read!   (fn [log] (let [reader (q/reader log :reader)] (future (run! (into! entries) reader))))]
          (kv/put!! client :ephemeral 1 {:while-alive? true})
          (l/lead! client :role (fn [term] ((into! terms) (:token term)) @(promise)))
          (read! old-log)
          (let [first-term (received terms some?)
                _          (backup/save! (qt/node cluster "a") file)
                ;; None of this is in the backup.
                queue      (q/queue client :jobs)
                new-log    (q/log client :new)]
            (q/work! queue (into! jobs))
            (read! new-log)
            (kv/split!! (qt/node cluster "a") [:users] {:force? true, :replicas 1})
            (reset! flag :lost)
            (swap! users assoc 2 :lost)
            (q/append!! old-log :lost)
            (is (received entries #{:lost}))
            (kv/watch! client :k nil (into! events))
            (kv/watch! client :k {:cursor (kv/cursor!! client :k)} (into! resumed))
            (qt/kill! cluster "a")
            (let [in-flight (kv/put! client :in-flight 1)
                  sending   (promise)
                  sent      (d/send flag (fn [_] (deliver sending true) :sent))
                  _         (awaited sending)
                  queued    [(d/send flag (constantly :queued)) (future (reset! flag :waiting))]]
              (clusters/delete-tree data)
              (backup/restore! file data)
              (qt/restart! cluster "a")
              (doseq [write (list* in-flight sent queued)
                      :let  [thrown (try (awaited write) (catch Exception e e))]]
                (is (some (comp #{:raft/unavailable :raft/command-timeout} :error ex-data)
                          (take-while some? (iterate ex-cause thrown))))))
            (is (= :rejoined (:where (awaited rejoined))))
            (is (nil? (kv/get!! client :in-flight)))
            (testing "shared data goes back in time, and can be updated"
              (is (eventually 120 #(= [:saved {1 :saved}] [@flag @users])))
              (d/dosync client (reset! flag :new) (swap! users assoc 3 :new))
              (is (= [:new {1 :saved, 3 :new}] [@flag @users])))
            (testing "watches"
              (is (received resumed #(= :compacted (:type %))))
              (kv/put!! client :k 1)
              (is (received resumed #(= :put (:type %))))
              (is (= [:compacted :put] (map :type [(received events some?) (received events #(= :put (:type %)))]))))
            (testing "locks, claims and ephemeral keys are lost"
              (is (= grant (awaited lost)))
              (is (= :locks/lost (:error (failure (kv/put!! client :k 2 {:while grant})))))
              (is (= :queues/lost (:error (failure (q/done!! claimed)))))
              (is (= :claimed @(q/take!! slow)))
              (is (= [:ephemeral] (:keys (awaited keys-lost))))
              (is (< (:token grant) (:token (l/acquire!! client :lock))))
              (is (< first-term (received terms some?))))
            (testing "workers and readers"
              (q/put!! queue :job)
              (is (received jobs some?))
              (doseq [[log entry] [[old-log :old] [new-log :new]]]
                (q/append!! log entry)
                (is (received entries #{entry}))))))))))
