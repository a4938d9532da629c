(ns quorate.released.options-test
  "The library's functions accept every option that the last release documents."
  (:require [clojure.core.async :as async]
            [clojure.core.async.impl.protocols :as channels]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as queues]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures]
            [quorate.replay :as replay])
  (:import (java.lang AutoCloseable)
           (java.util.concurrent Executors Future)))

(set! *warn-on-reflection* true)

(def ^:private ignore (constantly nil))

(def ^:private machine {:initial-state 0, :reducer fixtures/sum})

(defn- unchanged [state _version] state)

(defn- fresh [] (str (gensym "k")))

(defn- blocking-or-not
  "`queues/put` for `quorate.queues/put!` and `quorate.queues/put!!`."
  [f]
  (symbol (str/replace (str f) #"^quorate\.|!+$" "")))

(defn- cursor [store]
  (-> (doto (queues/queue store (fresh)) (queues/put!! 1)) queues/jobs :jobs first :cursor))

(def ^:private tomorrow (java.util.Date. (+ (System/currentTimeMillis) 86400000)))

(defn- options
  "Valid options for `f` that include `k`."
  [{:keys [store grant directory tls]} f k]
  (case [(blocking-or-not f) k]
    ([queues/queue :limit] [queues/configure :limit])     {:limit {:count 9, :bytes 9999}}
    [queues/log :limit]                                   {:limit {:count 9, :bytes 9999, :heft 9}, :heft count}
    ([queues/retry-dead :from] [queues/purge-dead :from]) {:from (queues/queue store (fresh))}
    ([queues/put :replace?] [queues/offer :replace?]
     [queues/put :successor?] [queues/offer :successor?]) {k true, :id 1}
    [queues/schedule :skip-if-unfinished?]                {k true, :cron "@yearly"}
    ([kv/delete-range :from] [kv/delete-range :to])       {k [:range 1]}
    [raft/rebuild :from]                                  {:from "a"}
    [test/check-reducer :from-version]                    {:from-version 0, :machine-version 1}
    [test/check-reducer :migrate]                         {:from-version 0, :machine-version 1, :migrate unchanged}
    ([raft/state-at :migrate] [replay/record :migrate]
     [replay/run :migrate])                               {:machine-version 1, :migrate unchanged}
    [kv/watch :cursor]                                    {:cursor (kv/cursor!! store "k")}
    ([async/entries :from] [queues/reader :from])         {:from :now}
    ([queues/reschedule :while] [queues/reschedule :timeout-ms])
    {:delay-ms 1, :while grant, :timeout-ms 30000}
    ([queues/schedule :every-ms] [queues/schedule :start-at] [queues/schedule :while] [queues/schedule :timeout-ms])
    {:every-ms 86400000, :start-at tomorrow, :while grant, :timeout-ms 30000}
    ([queues/schedule :cron] [queues/schedule :zone])     {:cron "@yearly", :zone "Europe/Paris"}
    [queues/jobs :after]                                  {:after (cursor store)}
    [ring/handler :limits]                                {:limits {:body-bytes-max 1024, :body-ms 1000}}
    [ring/serve :limits]                                  {:limits {:body-bytes-max   1024, :body-ms 1000
                                                                    :header-bytes-max 1024, :header-ms 1000
                                                                    :connections-max  8, :idle-ms 1000, :send-ms 1000}}
    {k (case k
         (:timeout-ms :ttl-ms :within-ms :retry-ms :delay-ms)                              30000
         (:limit :from-revision :from :to :permits :attempts :threads :seed :seeds)        1
         (:if-absent? :if-exists? :keys-only? :prefix? :reverse? :sorted? :while-alive?)   true
         (:if-revision :initial-state)                                                     0
         :machine-version                                                                  1
         (:meta :readers :writers)                                                         {}
         (:id :note :dead)                                                                 (fresh)
         :after       (if (= 'quorate.kv/raw-scan f) (byte-array 1) "k")
         :consistency :local
         :entries     [1]
         :heft        count
         :keep        {:ms 1000, :count 9, :bytes 9999}
         (:keep-ttl? :auto-commit? :strict? :offsets? :unverified? :empty? :partial?
          :lose-moved-keys? :allow-local? :insecure? :assume-no-tokens?)                   true
         (:grace-ms :replicas)                                                             1
         (:learner? :force?)                                                               false
         (:on-lost :progress-fn :on-drained :merge-duplicates-fn)                          ignore
         (:at :expires-at)                                                                 tomorrow
         (:host :listen)                                                                   "127.0.0.1"
         :allowed-hosts                                                                    ["localhost"]
         (:cursor? :paused? :replace-options? :current? :skip-undecodable?
          :detach-on-close? :interrupt? :keep-alive? :skip-unknown-tags?)                  true
         (:concurrency :key :reason)                                                       1
         (:retry-max-ms :undecodable-ms)                                                   30000
         :retry-jitter                                                                     0.5
         :thread-factory (Executors/defaultThreadFactory)
         :admin-token "sixteen-characters"
         :backup      (str directory "/data.backup")
         :port        0
         :prefix      "/quorate"
         :revision    (bit-shift-left 1 52)
         :server      "a"
         :state       :ready
         :tls         tls
         :url         "http://localhost/quorate"
         :weights     [1]
         :reducer     fixtures/sum
         :validator   any?
         :while       grant
         :misspelled  true)}))

(defn- arguments
  "The arguments for a call of `f` with `opts`."
  [{:keys [store node directory]} f opts]
  (let [octets    (byte-array 1)
        file      (str directory "/" (fresh))
        stopped   (str directory "/groups")
        queue     #(doto (queues/queue store (fresh)) (queues/put!! 1))
        job       #(queues/take!! (queue) {:timeout-ms 30000})
        recording #(do (replay/record! node file) file)]
    (case (blocking-or-not f)
      (raft/sync raft/state raft/snapshot raft/rebuild)              [node opts]
      (raft/remove-server raft/transfer-leader)                      [node "a" opts]
      (kv/put kv/add data/atom)                                      [store (fresh) 1 opts]
      (kv/txn kv/raw-txn)                                            [store {} opts]
      (kv/raw-delete kv/raw-get kv/raw-scan kv/raw-ttl kv/raw-split) [store octets opts]
      (kv/scan kv/entries kv/count-keys)                             [store nil opts]
      kv/delete-range                                                [store [:range] opts]
      (kv/delete kv/get data/map data/set
       kv/ttl kv/split kv/check-split kv/cursor locks/locked?
       locks/acquire locks/info queues/queue queues/log)             [store (fresh) opts]
      (kv/declared kv/cancel-split kv/compact locks/locks
       ring/handler)                                                 [store opts]
      (backup/survey-partition backup/recover-partition)             [store 1 opts]
      (queues/put queues/offer queues/cancel queues/reschedule)      [(queue) 1 opts]
      (queues/take queues/jobs queues/purge queues/retry-dead
       queues/purge-dead async/jobs)                                 [(queue) opts]
      (queues/done queues/retry queues/release)                      [(job) opts]
      (queues/reader async/entries)                                  [(queues/log store (fresh)) :reader opts]
      raft/add-leader-watch [node (fresh) ignore nil opts]
      (raft/submit raft/await-machine-version) [node 0 opts]
      raft/history       [stopped opts]
      raft/state-at      [stopped 1 (merge machine opts)]
      raft/add-server    [node "a" nil opts]
      kv/raw-put         [store octets octets opts]
      kv/cas             [store (fresh) 1 2 opts]
      kv/update          [store (fresh) (constantly 1) opts]
      kv/watch           [store "k" opts ignore]
      kv/move            [store 1 ["a"] opts]
      data/transact      [store opts ignore]
      locks/lead         [store (fresh) ignore opts]
      queues/dead        [(job) "reason" opts]
      queues/schedule    [(queue) 1 1 opts]
      queues/run-schedule [(doto (queue) (queues/schedule!! 1 1 {:cron "@yearly"})) 1 opts]
      queues/configure   [(if (:keep opts) (queues/log store (fresh)) (queue)) opts]
      ring/serve         [store (assoc opts :port 0)]
      backup/restore     [(str directory "/data.backup") file opts]
      backup/recover     [(do (fixtures/unpack "tests/released/117fcc5" file) (str file "/data-killed")) opts]
      backup/verify      [(str directory "/data.backup") opts]
      queues/work        [(queue) ignore opts]
      queues/append      [(queues/log store (fresh)) 1 opts]
      backup/save        [store file opts]
      replay/record      [stopped file (merge machine opts)]
      replay/run         [(recording) fixtures/sum opts]
      test/check-reducer [fixtures/sum (merge {:entries [1], :initial-state 0, :seeds 1} opts)])))

(defn- failure
  "What `f` throws, at once or later, when given the option `k`; nil if it succeeds."
  [context f k]
  (let [all (arguments context f (options context f k))]
    (try (let [result (apply (requiring-resolve f) all)]
           (cond (instance? Future result)            @result
                 (instance? AutoCloseable result)     (.close ^AutoCloseable result)
                 (satisfies? channels/Channel result) (async/close! result))
           nil)
         (catch Exception e e))))

(def ^:private need-more-servers
  "These fail on a single server without partitions, after they have accepted their options."
  '#{raft/add-server raft/remove-server raft/rebuild kv/move kv/split kv/raw-split backup/survey-partition
     backup/recover-partition})

(defn- check-options [context functions]
  (doseq [[f ks] functions]
    (is (= :misspelled (:key (ex-data (failure context f :misspelled)))) (str f " checks its options"))
    (doseq [k ks
            :let [e (failure context f k)]]
      (is (nil? (if (need-more-servers (blocking-or-not f)) (#{k} (:key (ex-data e))) (some-> e str))) (str f " " k)))))

(deftest functions-accept-released-options
  (clusters/with-directory
   (fn [directory]
     (fixtures/unpack "tests/released/117fcc5" directory)
     (with-open [^AutoCloseable store (kv/open (fixtures/config directory "store" nil))
                 ^AutoCloseable node  (raft/start (fixtures/config directory "node" machine))
                 ^AutoCloseable grant (locks/acquire!! store :lock)]
       (raft/submit!! node 1)
       (let [context {:store store, :node node, :grant grant, :directory directory
                      :tls   (fixtures/certificate! directory)}]
         (check-options context (fixtures/documented :options)))))))
