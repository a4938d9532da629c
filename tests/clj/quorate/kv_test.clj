(ns quorate.kv-test
  "quorate.kv with the real engine: one store, then three."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.impl.kv.watches :as kv-watches]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.shared-stores :as stores])
  (:import (clojure.lang ExceptionInfo)
           (java.util HashMap Map)
           (java.util.concurrent CompletableFuture TimeUnit)
           (java.util.function Function)))

(set! *warn-on-reflection* true)

(defn- java-map ^HashMap [^Map m] (HashMap. m))

(use-fixtures :once (stores/fixture ["s"]))

(defn- with-store [f]
  (stores/with-emptied ["s"] f))

(deftest put-get-delete
  (with-store
    (fn [store]
      (is (nil? (kv/get!! store "k")))
      (let [{:keys [revision] :as put} (kv/put!! store "k" {:a [1 2.5 #{:x}]})]
        (is (= {:succeeded? true, :revision revision, :existed? false} put))
        (is (= {:value {:a [1 2.5 #{:x}]}, :revision revision, :create-revision revision, :mod-revision revision}
               (kv/get!! store "k")))
        (is (= {:succeeded? true, :revision (inc revision), :existed? true} (kv/put!! store "k" nil)))
        (is (= {:value nil, :revision (inc revision), :create-revision revision, :mod-revision (inc revision)}
               (kv/get!! store "k" {:consistency :local})
               (kv/get!! store "k" {:consistency :lease})) "nil is a value")
        (is (= {:succeeded? true, :revision (+ 2 revision), :existed? true} (kv/delete!! store "k")))
        (is (= {:succeeded? true, :revision (+ 3 revision), :existed? false} (kv/delete!! store "k")))
        (is (nil? (kv/get!! store "k")))))))

(deftest equal-keys-are-one-key
  (with-store
    (fn [store]
      (doseq [[a b] [[1 1N] [1.0M 1.00M] [[1 :a] '(1 :a)] [0.0 -0.0] [nil nil] [:a/b :a/b] [#uuid "00000000-0000-0000-0000-000000000001" (java.util.UUID. 0 1)]]]
        (kv/put!! store a [:value a])
        (is (= [:value a] (:value (kv/get!! store b))) (pr-str a b)))
      (is (nil? (kv/get!! store 1.0)) "1 and 1.0 are two keys, as in Clojure")
      (is (= 7 (kv/count-keys!! store nil))))))

(deftest values-may-be-byte-arrays
  (with-store
    (fn [store]
      (kv/put!! store :b (byte-array [1 2 -1]))
      (is (= [1 2 -1] (vec (:value (kv/get!! store :b)))))
      (is (:succeeded? (kv/cas!! store :b (byte-array [1 2 -1]) (byte-array 0)))))))

(deftest futures-are-completable
  (with-store
    (fn [store]
      (let [f (kv/put! store "k" 1)]
        (is (instance? CompletableFuture f))
        (is (:succeeded? @f))
        (is (realized? f)))
      (is (= 1 (:value (deref (kv/get store "k") 60000 :late))))
      (is (= 2 (.get ^CompletableFuture (.thenApply ^CompletableFuture (kv/get store "k")
                                                    (reify Function (apply [_ x] (inc (:value x)))))
                     60 TimeUnit/SECONDS)))
      (is (re-find #"^#<quorate/Answer \{.*:value 1" (let [f (kv/get store "k")] @f (pr-str f))))
      (is (re-find (if (clusters/client? store) #"^#<quorate.kv/Store s client" #"^#<quorate.kv/Store s leader")
                   (pr-str store))))))

(deftest conditional-writes
  (with-store
    (fn [store]
      (let [{r1 :revision} (kv/put!! store "k" 1 {:if-absent? true})]
        (is (= {:succeeded? false, :current {:value 1, :create-revision r1, :mod-revision r1}}
               (dissoc (kv/put!! store "k" 2 {:if-absent? true}) :revision)))
        (is (= {:succeeded? false, :current nil} (dissoc (kv/put!! store "none" 2 {:if-exists? true}) :revision)))
        (let [{r2 :revision} (kv/put!! store "k" 2 {:if-revision r1})]
          (is (false? (:succeeded? (kv/put!! store "k" 3 {:if-revision r1}))))
          (is (false? (:succeeded? (kv/delete!! store "k" {:if-revision r1}))))
          (is (true? (:succeeded? (kv/delete!! store "k" {:if-revision r2})))))))))

(deftest cas-compares-values-not-bytes
  (with-store
    (fn [store]
      (is (:succeeded? (kv/cas!! store "k" kv/absent {:a 1, :b 2})))
      (is (= {:succeeded? false, :current {:value {:a 1, :b 2}}}
             (-> (kv/cas!! store "k" kv/absent 0) (dissoc :revision) (update :current select-keys [:value]))))
      (is (:succeeded? (kv/cas!! store "k" (array-map :b 2N, :a 1) {:c 3})) "equal, though written otherwise")
      (is (false? (:succeeded? (kv/cas!! store "k" {:c 4} 0))))
      (is (= {:succeeded? false, :current nil} (dissoc (kv/cas!! store "none" 1 2) :revision)))
      (is (= {:c 3} (:value (kv/get!! store "k"))))
      (testing "of many who count up by cas, each counts"
        (kv/put!! store :n 0)
        (run! deref
              (mapv (fn [_]
                      (future
                        (dotimes [_ 25]
                          (loop [n (:value (kv/get!! store :n))]
                            (let [{:keys [succeeded? current]} (kv/cas!! store :n n (inc n))]
                              (when-not succeeded? (recur (:value current))))))))
                    (range 4)))
        (is (= 100 (:value (kv/get!! store :n))))))))

(deftest transactions-are-all-or-nothing
  (with-store
    (fn [store]
      (kv/put!! store "a" 1)
      (let [txn {:if [[:exists "a"] [:absent "b"] [:value "a" 1]], :then [[:put "b" 2] [:delete "a"] [:delete "zz"]], :else [[:put "c" 3]]}
            first-time (kv/txn!! store txn)]
        (is (= [true [{:existed? false} {:existed? true} {:existed? false}]] ((juxt :succeeded? :results) first-time)))
        (is (= {:succeeded? false, :failed-guard 0, :current nil, :results [{:existed? false}]}
               (dissoc (kv/txn!! store txn) :revision)))
        (is (= [nil 2 3] (map #(:value (kv/get!! store %)) ["a" "b" "c"])))
        (is (= :raft/invalid (error-of (kv/txn! store {:if [[:nope "a"]]}))))
        (is (= :raft/invalid (error-of (kv/txn! store {:then [[:put "a" 1] [:put "a" 2 3]]}))))))))

(deftest numbers-are-added-in-the-engine
  (with-store
    (fn [store]
      (let [{:keys [revision] :as added} (kv/add!! store :n 5)]
        (is (= {:succeeded? true, :revision revision, :value 5} added))
        (is (= {:value 5, :create-revision revision} (select-keys (kv/get!! store :n) [:value :create-revision]))))
      (run! deref (doall (repeatedly 100 #(kv/add! store :n 1))))
      (is (= 105 (:value (kv/get!! store :n))))
      (is (:succeeded? (kv/txn!! store {:if [[:value :n 105]], :then [[:put :n 7N]]})) "the bytes are those of put!")
      (is (= {:succeeded? false, :current 7N}
             (-> (kv/add!! store :n 1 {:if-absent? true}) (update :current :value) (dissoc :revision))))
      (is (= [{:existed? true} {:value 3} {:value -1}]
             (:results (kv/txn!! store {:then [[:put :n 1] [:add :n 2] [:add :m -1]]}))))
      (testing "a refused one changes nothing"
        (kv/put!! store :text "5")
        (let [refused (try
                        (kv/txn!! store {:then [[:put :n 100] [:delete :m] [:add :text 1]]})
                        (catch ExceptionInfo e e))]
          (is (= [:data/no-number :txn :applied]
                 [(:error (ex-data refused)) (:operation (ex-data refused))
                  (:outcome (raft/outcome store (:id (ex-data refused))))])
              "it is in the log, without an effect"))
        (is (= [3 -1 "5"] (map #(:value (kv/get!! store %)) [:n :m :text])))
        (is (= :data/no-number (error-of (kv/add!! store :n Long/MAX_VALUE))))
        (is (= 4 (:value (kv/add!! store :n 1))))))))

(deftest a-write-can-depend-on-a-whole-prefix
  (with-store
    (fn [store]
      (kv/put!! store [:m 1] 1)
      (let [total!     #(kv/txn!! store {:if [[:unchanged [:m] %]], :then [[:put :total (kv/count-keys!! store [:m])]]})
            undeclared (total! 1000)
            declared   (:revision (kv/txn!! store {:then [[:declare [:m]]]}))]
        (is (= [false nil] ((juxt :succeeded? :current) undeclared)))
        (is (:succeeded? (total! declared)))
        (kv/put!! store [:n 1] 1)
        (is (:succeeded? (total! declared)) "another prefix")
        (let [{:keys [revision]} (kv/delete!! store [:m 1])]
          (is (= {:value nil, :create-revision declared, :mod-revision revision} (:current (total! declared))))
          (is (:succeeded? (total! revision))))
        (is (= [[:m 0]] (do (kv/put!! store [:m 0] 0) (map :key (:entries (kv/scan!! store [:m]))))))
        (is (= [1 3] [(kv/count-keys!! store [:m]) (kv/count-keys!! store nil)]) "declarations are no keys")))))

(deftest a-value-is-updated-by-a-function
  (with-store
    (fn [store]
      (is (= {:succeeded? true, :value 1} (dissoc (kv/update!! store :n (fnil inc 0)) :revision)))
      (run! deref (doall (repeatedly 50 #(kv/update! store :n inc {:timeout-ms 30000}))))
      (is (= 51 (:value (kv/get!! store :n))) "of many at once, each counts")
      (is (thrown-with-msg? IllegalStateException #"no"
                            (kv/update!! store :n (fn [_] (throw (IllegalStateException. "no"))))))
      (let [contended (try (kv/update!! store :n (fn [n] (kv/put!! store :n (inc n)) (Thread/sleep 50) n)
                                        {:timeout-ms 4000})
                           (catch ExceptionInfo e (ex-data e)))]
        (is (= [:data/contended :update] ((juxt :error :operation) contended)))
        (is (pos? (:attempts contended))))
      (is (= :raft/invalid (error-of (kv/update! store :n merge {:a 1}))) "options come last"))))

(deftest ranges-are-deleted-to-the-last-key
  (with-store
    (fn [store]
      (let [keys-of #(mapv :key (:entries (kv/scan!! store %)))]
        (doseq [writes (partition-all 2500 (for [i (range 5000)] [:put [:r i] i]))]
          (kv/txn!! store {:then writes}))
        (run! #(kv/put!! store % 1) [[:r] [:s 1] "ra" "rb" "s"])
        (is (= {:succeeded? true, :count 2}
               (dissoc (kv/delete-range!! store [:r] {:from [:r 10], :to [:r 12]}) :revision)))
        (is (= 4999 (:count (kv/delete-range!! store [:r]))) "in more than one step")
        (is (= [[] [[:s 1]]] [(keys-of [:r]) (keys-of [:s])]))
        (is (= :raft/invalid (error-of (kv/delete-range! store [:r] {:from [:s], :to [:t]}))) "never beyond the prefix")
        (is (= 2 (:count (kv/delete-range!! store "r"))))
        (is (= 2 (:count (kv/delete-range!! store nil))))))))

(deftest a-transaction-can-read
  (with-store
    (fn [store]
      (let [{:keys [revision]} (kv/put!! store :a 1)]
        (is (= [{:value 1, :create-revision revision, :mod-revision revision} {:existed? true} nil]
               (:results (kv/txn!! store {:then [[:get :a] [:put :a 2] [:get :b]]})))
            "the former entry in one round")))))

(deftest scans-by-prefix-in-pages
  (with-store
    (fn [store]
      @(CompletableFuture/allOf (into-array CompletableFuture (for [i (range 25)] (kv/put! store [:user i] {:n i}))))
      (doseq [k ["user/1" "user/2" "uses" :user [:users 1] [:user]]] (kv/put!! store k k))
      (is (= ["user/1" "user/2"] (map :key (:entries (kv/scan!! store "user/")))))
      (is (= (cons [:user] (map #(vector :user %) (range 25))) (map :key (:entries (kv/scan!! store [:user])))))
      (is (= 26 (kv/count-keys!! store [:user])))
      (is (= 31 (kv/count-keys!! store nil) (count (:entries (kv/scan!! store nil {:keys-only? true})))))
      (is (= #{:key :create-revision :mod-revision} (set (keys (first (:entries (kv/scan!! store nil {:keys-only? true})))))))
      (let [pages (loop [page (kv/scan!! store [:user] {:limit 10}), pages []]
                    (if (:more? page)
                      (recur (kv/scan!! store [:user] {:limit 10, :after (:next page)}) (conj pages page))
                      (conj pages page)))]
        (is (= [10 10 6] (map (comp count :entries) pages)))
        (is (= (cons [:user] (map #(vector :user %) (range 25))) (mapcat #(map :key (:entries %)) pages))))
      (is (= :raft/invalid (error-of (kv/scan store nil {:limit 0}))))
      (is (= :raft/invalid (error-of (kv/get store "k" {:consistency :maybe})))))))

(deftest entries-are-of-one-state-however-many
  (with-store
    (fn [store]
      (doseq [part (partition-all 1000 (range 2000))]
        (kv/txn!! store {:then (for [i part] [:put [:e i] i])}))
      (run! #(kv/put!! store % :other) [[:d 1] [:f] "e"])
      (let [entries (kv/entries store [:e])
            values  (fn [entries] (into [] (map :value) entries))]
        (is (= (range 2000) (values entries)))
        (is (= {:key [:e 0], :value 0} (select-keys (first (seq entries)) [:key :value])))
        (is (= (range 1999 -1 -1) (values (kv/entries store [:e] {:reverse? true}))))
        (is (= [12 11 10] (values (kv/entries store [:e] {:from [:e 10], :to [:e 13], :reverse? true}))))
        (is (= 2003 (count (values (kv/entries store nil)))))
        (is (empty? (values (kv/entries store [:none]))))
        (testing "what is written during the reduction is not seen"
          (is (= (range 2000) (reduce (fn [out {:keys [value]}]
                                        (when (zero? (mod value 500))
                                          (kv/put!! store [:e (- 1999 value)] :new)
                                          (kv/put!! store [:e (+ 0.5 value)] :new))
                                        (conj out value))
                                      [] entries)))
          (is (= 2004 (count (values entries)))))
        (testing "none of these leaves anything open"
          (dotimes [_ 20]
            (is (= 2 (transduce (take 2) (completing (fn [n _] (inc n))) 0 entries)))
            (is (thrown? ArithmeticException (reduce (fn [_ _] (/ 1 0)) 0 entries)))
            (with-open [closed (kv/entries store [:e])]
              (is (= [:e 0] (:key (first (seq closed))))))))
        (is (every? some? (repeatedly 17 #(first (seq entries)))))
        (.close ^java.io.Closeable entries)
        (is (= [] (kv/scans store)))
        (is (= 2004 (count (values entries))))))))

(deftest watches-see-every-change-in-order
  (with-store
    (fn [store]
      (let [seen  (atom [])
            one   (atom [])
            before (:revision (kv/put!! store [:w 0] :old))
            watch (kv/watch! store [:w] {:prefix? true} #(swap! seen conj %))
            exact (kv/watch! store [:w 1] {} #(swap! one conj %))]
        (doseq [i (range 100)] (kv/put! store [:w (mod i 3)] i))
        (kv/delete!! store [:w 1])
        (kv/put!! store [:other] 1)
        (let [changes (fn [events] (filter #(#{:put :delete} (:type %)) events))]
          (is (eventually #(= 101 (count (changes @seen)))))
          (is (= (range 100) (map :value (filter #(= :put (:type %)) @seen))))
          (is (apply < (map :revision (changes @seen))))
          (is (= {:type :delete, :key [:w 1]} (dissoc (last (changes @seen)) :revision)))
          (is (eventually #(= 34 (count (changes @one)))))
          (is (= #{[:w 1]} (set (map :key (changes @one)))))
          (testing "and, from a revision, those of the past"
            (let [past (atom [])
                  w    (kv/watch! store [:w] {:prefix? true, :from-revision before} #(swap! past conj %))]
              (is (eventually #(= 102 (count (changes @past)))))
              (is (= :old (:value (first (changes @past)))))
              (is (true? (kv/unwatch! store w)))))
          (is (true? (kv/unwatch! store watch)))
          (is (false? (kv/unwatch! store watch)))
          (kv/unwatch! store exact)
          (let [n (count @seen)]
            (kv/put!! store [:w 5] :after)
            (Thread/sleep 200)
            (is (= n (count @seen)) "an ended watch is silent")))))))

(deftest an-ended-watch-gets-none-of-the-changes-that-waited-for-it
  (with-store
    (fn [store]
      (let [[busy go-on last-seen] (repeatedly promise)
            seen  (atom [])
            watch (kv/watch! store :k {} (fn [{:keys [value]}]
                                           (swap! seen conj value)
                                           (deliver busy true)
                                           (deref go-on 20000 nil)))]
        (kv/put!! store :k 1)
        (is (true? (deref busy 20000 nil)))
        (kv/put!! store :k 2)
        (kv/put!! store :k 3)
        (kv/unwatch! store watch)
        (deliver go-on true)
        (kv/watch! store :later {} last-seen)
        (kv/put!! store :later true)
        (is (some? (deref last-seen 20000 nil)))
        (is (= [1] @seen))))))

(deftest a-watch-can-learn-when-a-transaction-is-complete
  (with-store
    (fn [store]
      (let [seen  (atom [])
            plain (atom [])]
        (kv-watches/watch! (:quorate.raft/runtime store) (::kv/coder store) [:w] true 0 true #(swap! seen conj %))
        (kv/watch! store [:w] {:prefix? true} #(swap! plain conj %))
        (let [{:keys [revision]} (kv/txn!! store {:then [[:put [:w 1] 1] [:put [:w 2] 2] [:delete [:w 1]]]})]
          (is (eventually #(= 4 (count @seen))))
          (is (= [:put :put :delete :progress] (map :type @seen)))
          (is (= {:type :progress, :revision revision} (last @seen)))
          (is (eventually #(= 3 (count @plain))))
          (kv/put!! store [:w 3] 3)
          (is (eventually #(= 4 (count @plain))))
          (is (= #{:put :delete} (set (map :type @plain))) "only those that ask"))))))

(deftest a-prefix-is-of-whole-elements-even-if-one-is-a-text-with-a-zero
  ;; The bytes of these keys begin like the prefix, but they are in another vector.
  (doseq [[a others] {"a"       [["a\u0000"] ["a\u0000\u0000"] ["a\u0000b" 1]]
                      :a        [[(keyword "a\u0000b")]]
                      'a        [[(symbol "a\u0000b") 1]]
                      ["x" "a"] []}]
    (with-store
      (fn [store]
        (let [ours    [[a] [a nil] [a 0] [a "\u0000"] [a "b" :c] [a ["a\u0000b"]]]
              of      (fn [found] (map :key found))
              seen    (atom [])
              changed (fn [] (map :key (filter #(contains? #{:put :delete} (:type %)) @seen)))]
          (kv/watch! store [a] {:prefix? true} #(swap! seen conj %))
          (doseq [k (concat others ours)]
            (kv/put!! store k 1))
          (is (= ours (of (:entries (kv/scan!! store [a])))))
          (is (false? (:more? (kv/scan!! store [a]))))
          (is (= ours (mapcat #(of (:entries %))
                              (iteration #(kv/scan!! store [a] (merge {:limit 2} (when % {:after %})))
                                         :kf :next :initk nil))))
          (is (= ours (of (kv/entries store [a])) (reverse (of (kv/entries store [a] {:reverse? true})))))
          (is (= (count ours) (kv/count-keys!! store [a])))
          (kv/txn!! store {:then [[:declare [a]]]})
          (is (= (count ours) (kv/count-keys!! store [a])) "also a declared one")
          (is (= #{nil 0 "\u0000" ["a\u0000b"]} (set (keys @(d/map store [a])))))
          (is (= (count ours) (:count (kv/delete-range!! store [a]))))
          (is (= others (of (:entries (kv/scan!! store nil)))))
          (is (eventually #(= (* 2 (count ours)) (count (changed)))))
          (is (= (concat ours ours) (changed)) "watches"))))))

(deftest a-watch-may-use-the-store
  (with-store
    (fn [store]
      (kv/watch! store "from" {} (fn [{:keys [type value]}] (when (= :put type) (kv/put!! store "to" [:copy value]))))
      (kv/put!! store "from" 7)
      (is (eventually #(= [:copy 7] (:value (kv/get!! store "to"))))))))

(deftest raw-bytes-and-typed-values-never-meet
  (with-store
    (fn [store]
      (let [k (.getBytes "mykey"), v (byte-array [0 -1 10])]
        (is (= [true false] ((juxt :succeeded? :existed?) @(kv/raw-put! store k v))))
        (is (= (vec v) (vec (:value @(kv/raw-get store k)))))
        (is (nil? (kv/get!! store "mykey")))
        (is (nil? (kv/get!! store k)) "also not a byte array as a typed key")
        (is (zero? (kv/count-keys!! store nil)))
        (is (= [(vec k)] (map (comp vec :key) (:entries @(kv/raw-scan store (.getBytes "my"))))))
        (let [{:keys [mod-revision]} @(kv/raw-get store k)]
          (is (false? (:succeeded? @(kv/raw-put! store k v {:if-absent? true}))))
          (is (true? (:succeeded? @(kv/raw-put! store k (byte-array 0) {:if-revision mod-revision})))))
        (is (true? (:succeeded? @(kv/raw-txn! store {:if [[:value k (byte-array 0)]], :then [[:delete k]]}))))
        (is (= {:succeeded? true, :existed? false} (dissoc @(kv/raw-delete! store k) :revision)))
        (is (= :raft/invalid (error-of (kv/raw-put! store "k" v))))))))

(deftest a-misspelt-option-guards-nothing-and-is-refused
  (with-store
    (fn [store]
      (kv/put!! store "lock" "ann")
      (let [k (.getBytes "k")]
        (doseq [[call known] {#(kv/put! store "lock" "bob" %)               :if-absent?
                              #(kv/delete! store "lock" %)                  :if-exists?
                              #(kv/add! store "lock" 1 %)                   :if-revision
                              #(kv/update! store "lock" identity %)         :consistency
                              #(kv/delete-range! store "lock" %)            :from
                              #(kv/txn! store {:then [[:delete "lock"]]} %) :timeout-ms
                              #(kv/cas! store "lock" "ann" "bob" %)         :timeout-ms
                              #(kv/get store "lock" %)                      :consistency
                              #(kv/scan store nil %)                        :keys-only?
                              #(kv/count-keys store nil %)                  :consistency
                              #(kv/entries store nil %)                     :reverse?
                              #(kv/watch! store "lock" % println)           :prefix?
                              #(kv/raw-put! store k k %)                    :if-absent?
                              #(kv/raw-delete! store k %)                   :if-revision
                              #(kv/raw-get store k %)                       :consistency
                              #(kv/raw-txn! store {} %)                     :timeout-ms
                              #(kv/raw-scan store nil %)                    :limit}
                misspelt [(keyword (subs (name known) 0 (dec (count (name known))))) :ttl (name known)]]
          (is (= :raft/invalid (error-of (call {misspelt true}))) (pr-str known misspelt))))
      (is (= "ann" (:value (:current (kv/put!! store "lock" "bob" {:if-absent? (seq [1])})))) "any truth guards")
      (is (= :raft/invalid (error-of (kv/put! store "lock" "bob" {:if-revision 1.5}))))
      (is (= "ann" (:value (kv/get!! store "lock" {:consistency nil}))) "nothing was written")
      (is (= "ann" (:value (:current (kv/put!! store "lock" "bob" (java-map {:if-absent? true})))))
          "options of Java's"))))

(deftest what-is-no-key-or-value-is-refused-at-the-call
  (with-store
    (fn [store]
      (is (= :raft/unreadable (error-of (kv/put! store {:a 1} 1))))
      (is (= :raft/unreadable (error-of (kv/put! store ##NaN 1))))
      (is (= :raft/unreadable (error-of (kv/put! store "k" inc))))
      (is (= :raft/too-large (error-of (kv/put! store "k" (range)))))
      (is (= :raft/too-large (error-of (kv/put! store "k" (byte-array (- (* 8 1024 1024) 4))))))
      (is (= :raft/too-large (error-of (kv/txn! store {:then (repeat 60000 [:put "k" (byte-array (* 1024 1024))])})))
          "before its 60 GB are put together")
      (is (= :raft/invalid (error-of (kv/put! store "k" 1 {:timeout-ms 0}))))
      (is (= :raft/invalid (error-of (kv/watch! store "k" {:from-revision -1} println))))
      (doseq [call [#(kv/put! {} "k" 1) #(kv/get {} "k") #(kv/scan {} nil) #(kv/count-keys {} nil) #(kv/cas! {} "k" 1 2)
                    #(kv/watch! {} "k" {} println)]]
        (is (= :raft/invalid (error-of (call))))))))

(deftest ^{:members-only "starts a node"} attaching-leaves-the-node-to-its-owner
  (clusters/with-directory
   (fn [directory]
     (let [node (raft/start {:this-server "s", :servers ["s"], :log-directory directory, :log-level :error, :machine :kv})]
       (try
         (let [store (kv/attach node)]
           (is (eventually #(raft/leader? node)))
           (is (:succeeded? (kv/put!! store 1 1)))
           (is (= :closed (kv/close store)))
           (is (= 1 (:value (kv/get!! store 1))) "the node still runs")
           (is (= :raft/invalid (error-of (raft/new-entry node 1 nil)))))
         (finally (raft/close node)))))))

(deftest three-stores-are-one
  (clusters/with-nodes ["a" "b" "c"] kv/open kv/close
    (fn [stores]
      (doseq [[server store] stores]
        (is (:succeeded? (kv/put!! store [:by server] server {:timeout-ms 10000}))))
      (doseq [store (vals stores), server (keys stores)]
        (is (= server (:value (kv/get!! store [:by server] {:timeout-ms 10000}))) "linearizable on every node"))
      (let [leader (first (filter raft/leader? (vals stores)))
            others (remove #(identical? leader %) (vals stores))]
        (clusters/lose! leader)
        (is (eventually #(:succeeded? (kv/put!! (first others) "after" 1 {:timeout-ms 1000}))))
        (is (= 1 (:value (kv/get!! (second others) "after" {:timeout-ms 5000}))))
        (kv/close (first others))
        (let [lost (try (kv/put!! (second others) "lost" 1 {:timeout-ms 1500}) (catch ExceptionInfo e (ex-data e)))]
          (is (contains? #{:raft/unavailable :raft/command-timeout} (:error lost)))
          (is (contains? (cond-> #{:pending :never} (clusters/client? leader) (conj :unknown))
                         (:outcome (raft/outcome (second others) (:id lost)))) "it can be asked for"))
        (let [read! #(:value (kv/get!! (second others) "after" {:consistency :local}))]
          (if (clusters/client? leader)
            (is (= :raft/unavailable (eventually #(error-of (read!)))) "a client has no replica")
            (is (= 1 (read!)) "what it has can still be read")))))))
