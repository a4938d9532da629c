(ns quorate.kv-selection-test
  "A write touches only the keys that its caller meant, at a cost that their number bounds."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [error-of]]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.reads :as reads]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.shared-stores :as stores])
  (:import (java.time Instant LocalDate)
           (java.util Date HashMap)))

(set! *warn-on-reflection* true)

(use-fixtures :once (stores/fixture ["s"]))

(defn- with-store [f]
  (stores/with-emptied ["s"] f))

(defn- day ^Instant [n]
  (Instant/ofEpochSecond (* 86400 (long n))))

(defn- deleted
  "How many of the keys `ks` a deletion removes, or its error if it removes none."
  [store ks prefix opts]
  (kv/delete-range!! store prefix)
  (kv/txn!! store {:then (for [k ks] [:put k 1])})
  (let [error (try (kv/delete-range!! store prefix opts) nil (catch Exception e (:error (ex-data e))))
        n     (count (remove deref (mapv #(kv/get store %) ks)))]
    (if (zero? n) (or error 0) n)))

;; Each of these once deleted all ten keys.
(deftest a-bound-of-another-type-or-shape-deletes-nothing
  (with-store
    (fn [store]
      (doseq [[element bounds] {#(Date/from (day %))      [{:to [:e (day 3)]} {:from [:e 3]}]
                                #(LocalDate/ofEpochDay %) [{:to [:e (.atStartOfDay (LocalDate/ofEpochDay 3))]}
                                                           {:from [:e (day 3)]}]
                                #(vector "a" %)           [{:to [:e ["a" 3.0]]} {:from [:e "a" 3]}]
                                #(/ (inc (* 2 %)) 2)      [{:to [:e 10/3]}]
                                identity                  [{:to [:e 3.0]} {:to [:e 5/2]} {:to [:e "3"]}
                                                           {:to [:e (day 3)]} {:from [:e 1], :to [:e 3.0]}
                                                           {:from 7} {:from [7]} {:from [:d 7]} {:to [:f 7]}
                                                           {:from nil} {:to nil} {:from [:e nil]}]}
              opts             bounds]
        (is (= :raft/invalid (deleted store (map #(vector :e (element %)) (range 10)) [:e] opts)) (pr-str opts)))
      (let [ks (map #(str "log/2030-01-0" %) (range 10))]
        (is (= [:raft/invalid 3]
               (map #(deleted store ks "log/" {:from %}) ["2030-01-07" "log/2030-01-07"])))))))

(deftest a-bound-deletes-the-keys-of-its-own-type
  (with-store
    (fn [store]
      (let [ks (concat [[:e] [:e false] [:e true] [:e 1 "x"] [:e 1 :y] [:e "z"]] (map #(vector :e %) (range 5)))]
        (is (= [4 2 1 2 0] (map #(deleted store ks [:e] %)
                                [{:from [:e 1], :to [:e 3]} {:from [:e 3N], :to [:e 9]} {:from [:e "a"]}
                                 {:to [:e true]} {:from [:e 3], :to [:e 1]}]))))
      (testing "before a later write of the same thread"
        (run! deref [(kv/delete-range! store [:e] {:from [:e "a"]}) (kv/put! store [:e "b"] 1)])
        (is (kv/get!! store [:e "b"]))))))

;; A nil prefix, as from a missing setting, once deleted every job, lock and token.
(deftest a-prefix-spares-the-keys-of-quorate-unless-it-names-them
  (with-store
    (fn [store]
      (let [queue (doto (q/queue store :mail) (q/put!! "job"))
            grant (locks/acquire!! store :held)
            raw   (kv/raw store)]
        (doseq [prefix [nil []]]
          (is (= 2 (deleted store [[:a] [:z/z]] prefix {:while grant}))))
        (is (= 1 (deleted store ["a" "z"] nil {:from "b"})))
        (is (:succeeded? (kv/put!! store :k 1 {:while grant})))
        (is (= 1 @(q/purge! queue)))
        (doseq [prefix [nil ""]]
          (run! #(kv/put!! raw % (byte-array 0)) ["A" "_own" "a"])
          (is (= 2 (:count (kv/delete-range!! raw prefix)))))
        (is (= 1 (:count (kv/delete-range!! raw "_own"))))
        @(q/delete! queue)
        @(locks/release! grant)))))

;; Each step once began at the front, and passed over all keys that the earlier ones had deleted.
(deftest a-deletion-continues-after-the-last-deleted-key
  (with-store
    (fn [store]
      (kv/txn!! store {:then (for [head [:a :z/z], i (range 5000)] [:put [head i] i])})
      (let [starts  (atom [])
            command txn/delete-ranges-command
            start   #(vec (kv-op/key-bytes kv-op/typed %))]
        (with-redefs [txn/delete-ranges-command (fn [ranges coder guards]
                                                  (swap! starts conj (vec (ffirst ranges)))
                                                  (command ranges coder guards))]
          (is (= 10000 (:count (kv/delete-range!! store nil)))))
        (is (= [[1] (start [:a 4096]) (start [:z/z 3192]) [1]] @starts))))))

(deftest a-deletion-needs-no-right-to-read
  (with-store
    (fn [store]
      (kv/txn!! store {:then (for [i (range 9000)] [:put [:e i] i])})
      (let [reads (atom 0)]
        (with-redefs [reads/key-after (fn [& _]
                                        (swap! reads inc)
                                        (futures/failed (ex-info "Denied." {:error :raft/denied})))]
          (is (= :raft/denied (error-of (kv/delete-range!! store [:e] {:to [:e 3.0]}))) "unless it has a bound")
          (is (= [9000 2] [(:count (kv/delete-range!! store [:e])) @reads])))))))

;; It was once no condition, so two callers that had both read a missing key both wrote it.
(deftest the-revision-nil-requires-a-missing-key
  (with-store
    (fn [store]
      (let [opts {:if-revision (:mod-revision (kv/get!! store :seat))}]
        (is (= [true false false false]
               (map :succeeded? [(kv/put!! store :seat 1 opts) (kv/put!! store :seat 2 opts)
                                 (kv/add!! store :seat 1 opts) (kv/delete!! store :seat opts)])))
        (is (= 1 (:value (kv/get!! store :seat))))))))

(deftest an-addition-over-http-keeps-the-expiry-unless-it-is-told-otherwise
  (with-store
    (fn [store]
      (let [http (api/serve store), later "2200-01-01T00:00:00Z"]
        (is (= [{:expires_at later} {:expires_at later} {}]
               (for [expiry [{:expires_at later} {} {:keep_ttl false}]]
                 (do (api/call http "POST /_txn?keys=text" :body {:then [(assoc expiry :add "visits")]})
                     (api/data http "GET /_ttl/visits?keys=text")))))))))

(defn- endless
  "`x` for ever, as far as any caller that respects the limit `n` can tell."
  [n x]
  (concat (repeat n x) (lazy-seq (throw (IllegalStateException. "Read beyond the limit.")))))

(deftest an-endless-transaction-is-refused-at-the-limit
  (with-store
    (fn [store]
      (with-open [^java.io.Closeable grant (locks/acquire!! store :endless)]
        (doseq [[error txn opts] [[:raft/too-large {:then (endless 70000 [:delete 1])}]
                                  [:raft/too-large {:else (endless 20 [:put 1 (byte-array 1000000)])}]
                                  [:raft/too-large {:if (endless 70000 [:absent 1])} {:while grant}]
                                  [:raft/too-large (doto (HashMap.) (.put "then" (endless 70000 ["delete" 1])))]
                                  [:raft/invalid {:then [(endless 100 :put)]}]
                                  [:raft/invalid {:if [(endless 100 :exists)]}]]]
          (is (= error (error-of (kv/txn! store txn opts)))))))))
