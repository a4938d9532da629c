(ns quorate.history-test
  "The short form of `make history`, and tests that its checks accept and reject the right histories."
  (:require [clojure.test :refer [are deftest is]]
            [quorate.clusters :as clusters]
            [quorate.history :as history]
            [quorate.history.bank :as bank]
            [quorate.history.check :as check]
            [quorate.history.locks :as locks]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(deftest every-api-keeps-its-consistency-model-through-every-kind-of-reload
  (let [plan [:calm :whole-map :reconnect :snapshot-install :compacted :split]
        {:keys [violations phases checked]} (history/run 1 plan)]
    (is (= [] (history/examples violations)))
    (is (= plan (take (count plan) (map :phase phases))))
    (doseq [what [:strict :serializable :snapshot :cached :during-reload :holds :overtaken-holds :handovers]]
      (is (pos? (checked what 0)) (str what " in " checked)))))

(deftest a-closed-store-is-recognised-through-a-java-future
  (let [teller (with-open [cluster (clusters/start 1)]
                 (bank/create! (qt/node cluster "a") {:timeout-ms 60000})
                 (bank/java-teller (qt/node cluster "a")))]
    (is (= :raft/shutdown (try ((:update! teller) 5 inc) (catch Exception e (bank/error-of e)))))))

(defn- op
  "An operation of process 1 that lasts from `call` to 10 ns later. Each step is `[account version amount]`."
  [call attributes & steps]
  (merge {:kind :read, :process 1, :status :ok, :call call, :return (+ call 10), :from (ffirst steps)
          :steps (mapv (fn [[account version amount]]
                         {:account account, :amount amount, :number (* version bank/version)})
                       steps)}
         attributes))

(defn- found
  ([ops] (found ops [] []))
  ([ops phases splits]
   (clusters/with-directory #(mapv :violation (check/violations % ops phases splits)))))

(deftest transactions-are-held-to-their-level
  (let [write       (op 10 {:kind :transfer} [0 1 0] [3 1 0] [6 1 0])
        unconfirmed {:level :default, :unconfirmed? true}
        local       {:level :local}]
    (are [expected attributes steps] (= expected (found [write (apply op 50 attributes steps)]))
      []                           {:level :default} [[0 1] [3 1]]
      [:not-strictly-serializable] {:level :default} [[0 0] [3 0]]
      []                           unconfirmed       [[0 0] [3 0]]
      [:not-serializable]          unconfirmed       [[0 1] [3 0]]
      []                           local             [[0 0] [6 0]]
      [:torn-snapshot]             local             [[0 1] [6 0]])
    (is (= [:not-strictly-serializable] (found [write (op 50 unconfirmed [0 0])] [{:calm? true, :from 0, :to 99}] [])))
    (is (= [] (found [write (op 50 local [0 1] [6 0])] [] [1])) "in different partitions")
    (is (= [:torn-snapshot] (found [write (op 50 local [0 1] [3 0])] [] [1])) "in the same partition")))

(deftest deref-may-be-stale-but-nothing-worse
  (let [write  #(op 10 {:kind :transfer, :process %} [0 1 0] [1 1 0])
        cached {:kind :deref}]
    (are [expected ops] (= expected (found ops))
      []                    [(write 2) (op 50 cached [0 0] [1 0])]
      [:wrong-cached-value] [(write 1) (op 50 cached [0 0] [1 0])]
      [:wrong-cached-value] [(write 2) (op 50 cached [0 1] [1 0])]
      [:wrong-cached-value] [(write 2) (op 50 cached [0 1]) (op 70 cached [0 0])])))

(deftest a-lock-has-one-holder-unless-the-loss-is-reported
  (let [earlier {:process 1, :flavour :java, :token 1, :acquired 10, :releasing 20, :released 21, :seen 0, :written 1}
        later   {:process 2, :flavour :java, :token 2, :acquired 30, :releasing 40, :released 41, :seen 1, :written 2}
        late    (assoc earlier :releasing 35, :released 36, :unlock-error :locks/lost)
        told    (assoc later :unlock-error :locks/lost)
        report  {:where :lock-lost, :key :contested, :token 1}]
    (are [expected holds reports] (= expected (mapv :violation (locks/violations holds reports)))
      []                                         [earlier later]                            []
      [:loss-not-reported :holders-out-of-order] [late later]                               []
      []                                         [late later]                               [report]
      [:unlock-ignored-a-loss]                   [(dissoc late :unlock-error) later]        [report]
      [:loss-not-reported :holders-out-of-order] [earlier (assoc told :token 0)]            []
      [:previous-holders-write-missed]           [earlier (assoc later :seen 0)]            [])))
