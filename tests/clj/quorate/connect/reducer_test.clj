(ns quorate.connect.reducer-test
  "raft/connect: results and exceptions reach the client, also across a failover."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [clojure.test.check :as check]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.clusters :refer [eventually failure]]
            [quorate.connect.support :as support :refer [awaited]]
            [quorate.impl.codec :as codec]
            [quorate.impl.machine.results :as results]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private withheld? (atom false))
(def ^:private trigger "The argument of the entry whose response is withheld." (atom ::none))

(defn- reducer [n [op x] _]
  (when (= x @trigger)
    (reset! withheld? true))
  (case op
    :count    [n n]
    :inc      [(inc n) (inc n)]
    :echo     [n x]
    :item     [n (:item x)]
    :throw    (throw (ex-info "Out of stock." {:item x, :callback inc} (ArithmeticException. "Negative.")))
    :function [(inc n) inc]
    :endless  [(inc n) (repeat (.repeat "x" 10000))]
    :lazy     [(inc n) (map #(/ 1 %) [0])]
    :tagged   [(inc n) (tagged-literal 'my/unreadable 1)]))

(defrecord Listed [item])
(defrecord Unlisted [item])

(use-fixtures :once (qt/cluster-fixture 3 (assoc support/config :reducer reducer, :initial-state 0
                                                 :readers {(symbol (.getName Listed)) map->Listed})))

;; Regression: a record whose class only the client had stopped every member.
(deftest a-record-needs-a-reader-whichever-members-have-its-class
  (with-open [client (qt/client qt/*cluster*)]
    (doseq [record [(->Unlisted 1) (quorate.impl.UnknownRecord. 'only.the.client.Order {:item 1})]
            :let   [{:keys [error message]} (failure (raft/submit!! client [:item record]))]]
      (is (= [:raft/state-machine ":readers"] [error (re-find #":readers" (str message))])))
    (is (= (->Listed 1) (raft/submit!! client [:echo (->Listed 1)])))))

(deftest results-arrive-in-order
  (with-open [client (qt/client qt/*cluster*)]
    (doseq [x [nil false {:a [1 #{"b"}]} java.time.LocalDate/EPOCH (.repeat "x" 2000000)]]
      (is (true? (= x (raft/submit!! client [:echo x])))))
    (is (= [0 1] (vec (raft/submit!! client [:echo (byte-array [0 1])] {:id :mine}))))
    (let [before (raft/submit!! client [:count])]
      (is (= (range (inc before) (+ before 3001)) (map awaited (mapv #(raft/submit client [:inc %]) (range 3000))))))
    (testing "also those of entries that callbacks submit"
      (let [promises (vec (repeatedly 500 promise))]
        (dotimes [i 500]
          (raft/new-entry client [:echo i] #(raft/new-entry client [:echo %] (promises i))))
        (is (= (range 500) (map awaited promises)))))))

(deftest a-result-that-cannot-travel-says-that-the-entry-was-applied
  (with-open [client (qt/client qt/*cluster* {:readers {'my/unreadable (fn [_] (throw (Exception. "No.")))}})]
    (doseq [op [:function :endless :lazy :tagged]
            :let [before (raft/submit!! client [:count])
                  {:keys [error message]} (failure (raft/submit!! client [op]))]]
      (is (= [:raft/no-result (inc before)] [error (raft/submit!! client [:count])]) op)
      (is (re-find #"was applied" message)))))

(defn- across-a-failover
  "Submits `[op id]`, and restarts the `victim` (:gateway or :leader) between commit and response. Returns the future."
  [client op victim]
  (let [cluster qt/*cluster*]
    (run! #(raft/sync (qt/node cluster %)) (qt/servers cluster))
    (support/withholding-responses
     withheld?
     (fn []
       (let [server (eventually 120 #(victim (raft/status client)))
             answer (raft/submit client [op (reset! trigger (random-uuid))])]
         (is (eventually 120 #(deref withheld?)))
         (qt/kill! cluster server)
         (is (eventually 120 #(not (:connected (raft/status client)))))
         (is (not (realized? answer)))
         (run! #(raft/sync (qt/node cluster %)) (remove #{server} (qt/servers cluster)))
         (reset! trigger ::none)
         (reset! withheld? false)
         (qt/heal! cluster)
         (failure (awaited answer))
         (qt/restart! cluster server)
         answer)))))

(deftest a-result-or-exception-survives-a-failover
  (with-open [client (qt/client qt/*cluster*)]
    (let [before (raft/submit!! client [:count])]
      (is (= (inc before) (awaited (across-a-failover client :inc :leader)) (raft/submit!! client [:count]))))
    (let [thrown     (try (awaited (across-a-failover client :throw :gateway)) (catch Exception e e))
          [own root] (take-last 2 (take-while some? (iterate ex-cause thrown)))]
      (is (= [:raft/state-machine true] ((juxt :error (comp pos-int? :index)) (ex-data thrown))))
      (is (= ["Out of stock." [:item]] [(ex-message own) (keys (ex-data own))]))
      (is (= {:exception "java.lang.ArithmeticException"} (ex-data root))))))

(deftest a-client-reaches-a-named-group
  (let [cluster qt/*cluster*
        groups  (vec (for [server         (qt/servers cluster)
                           [group config] {:orders {:state-machine (fn [entry _] (/ 6 entry))}, :cache {:machine :kv}}]
                       (raft/start-group (qt/node cluster server) group (assoc config :log-bytes 1048576))))]
    (with-open [orders (qt/client cluster {:group :orders, :validate number?})
                cache  (qt/client cluster {:group :cache, :machine :kv})]
      (is (= [3 {:error "State machine error: Divide by zero"}] (map #(raft/submit!! orders %) [2 0])))
      (is (= :raft/invalid (:error (failure (raft/submit!! orders "two")))))
      (kv/put!! cache :k 1)
      (is (= 1 (:value (kv/get!! (kv/attach (peek groups)) :k)))))
    (is (= :raft/refused (:error (failure (qt/client cluster {:machine :kv})))) "the wrong kind of state machine")
    (run! raft/close groups)))

(deftest payloads-round-trip-and-malformed-ones-are-errors
  (let [types (codec/types nil)
        sent  #(results/decode types (results/encode types 1 %))
        found (check/quick-check 200 (prop/for-all [x gen/any-printable-equatable, noise gen/bytes]
                                       (and (= x (sent x) (:x (ex-data (sent (ex-info "" {:x x})))))
                                            (= :raft/no-result
                                               (-> (results/decode types (byte-array (cons 0 noise))) ex-data :error))))
                                 :seed 1, :max-size 20)]
    (is (:pass? found) (pr-str found))))
