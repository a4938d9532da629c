(ns quorate.digests-test
  "The hash with which replicas compare their states."
  (:require [clojure.test :refer [deftest is testing]]
            [clojure.test.check :as tc]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.impl.codec :as codec]
            [quorate.impl.machine.digests :as digests]
            [quorate.jdk-values :as jdk-values])
  (:import (clojure.lang PersistentQueue)
           (java.time Instant)
           (java.util ArrayList Date HashMap HashSet)
           (quorate.impl Refusal)))

(set! *warn-on-reflection* true)

(defrecord Point [x y])

(defn- hash-of [value]
  (digests/state-hash value nil))

(defn- restored [value]
  (codec/decode (codec/encode value)))

(def ^:private scalars
  (gen/one-of
   [gen/any-printable-equatable
    (gen/fmap #(Date. (long %)) (gen/choose -100000000000000 300000000000000))
    (gen/fmap #(Instant/ofEpochSecond % 123456789) (gen/choose -100000000000 100000000000))
    gen/uuid
    jdk-values/sampled
    gen/size-bounded-bigint
    (gen/fmap biginteger gen/size-bounded-bigint)
    (gen/fmap (fn [[unscaled scale]] (BigDecimal. (biginteger unscaled) (int scale)))
              (gen/tuple gen/size-bounded-bigint (gen/choose -400 400)))
    gen/ratio
    (gen/fmap int (gen/choose -1000 1000))
    (gen/fmap #(float (/ (long %) 7)) gen/small-integer)
    (gen/fmap char (gen/choose 0 65535))
    (gen/elements [##Inf ##-Inf ##NaN 0.0 -0.0 nil false true])
    (gen/fmap (fn [[x y]] (->Point x y)) (gen/tuple gen/small-integer gen/string))
    (gen/fmap (fn [[n v]] (tagged-literal (symbol "app" (str "t" n)) v)) (gen/tuple gen/nat gen/small-integer))]))

(def ^:private any-value
  (gen/recursive-gen
   (fn [inner]
     (gen/one-of [(gen/vector inner)
                  (gen/list inner)
                  (gen/fmap #(map identity %) (gen/vector inner))
                  (gen/fmap #(ArrayList. ^java.util.Collection %) (gen/vector inner))
                  (gen/set gen/any-printable-equatable)
                  (gen/map gen/any-printable-equatable inner)
                  (gen/fmap #(zipmap (range) %) (gen/vector inner 9 40))
                  (gen/fmap #(HashMap. ^java.util.Map %) (gen/map gen/string inner))
                  (gen/fmap #(into PersistentQueue/EMPTY %) (gen/vector inner))
                  (gen/fmap #(into (sorted-map) %) (gen/map gen/string inner))
                  (gen/fmap #(assoc (->Point 1 %) :more %) inner)
                  (gen/fmap (fn [bytes] [bytes]) gen/bytes)]))
   scalars))

(deftest a-state-has-one-hash-before-and-after-a-snapshot
  (let [result (tc/quick-check 3000 (prop/for-all [value any-value] (= (hash-of value) (hash-of (restored value))))
                               :max-size 40)]
    (is (true? (:pass? result)) (pr-str (:seed result) (get-in result [:shrunk :smallest])))))

(deftest values-that-differ-have-other-hashes
  (let [text   #(String. ^bytes (codec/text-bytes %) "UTF-8")
        values (distinct (map text (gen/sample (gen/resize 30 any-value) 5000)))
        read   #(codec/read-text (.getBytes ^String % "UTF-8"))
        groups (group-by hash-of (map read values))]
    (is (< 2000 (count groups)))
    ;; Equal maps can print their entries in a different order.
    (doseq [[_ same] groups, [one other] (partition 2 1 same)]
      (is (or (= one other) (= (set (text one)) (set (text other)))) (pr-str one other))))
  (testing "neighbours"
    (let [neighbours [nil false true 0 0N 0.0 -0.0 0M 0.0M 1/2 "" "Aa" "BB" "a\0" "a" \a 'a :a :a/a 'a/a [] () #{} {}
                      [nil] [[]] [() []]
                      {1 2} {2 1} #{1 2} #{3} [1 2] [2 1] '(1 2) (sorted-map 1 2) (sorted-set 1 2)
                      (conj PersistentQueue/EMPTY 1 2)
                      [1 [2]] [[1] 2] [{:a 1} {:b 2}] [{:a 2} {:b 1}] {:a {:b 1}} {:b {:a 1}}
                      (byte-array 0) (byte-array 1) (byte-array 2) (byte-array [1 0]) (byte-array [0 1])
                      (->Point 1 2) {:x 1 :y 2} (assoc (->Point 1 2) :z 3)
                      (tagged-literal 'quorate.digests_test.Point {:x 1 :y 2})
                      (tagged-literal 'a {:x 1 :y 2}) #inst "2024-02-29" (Instant/parse "2024-02-29T00:00:00Z")
                      #uuid "00000000-0000-0000-0000-000000000001" "00000000-0000-0000-0000-000000000001"
                      123456789012345678901234567890N 123456789012345678901234567891N]]
      (is (apply distinct? (map hash-of neighbours))))))

(deftest what-a-snapshot-loses-makes-no-difference
  (doseq [[one other] [[(int 1) 1] [(float 0.5) 0.5] [(biginteger 7) 7N] ['(1 2) (map identity [1 2])]
                       [[1 2] (ArrayList. [1 2])]
                       [#{1 2} (HashSet. [1 2])] [[1 2] (subvec [0 1 2] 1)] [(with-meta [1] {:a 1}) [1]]
                       [[:a 1] (first {:a 1})]
                       [(byte-array [1 2]) (byte-array [1 2])]
                       [(into {} (map vec (partition 2 (range 40))))
                        (into {} (reverse (map vec (partition 2 (range 40)))))]]]
    (is (= (hash-of one) (hash-of other)) (pr-str one))))

(deftest the-hash-is-the-same-for-ever
  (is (= 1755091833225349939
         (hash-of {:name "Ada" :born 1815 :tags #{:x 'y} :list [1 2.5 nil] "key" (byte-array [1 2 3])}))))

(deftest what-has-no-value-is-refused-unless-a-writer-gives-one
  (is (thrown? Refusal (hash-of {:f inc})))
  (let [writers {java.util.regex.Pattern str}]
    (is (= (digests/state-hash [#"a"] writers) (digests/state-hash [#"a"] writers)))
    (is (not= (digests/state-hash [#"a"] writers) (digests/state-hash [#"b"] writers)))))
