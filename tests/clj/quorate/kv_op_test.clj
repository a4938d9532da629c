(ns quorate.kv-op-test
  "The key-value operations byte by byte, as native/store/src/kv/op.rs has them."
  (:require [clojure.test :refer [deftest is]]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.codec.kv-watch :as watch]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.kv.watches :as kv-watches])
  (:import (clojure.lang ExceptionInfo)
           (java.util HashMap LinkedList List Map)))

(set! *warn-on-reflection* true)

(defn- java-map ^HashMap [^Map m] (HashMap. m))
(defn- b ^bytes [& xs] (byte-array (map unchecked-byte xs)))
(defn- numbers [bytes] (mapv #(bit-and 0xff %) bytes))

(deftest a-transaction-in-bytes
  (is (= [1
          5 0
          2 0 0 0 2 65, 1
          2 0 0 0 2 65, 2
          2 0 0 0 2 65, 3, 1 0 0 0 9
          2 0 0 0 2 65, 4, 1 2 0 0 0 0 0 0
          2 0 0 0 2 65, 5, 3 0 0 0 0 0 0 0
          2 0
          1, 1 0 0 0 2, 0 0 0 0
          2, 2 0 0 0 2 66
          0 0]
         (numbers (txn/command kv-op/raw {:if   [[:exists (b 65)] [:absent (b 65)] [:value (b 65) (b 9)]
                                                   [:mod-revision (b 65) 513] [:create-revision (b 65) 3]]
                                            :then [[:put (b) (b)] [:delete (b 66)]]})))))

(deftest an-add-in-bytes
  (let [k (numbers (kv-op/key-bytes kv-op/typed :n))]
    (is (= (concat [1, 0 0, 1 0, 3, (count k) 0 0 0] k [254 255 255 255 255 255 255 255, 0 0])
           (numbers (txn/command kv-op/typed {:then [[:add :n -2 {:keep-ttl? false}]]}))))
    (is (= (concat [1, 0 0, 1 0, 13, (count k) 0 0 0] k [254 255 255 255 255 255 255 255, 1 0, 0 0])
           (numbers (txn/command kv-op/typed {:then [[:add :n -2]]})))))
  (is (= {:succeeded? true, :revision 7, :results [{:value -2}]}
         (txn/outcome kv-op/typed (b 1 7 0 0 0 0 0 0 0 0xff 0xff 1 0, 2 254 255 255 255 255 255 255 255)))))

(deftest declared-prefixes-in-bytes
  (is (= [1, 1 0, 2 0 0 0 2 65, 6, 1 2 0 0 0 0 0 0, 1 0, 7, 2 0 0 0 2 65, 0 0]
         (numbers (txn/command kv-op/raw {:if [[:unchanged (b 65) 513]], :then [[:declare (b 65)]]}))))
  (is (= {:succeeded? false, :revision 8, :failed-guard 0, :results []
          :current {:create-revision 2, :mod-revision 3, :value nil}}
         (txn/outcome kv-op/typed (b 0 8 0 0 0 0 0 0 0 0 0, 1 2 0 0 0 0 0 0 0 3 0 0 0 0 0 0 0, 0 0 0 0, 0 0)))))

(deftest appends-and-claims-in-bytes
  (let [prefix (numbers (kv-op/prefix-bytes kv-op/typed [:q]))
        k      (numbers (kv-op/key-bytes kv-op/typed [:q 1]))
        blob   #(concat [(count %) 0 0 0] %)]
    (is (= (concat [1, 0 0, 1 0, 4] (blob prefix) (blob [0]) (blob [1 53]) [0 0 0 0 0 0 0 0, 0, 0 0])
           (numbers (txn/command kv-op/typed {:then [[:append [:q] 5]]}))))
    (is (= (concat [1, 1 0] (blob prefix) [7 1 9 0 0 0 0 0 0 0, 0 0, 0 0])
           (numbers (txn/command kv-op/typed {:if [[:at-most [:q] :bytes 9]]}))))
    (is (= [{:key [:q 1]} {:entries [{:key [:q 1], :value 5}], :again? false}]
           (:results (txn/outcome kv-op/typed
                                  (apply b (concat [1 7 0 0 0 0 0 0 0 0xff 0xff 2 0, 5] (blob k) [7 0, 1 0 0 0] (blob k)
                                                   (blob (concat [4] (repeat 28 0) [1 53]))))))))))

(deftest ranges-in-bytes
  (let [bounds #(mapv numbers (kv-op/key-range kv-op/raw %1 %2))]
    (is (= [[2 65] [2 66]] (bounds (b 65) nil)))
    (is (= [[2 65 255] [2 66]] (bounds (b 65 255) nil)))
    (is (= [[2] [3]] (bounds nil {})))
    (is (= [[2 65 3] [2 65 200]] (bounds (b 65) {:from (b 65 3), :to (b 65 200)})))
    (is (= [[2 65] [2 66]] (bounds (b 65) {:from (b 1), :to (b 200)})) "never beyond the prefix"))
  (is (= [1, 0 0, 1 0, 5, 1 0 0 0 7, 1 0 0 0 8, 0 0 0 0, 0 0]
         (numbers (txn/delete-ranges-command [[(b 7) (b 8)]] nil nil))))
  (is (= [{:count 3, :more? true} nil {:value "v", :create-revision 2, :mod-revision 3}]
         (:results (txn/outcome kv-op/typed (byte-array (concat (b 1 7 0 0 0 0 0 0 0 0xff 0xff 3 0, 3 3 0 0 0 1, 4 0)
                                                                  (b 4 1 2 0 0 0 0 0 0 0 3 0 0 0 0 0 0 0, 4 0 0 0 1)
                                                                  (.getBytes "\"v\""))))))))

(deftest a-transaction-of-java-s-collections
  (is (= (numbers (txn/command kv-op/typed {:if [[:absent "k"]], :then [[:put "k" [1 {:a 2}]]]}))
         (numbers (txn/command kv-op/typed (java-map {:if   (List/of (LinkedList. [:absent "k"]))
                                                        :then (LinkedList.
                                                               [(List/of :put "k"
                                                                         (List/of 1 (java-map {:a 2})))])}))))))

(deftest a-transaction-that-is-none-is-refused
  (doseq [txn [{:if [[:exist "k"]]} {:if [[:exists]]} {:if [[:exists "k" 1]]} {:if [[:mod-revision "k" -1]]} {:if [[:mod-revision "k" "1"]]}
               {:then [[:put "k"]]} {:then [[:delete "k" 1]]} {:then [:put "k" 1]} {:then "x"} {:when []}
               {:then [[:incr "k"]]}
               {:then [[:add "k"]]} {:then [[:add "k" 1.0]]} {:then [[:add "k" 1N]]}
               {:then [[:append "text" 1]]} {:then [[:append [:q]]]} {:then [[:take [:q] [:h] 1]]}
               {:then [[:append [:q] 1 {:aside [:h], :ttl-ms 9}]]} {:then [[:append [:q] 1 {:weight 3}]]}
               {:if [[:at-most [:q] :size 1]]} {:if [[:at-most [:q] :count -1]]} {:then [[:put "k" 1 {:home "h"}]]}
               {:then [[:declare]]} {:if [[:unchanged "k"]]} {:if [[:unchanged "k" -1]]}
               5 [[:put "k" 1]] '(1 2 3) {:if {:exists "k"}} (java-map {"if" []})]]
    (is (= :raft/invalid (try (txn/command kv-op/typed txn) nil (catch ExceptionInfo e (:error (ex-data e)))))
        (pr-str txn)))
  (is (= :raft/unreadable (try
                            (txn/command kv-op/typed {:then [[:put "k" inc]]})
                            (catch ExceptionInfo e (:error (ex-data e))))))
  (is (= :raft/invalid (try
                         (txn/command kv-op/raw {:then [[:add (b 1) 1]]})
                         (catch ExceptionInfo e (:error (ex-data e))))))
  (is (= :raft/invalid (try
                         (txn/command kv-op/raw {:then [[:put "k" (b 1)]]})
                         (catch ExceptionInfo e (:error (ex-data e)))))))

(deftest outcomes-in-bytes
  (is (= {:succeeded? true, :revision 7, :results [{:existed? false} {:existed? true}]}
         (txn/outcome kv-op/raw (b 1 7 0 0 0 0 0 0 0 0xff 0xff 2 0 1 0 1 1))))
  (is (= {:succeeded? false, :revision 8, :failed-guard 1, :current nil, :results []}
         (txn/outcome kv-op/raw (b 0 8 0 0 0 0 0 0 0 1 0 0 0 0))))
  (is (= {:succeeded? false, :revision 8, :failed-guard 0, :results [],
          :current {:create-revision 2, :mod-revision 3, :value "v"}}
         (txn/outcome kv-op/typed
                      (byte-array (concat (b 0 8 0 0 0 0 0 0 0 0 0, 1 2 0 0 0 0 0 0 0 3 0 0 0 0 0 0 0, 4 0 0 0)
                                            (b 1) (.getBytes "\"v\"") (b 0 0)))))))

(deftest reads-in-bytes
  (is (= [2 1, 2 0 0 0 2 65] (numbers (read/get-request kv-op/raw 2 (b 65)))))
  (is (= [0 2, 1 0 0 0 2, 1, 2 0 0 0 2 9, 10 0 0 0, 1]
         (numbers (read/scan-request kv-op/raw 0 nil {:after (b 9), :limit 10, :keys-only? true}))))
  (is (= [1 3, 1 0 0 0 2] (numbers (read/count-request kv-op/raw 1 (b)))))
  (is (nil? (read/get-answer kv-op/raw (b 5 0 0 0 0 0 0 0 0))))
  (is (= 9 (read/count-answer (b 5 0 0 0 0 0 0 0 9 0 0 0 0 0 0 0))))
  (let [k  (kv-op/key-bytes kv-op/typed [:a 1])
        v  (kv-op/value-bytes kv-op/typed {:x 1})
        in (-> (wire/sink) (wire/u64! 5) (wire/u8! 1) (wire/u32! 1) (wire/blob! k) (wire/u64! 2) (wire/u64! 3) (wire/blob! v) wire/built)]
    (is (= {:revision 5, :more? true, :next [:a 1], :entries [{:key [:a 1], :value {:x 1}, :create-revision 2, :mod-revision 3}]}
           (read/scan-answer kv-op/typed false in)))))

(defn- put-event ^bytes [revision]
  (-> (wire/sink) (wire/u8! 1) (wire/u64! revision) (wire/blob! (kv-op/key-bytes kv-op/typed "k")) (wire/u64! 1)
      (wire/blob! (kv-op/value-bytes kv-op/typed :v)) wire/built))

(deftest watches-in-bytes
  (let [request #(numbers (apply watch/watch-request kv-op/raw %&))]
    (is (= [5 0 0 0 0 0 0 0, 0, 2 0 0 0 2 65] (request 5 true false (b 65))))
    (is (= [0 0 0 0 0 0 0 0, 1, 2 0 0 0 2 65] (request 0 false false (b 65))))
    (is (= [0 0 0 0 0 0 0 0, 2, 1 0 0 0 2] (request 0 true true nil)))
    (is (= [0 0 0 0 0 0 0 0, 3, 2 0 0 0 2 65] (request 0 false true (b 65))))))

(deftest events-in-bytes
  (is (= {:type :put, :key "k", :value :v, :revision 9, :create-revision 1} (watch/event kv-op/typed (put-event 9))))
  (is (= {:type :compacted, :oldest 4} (watch/event kv-op/typed (b 3 4 0 0 0 0 0 0 0))))
  (is (= {:type :progress, :revision 4} (watch/event kv-op/typed (b 4 4 0 0 0 0 0 0 0)))))

(deftest a-watch-that-does-not-keep-up-is-told-what-it-missed
  (let [q     (kv-watches/queue)
        limit kv-watches/events-max]
    (is (true? (kv-watches/put! q (put-event 1))) "the first one wakes the reader")
    (doseq [n (range 2 (+ limit 11))]
      (is (not (kv-watches/put! q (put-event n)))))
    (let [taken (doall (take-while some? (repeatedly #(kv-watches/take! q))))]
      (is (= (range 1 (inc limit)) (map watch/revision-of (butlast taken))) "what was queued comes, in order")
      (is (= {:type :compacted, :oldest (+ limit 11)} (last taken)) "then the gap"))
    (is (true? (kv-watches/put! q (put-event 99999))) "and it goes on")
    (is (= 99999 (watch/revision-of (kv-watches/take! q))))))
