(ns quorate.released.options-test
  "The library's functions accept every option that a release accepted."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as queues]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures]
            [quorate.replay :as replay])
  (:import (java.lang AutoCloseable)
           (java.util.concurrent Future)))

(set! *warn-on-reflection* true)

(def ^:private ignore (constantly nil))

(def ^:private machine {:initial-state 0, :reducer fixtures/sum})

(defn- fresh [] (str (gensym "k")))

(defn- options
  "Valid options for `f` that include `k`."
  [{:keys [grant]} f k]
  (case [f k]
    [quorate.queues/queue :limit] {:limit {:count 9, :bytes 9999}}
    [quorate.queues/log :limit]   {:limit {:count 9, :bytes 9999, :heft 9}, :heft count}
    [quorate.queues/reader :from] {:from :now}
    {k (case k
         (:timeout-ms :ttl-ms :within-ms :retry-ms :delay-ms)                              30000
         (:limit :from-revision :from :to :permits :attempts :threads :seed :seeds)        1
         (:if-absent? :if-exists? :keys-only? :prefix? :reverse? :sorted? :while-alive?)   true
         (:if-revision :initial-state)                                                     0
         (:meta :readers :writers)                                                         {}
         (:id :note :dead)                                                                 (fresh)
         :after       (if (= 'quorate.kv/raw-scan f) (byte-array 1) "k")
         :consistency :local
         :entries     [1]
         :heft        count
         :keep        {:ms 1000, :count 9, :bytes 9999}
         :learner?    false
         :on-lost     ignore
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
        recording #(do (replay/record! node file) file)]
    (case (symbol (str/replace (str f) #"^quorate\.|!+$" ""))
      (raft/sync raft/state raft/snapshot raft/rebuild)              [node opts]
      (raft/remove-server raft/transfer-leader)                      [node "a" opts]
      (kv/put kv/add data/atom)                                      [store (fresh) 1 opts]
      (kv/txn kv/raw-txn)                                            [store {} opts]
      (kv/raw-delete kv/raw-get kv/raw-scan)                         [store octets opts]
      (kv/scan kv/entries kv/count-keys)                             [store nil opts]
      (kv/delete kv/delete-range kv/get data/map data/set
       locks/acquire queues/queue queues/log)                        [store (fresh) opts]
      raft/submit        [node 1 opts]
      raft/history       [stopped opts]
      raft/state-at      [stopped 1 (merge machine opts)]
      raft/add-server    [node "a" nil opts]
      kv/raw-put         [store octets octets opts]
      kv/cas             [store (fresh) 1 2 opts]
      kv/update          [store (fresh) (constantly 1) opts]
      kv/watch           [store (fresh) opts ignore]
      kv/move            [store 1 ["a"] opts]
      data/transact      [store opts ignore]
      locks/lead         [store (fresh) ignore opts]
      queues/put         [(queue) 1 opts]
      queues/take        [(queue) opts]
      queues/retry       [(queues/take!! (queue) {:timeout-ms 30000}) opts]
      queues/work        [(queue) ignore opts]
      queues/append      [(queues/log store (fresh)) 1 opts]
      queues/reader      [(queues/log store (fresh)) :reader opts]
      backup/save        [store file opts]
      replay/record      [stopped file (merge machine opts)]
      replay/run         [(recording) fixtures/sum opts]
      test/check-reducer [fixtures/sum (merge {:entries [1], :initial-state 0, :seeds 1} opts)])))

(defn- failure
  "What `f` throws, at once or later, when given the option `k`; nil if it succeeds."
  [context f k]
  (let [all (arguments context f (options context f k))]
    (try (let [result (apply (requiring-resolve f) all)]
           (cond (instance? Future result)        @result
                 (instance? AutoCloseable result) (.close ^AutoCloseable result))
           nil)
         (catch Exception e e))))

(def ^:private need-more-servers
  "These fail on a single server, after they have accepted their options."
  '#{quorate.raft/add-server! quorate.raft/remove-server! quorate.raft/rebuild! quorate.kv/move! quorate.kv/move!!})

(defn- check-options [context functions]
  (doseq [[f ks] functions]
    (is (= :misspelled (:key (ex-data (failure context f :misspelled)))) (str f " checks its options"))
    (doseq [k ks
            :let [e (failure context f k)]]
      (is (nil? (if (need-more-servers f) (#{k} (:key (ex-data e))) (some-> e str))) (str f " " k)))))

(deftest functions-accept-released-options
  (clusters/with-directory
   (fn [directory]
     (fixtures/unpack "tests/released/117fcc5" directory)
     (with-open [^AutoCloseable store (kv/open (fixtures/config directory "store" nil))
                 ^AutoCloseable node  (raft/start (fixtures/config directory "node" machine))
                 ^AutoCloseable grant (locks/acquire!! store :lock)]
       (raft/submit!! node 1)
       (fixtures/for-each-release
        :options
        #(check-options {:store store, :node node, :grant grant, :directory directory} %))))))
