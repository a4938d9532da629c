(ns quorate.data-test
  "quorate.data on a single real store. See `quorate.data-cluster-test` for multi-node tests."
  (:require [clojure.core.async :as async]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.raft :as raft])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private errors "The errors reported to the store's `:error-fn`." (atom []))

(def ^:private ^:dynamic *store* nil)

(defn- open-store [directory]
  (let [store (kv/open {:this-server "s", :servers ["s"], :log-directory directory, :log-level :error
                        :default-command-timeout 60000, :error-fn (fn [report] (swap! errors conj report))})]
    (is (eventually #(raft/leader? store)))
    (clusters/under-test store [store])))

(use-fixtures :once
  (fn [tests]
    (reset! errors [])
    (clusters/with-directory
     (fn [directory]
       (with-open [^java.io.Closeable store (open-store directory)]
         (binding [*store* store]
           (tests)))))))

(defmacro ^:private in-parallel
  "Evaluates `body` on `n` threads, binding `i` to each index, and returns the values."
  [[i n] & body]
  `(mapv deref (mapv (fn [~i] (future ~@body)) (range ~n))))

;; --------------------------------------------------------------------------------------------------------- atoms

(deftest an-atom-works-with-the-functions-of-clojure-core
  (let [a (d/atom *store* :config {:workers 4})]
    (is (= {:workers 4} @a))
    (is (= {:workers 5} (swap! a update :workers inc) @a))
    (is (= {:workers 5, :a 1, :b 2} (swap! a assoc :a 1 :b 2)))
    (is (= [{:workers 5, :a 1, :b 2} {:workers 5}] (swap-vals! a dissoc :a :b)))
    (is (= 7 (reset! a 7) @a))
    (is (= [7 nil] (reset-vals! a nil)))
    (is (nil? @a))
    (is (true? (compare-and-set! a nil 1000)))
    (is (true? (compare-and-set! a 1000 1001)) "equal, not identical, unlike Clojure's")
    (is (false? (compare-and-set! a 1000 1002)))
    (is (= 1001 @a (deref a 60000 :late)))
    (is (= 1001 (:value (kv/get!! *store* :config))) "it is a key of the store")
    (is (re-find #":val 1001" (pr-str a)))))

(deftest the-first-value-is-written-only-where-there-is-nothing
  (is (nil? @(d/atom *store* :first)))
  (is (= 1 @(d/atom *store* :first 1)))
  (is (= 1 @(d/atom *store* :first 2)))
  (reset! (d/atom *store* :first) nil)
  (is (nil? @(d/atom *store* :first 3)) "nil is a value"))

(deftest an-atom-has-metadata-and-a-validator
  (let [a (d/atom *store* :checked 1 {:meta {:unit :ms}, :validator pos?})]
    (is (= {:unit :ms} (meta a)))
    (is (= {:unit :ms, :x 1} (alter-meta! a assoc :x 1) (meta a)))
    (is (thrown? IllegalStateException (swap! a - 5)))
    (is (= 1 @a))
    (is (thrown? IllegalStateException (set-validator! a neg?)) "it checks the present value first")
    (is (= pos? (get-validator a)))
    (set-validator! a nil)
    (is (= -4 (swap! a - 5)))
    (is (thrown? IllegalStateException (d/atom *store* :checked-2 0 {:validator pos?})))
    (is (nil? (kv/get!! *store* :checked-2)))))

(deftest a-validator-reports-what-others-write
  (let [a (d/atom *store* :positive 1 {:validator pos?})]
    (kv/put!! *store* :positive -1)
    (is (= -1 @a))
    (is (eventually #(some (fn [{:keys [where error]}]
                             (and (= :validator where) (instance? IllegalStateException error))) @errors)))))

(deftest what-a-function-throws-comes-out
  (let [a (d/atom *store* :throwing 1)]
    (is (thrown-with-msg? ArithmeticException #"Divide" (swap! a / 0)))
    (is (= :raft/unreadable (error-of (reset! a inc))))
    (is (= :raft/too-large (error-of (reset! a (byte-array (* 8 1024 1024))))))
    (is (= 2 (swap! a inc)))))

(deftest no-increment-is-lost
  (let [a (d/atom *store* :counter 0)]
    (in-parallel [_ 16] (dotimes [_ 50] (swap! a inc)))
    (is (= 800 @a (:value (kv/get!! *store* :counter))))))

(deftest others-may-write-at-the-same-time
  (let [a (d/atom *store* :contended 0)]
    (in-parallel [i 8]
      (dotimes [_ 40]
        (if (even? (long i))
          (swap! a inc)
          (loop [n (:value (kv/get!! *store* :contended))]
            (let [{:keys [succeeded? current]} (kv/cas!! *store* :contended n (inc n))]
              (when-not succeeded? (recur (:value current))))))))
    (is (= 320 @a))))

(deftest a-slow-function-loses-and-is-told-so
  (let [a       (d/atom *store* :slow 0 {:timeout-ms 3000})
        ;; Another thread writes during every attempt.
        slow    (fn [n] @(future (kv/put!! *store* :slow (dec n))) (Thread/sleep 50) (inc n))
        failure (try (swap! a slow) nil
                     (catch ExceptionInfo e (ex-data e)))]
    (is (= :data/contended (:error failure)))
    (is (pos? (:attempts failure)))))

;; ---------------------------------------------------------------------------------------------------------- maps

(deftest a-map-is-a-key-for-each-entry
  (let [users (d/map *store* :users)]
    (is (= {} @users))
    (is (= {42 {:name "Ada"}} (swap! users assoc 42 {:name "Ada"}) @users))
    (is (= {:name "Ada"} (:value (kv/get!! *store* [:users 42]))))
    (swap! users update-in [42 :visits] (fnil inc 0))
    (is (= 1 (get-in @users [42 :visits])))
    (kv/put!! *store* [:users 43] {:name "Grace"})
    (is (= "Grace" (get-in @users [43 :name])))
    (kv/put!! *store* [:users 43 :else] 1)
    (kv/put!! *store* [:users] 1)
    (is (= #{42 43} (set (keys @users))) "longer and shorter keys belong to others")
    (is (= {43 {:name "Grace"}} (swap! users dissoc 42)))
    (is (nil? (kv/get!! *store* [:users 42])))
    (is (= {1 2} (reset! users {1 2}) @users))
    (is (= [[1 2]] (seq @(d/map *store* [:users]))))
    (is (= :raft/invalid (error-of (reset! users 1))))
    (is (= :raft/unreadable (error-of (swap! users assoc {} 1))))
    (is (= :raft/unreadable (error-of (swap! users assoc (byte-array 1) 1))))))

(deftest entries-of-a-map-conflict-singly
  (let [m    (d/map *store* :singly)
        runs (atom 0)]
    (swap! m assoc :a 1 :b 1)
    (testing "a change of another entry does not matter"
      (swap! m (fn [m]
                 (when (= 1 (swap! runs inc))
                   @(future (kv/put!! *store* [:singly :b] 2)))
                 (update m :a inc)))
      (is (= 1 @runs))
      (is (= {:a 2, :b 2} @m)))
    (testing "a change of the same one does"
      (reset! runs 0)
      (swap! m (fn [m]
                 (when (= 1 (swap! runs inc))
                   @(future (kv/put!! *store* [:singly :a] 10)))
                 (update m :a inc)))
      (is (= 2 @runs))
      (is (= {:a 11, :b 2} @m)))
    (testing "for a function of the whole map, each does"
      (reset! runs 0)
      (swap! m (fn [m]
                 ;; The first run only shows that it reads the whole map.
                 (when (= 2 (swap! runs inc))
                   @(future (kv/put!! *store* [:singly :b] 5)))
                 (assoc m :sum (reduce + (vals (dissoc m :sum))))))
      (is (< 2 @runs))
      (is (= {:a 11, :b 5, :sum 16} @m)))
    (testing "also if it reads when its result is evaluated"
      (reset! runs 0)
      (swap! m (fn [m]
                 (when (= 1 (swap! runs inc))
                   @(future (kv/put!! *store* [:singly :b] 6)))
                 (assoc m :lazy (map #(get m %) [:b]))))
      (is (= 2 @runs))
      (is (= [6] (:lazy @m))))))

(deftest a-value-that-left-its-map-is-plain-data
  (let [m (d/map *store* :plain)]
    (swap! m assoc :a [1] :b nil)
    (let [v @m]
      (is (map? v))
      (is (= {:a [1], :b nil} v))
      (is (= v {:a [1], :b nil}))
      (is (= (hash v) (hash {:a [1], :b nil})))
      (is (= {:a [1], :b nil, :c 1} (into v {:c 1}) (merge v {:c 1}) (assoc v :c 1)))
      (is (= {:a 1, :b 0} (update-vals v count)))
      (is (= "{:a [1]}" (pr-str (dissoc v :b))))
      (is (= v (read-string (pr-str v))))
      (is (= [:b nil] (find v :b)))
      (is (= :none (get v :c :none)))
      (reset! (d/atom *store* :copy) v)
      (is (= v @(d/atom *store* :copy))))))

(deftest a-set-is-a-key-for-each-element
  (let [online (d/set *store* :online)]
    (is (= #{} @online))
    (is (= #{"ada"} (swap! online conj "ada") @online))
    (is (true? (:value (kv/get!! *store* [:online "ada"]))))
    (swap! online into ["bob" "eve"])
    (is (= #{"ada" "eve"} (swap! online disj "bob") (set (seq @online))))
    (is (contains? @online "ada"))
    (is (= "ada" (@online "ada") (get @online "ada")))
    (is (= #{1} (reset! online #{1}) @online))
    (is (= :raft/invalid (error-of (reset! online [1]))))))

(deftest sorted-structures-have-the-order-of-the-store
  (let [m (d/map *store* :sorted {:sorted? true})
        s (d/set *store* [:sorted :set] {:sorted? true})]
    (swap! m into {"b" 2, 10 1, 9 0, :k 3, "a" 4})
    (is (sorted? @m))
    (is (= (map (comp peek :key) (:entries (kv/scan!! *store* [:sorted]))) (keys @m)))
    (is (= [9 10] (take 2 (keys @m))))
    (is (= [[10 1]] (take 1 (subseq @m > 9))))
    (is (= (reverse (keys @m)) (keys (rseq @m))))
    (swap! s into [3 1 2])
    (is (sorted? @s))
    (is (= [1 2 3] (seq @s)))
    (is (= [3 2] (rsubseq @s >= 2)))))

;; -------------------------------------------------------------------------------------------------- transactions

(deftest a-transfer-is-all-or-nothing
  (let [accounts (d/map *store* :accounts)
        log      (d/atom *store* :transfers 0)
        transfer (fn [from to n]
                   (d/dosync *store*
                     (when (<= n (get-in @accounts [from :balance]))
                       (swap! accounts update-in [from :balance] - n)
                       (swap! accounts update-in [to :balance] + n)
                       (swap! log inc))))]
    (reset! accounts {"a" {:balance 100}, "b" {:balance 100}, "c" {:balance 100}})
    (let [end? (atom false)
          sums (future (loop [found #{}]
                         (if @end?
                           found
                           (recur (conj found (d/dosync *store* (transduce (map :balance) + (vals @accounts))))))))]
      (in-parallel [i 4]
        (dotimes [j 25]
          (transfer (nth ["a" "b" "c"] (mod (+ i j) 3)) (nth ["a" "b" "c"] (mod (+ i j 1) 3)) 7)))
      (reset! end? true)
      (is (= #{300} @sums) "nobody sees half a transfer"))
    (is (= 300 (transduce (map :balance) + (vals @accounts))))
    (is (every? (complement neg?) (map :balance (vals @accounts))))
    (is (pos? @log))))

(deftest a-transaction-gets-its-turn
  ;; The swapping threads always have a command in flight, and each one conflicts with the transaction.
  (let [a    (d/atom *store* :busy 0)
        b    (d/atom *store* :busy-too 0)
        m    (d/map *store* :busy-map)
        end? (atom false)
        busy (mapv (fn [i] (future (loop [n 0]
                                     (if @end?
                                       n
                                       (do (swap! a inc)
                                           (swap! m assoc i n)
                                           (recur (inc n)))))))
                   (range 8))]
    (dotimes [_ 20]
      (d/dosync *store* (swap! a inc) (reset! b @a)))
    (testing "as does a function that reads a whole map"
      (dotimes [_ 20]
        (swap! m (fn [m] (assoc m :size (count m))))))
    (reset! end? true)
    (let [swaps (reduce + (map deref busy))]
      (is (= (+ 20 swaps) @a))
      (is (<= 20 @b @a))
      (is (= 9 (count @m))))))

(deftest what-the-body-throws-comes-out-and-nothing-is-written
  (let [a (d/atom *store* :undone 1)]
    (is (thrown-with-msg? RuntimeException #"no" (d/dosync *store* (swap! a inc) (throw (RuntimeException. "no")))))
    (is (= 1 @a))
    (is (= 1 (:value (kv/get!! *store* :undone))))))

(deftest what-was-only-read-must-still-be-so
  (let [a    (d/atom *store* :read-only 1)
        b    (d/atom *store* :written 0)
        runs (atom 0)]
    (d/dosync *store*
      (let [seen @a]
        (when (= 1 (swap! runs inc))
          @(future (kv/put!! *store* :read-only 2)))
        (reset! b seen)))
    (is (= 2 @runs @b))))

(deftest a-transaction-sees-its-own-changes
  (let [a (d/atom *store* :own 1)
        m (d/map *store* :own-map)]
    (is (= [2 {:k 2} 5]
           (d/dosync [*store* {:timeout-ms 5000}]
             (swap! a inc)
             (swap! m assoc :k @a)
             (d/dosync *store* (reset! a 5))
             [2 (into {} @m) @a])))
    (is (= [5 {:k 2}] [@a @m]))))

(deftest what-waits-has-no-place-in-a-transaction
  (let [a (d/atom *store* :waits 1)]
    (doseq [f [#(deref a 10 nil) #(d/wait-for a some? 10 nil) #(d/await a) #(d/send a inc) #(d/atom *store* :waits-2 1)
               #(d/delete! a)
               #(kv/put! *store* :waits 2) #(kv/update! *store* :waits inc) #(kv/delete-range! *store* [:waits])
               #(locks/acquire!! *store* :waits)]]
      (is (thrown? IllegalStateException (d/dosync *store* (f)))))
    (is (thrown? IllegalStateException (dosync (swap! a inc))) "Clojure's own would repeat it")
    (is (thrown? IllegalStateException (dosync (d/dosync *store* (swap! a inc)))))
    (is (= 1 @a))))

;; ------------------------------------------------------------------------------------------ watches, feeds, waiting

(deftest watches-see-each-change-once-and-in-order
  (let [a    (d/atom *store* :watched 0)
        seen (atom [])]
    (add-watch a :me (fn [k r old new] (swap! seen conj [k (identical? a r) old new])))
    (is (= [:me] (keys (.getWatches ^clojure.lang.IRef a))))
    (dotimes [_ 100] (swap! a inc))
    (d/await a)
    (is (= (map #(vector :me true % (inc %)) (range 100)) @seen))
    (remove-watch a :me)
    (swap! a inc)
    (d/await a)
    (is (= 100 (count @seen)))))

(deftest closing-ends-only-the-watches-of-this-ref
  (let [a    (d/atom *store* :closed 0)
        b    (d/atom *store* :closed)
        seen (atom [])]
    (add-watch a :a (fn [& _] (swap! seen conj :a)))
    (add-watch b :b (fn [& _] (swap! seen conj :b)))
    (.close ^java.io.Closeable a)
    (is (= 1 (swap! a inc) @a @b))
    (d/await b)
    (is (= [:b] @seen))))

(deftest a-watch-may-change-structures
  (let [store *store*
        a     (d/atom store :source 0)
        copy  (d/atom store :copy-of-source)]
    (add-watch a :copy (fn [_ _ _ new] (d/dosync store (reset! copy new))))
    (swap! a inc)
    (is (= 1 (d/wait-for copy #{1} 10000 :late)))))

(deftest a-watch-that-throws-hurts-nobody
  (let [a    (d/atom *store* :hurt 0)
        seen (atom 0)]
    (add-watch a :throws (fn [& _] (throw (IllegalStateException. "as the test wants"))))
    (add-watch a :counts (fn [& _] (swap! seen inc)))
    (dotimes [_ 2] (swap! a inc))
    (d/await a)
    (is (= 2 @seen @a))
    (is (eventually (fn [] (= 2 (count (filter #(and (= :watch (:where %)) (= :throws (:key %))) @errors))))))))

(deftest a-slow-watch-holds-up-only-itself
  (let [a       (d/atom *store* :patient 0)
        go-on   (promise)
        slow    (atom [])
        counted (atom 0)]
    (add-watch a :slow (fn [_ _ old new] @go-on (swap! slow conj [old new])))
    (add-watch a :counts (fn [& _] (swap! counted inc)))
    (dotimes [i 1200] (reset! a (inc i)))
    (is (eventually #(= 1200 @counted)))
    (deliver go-on true)
    (d/await a)
    (testing "what waits too long is seen as one change"
      (is (< 1000 (count @slow) 1200))
      (is (= 0 (ffirst @slow)))
      (is (= 1200 (second (last @slow))))
      (is (every? (fn [[[_ a] [b _]]] (= a b)) (partition 2 1 @slow))))))

(deftest structures-that-one-transaction-changed-change-together
  (let [a    (d/atom *store* :together-a 0)
        b    (d/atom *store* :together-b 0)
        odd  (atom 0)
        end? (atom false)
        look (future (while (not @end?)
                       (when-not (apply = (d/dosync *store* [@a @b]))
                         (swap! odd inc))))]
    (dotimes [_ 300] (d/dosync *store* (swap! a inc) (swap! b inc)))
    (reset! end? true)
    @look
    (is (= [300 300 0] [@a @b @odd]))))

(deftest a-feed-has-the-changes
  (let [a    (d/atom *store* :fed 0)
        feed (d/changes a)]
    (dotimes [_ 5] (swap! a inc))
    (is (= [[0 1] [1 2]] (reduce (fn [found change]
                                   (let [found (conj found change)]
                                     (if (= 2 (count found)) (reduced found) found)))
                                 [] feed)))
    (is (= [[2 3] [3 4]] (take 2 (seq feed))))
    (let [rest (future (into [] feed))]
      (.close ^java.io.Closeable feed)
      (is (vector? (deref rest 60000 :late)) "closing ends it"))))

(deftest a-feed-pours-into-a-channel
  (let [a  (d/atom *store* :poured 0)
        ch (d/chan (d/changes a) (async/chan))]
    (dotimes [_ 3] (swap! a inc))
    (is (= [[0 1] [1 2] [2 3]] (repeatedly 3 #(async/<!! ch))))
    (async/close! ch)
    (is (= 4 (swap! a inc)))))

(deftest wait-for-the-first-value-that-satisfies
  (let [parts (d/atom *store* :parts 3)
        late  (future (d/wait-for parts zero? 10000 :late))]
    (is (= :late (d/wait-for parts zero? 20 :late)))
    (is (= [2 1 0] (repeatedly 3 #(d/add!! parts -1))))
    (is (= 0 (deref late 60000 :never)))
    (is (= 0 (d/wait-for parts zero? 1 :late)) "it may be so already")))

;; ----------------------------------------------------------------------------------------------- send, add, delete

(deftest sent-changes-happen-in-order
  (let [a       (d/atom *store* :sent [])
        futures (mapv #(d/send a conj %) (range 500))]
    (is (instance? CompletableFuture (peek futures)))
    (is (= (range 500) @(peek futures) @a))
    (is (= [0 1] @(nth futures 1)) "each gets its own value")
    (is (thrown? ClassCastException @(d/send a inc)))
    (is (= 501 (count @(d/send a conj :last)))))
  (testing "also if they are too large for one write"
    (let [m       (d/map *store* :sent-map)
          large   (apply str (repeat 500000 "x"))
          futures (mapv #(d/send m assoc % large) (range 30))]
      (is (= 30 (count @(peek futures)) (count @m)))
      @(d/delete! m))))

(deftest add-needs-a-number
  (let [n (d/atom *store* :number 1)]
    (is (= 3 @(d/add! n 2) @n))
    (in-parallel [_ 8] (dotimes [_ 20] (d/add!! n 1)))
    (is (= 163 @n))
    (reset! n "text")
    (is (= :data/no-number (error-of (d/add!! n 1))))))

(deftest deleted-data-is-gone
  (let [a (d/atom *store* :deleted 1)
        m (d/map *store* :deleted-map)]
    (reset! m (zipmap (range 100) (range)))
    (is (true? @(d/delete! a)))
    (is (nil? @a))
    (is (nil? (kv/get!! *store* :deleted)))
    (d/delete!! m)
    (is (= {} @m))
    (is (zero? (kv/count-keys!! *store* [:deleted-map])))))

;; -------------------------------------------------------------------------------------------------------- options

(deftest options-are-checked
  (doseq [opts [{:ttl-ms 0} {:ttl-ms 1000, :while-alive? true} {:sort? true} {:timeout-ms 0}]]
    (is (= :raft/invalid (error-of (d/map *store* :options opts))) (pr-str opts)))
  (is (= :raft/invalid (error-of (d/atom {} :k))))
  (is (= :raft/unreadable (error-of (d/atom *store* {})))))

(deftest a-closed-store-is-still-read
  (clusters/with-directory
   (fn [directory]
     (let [^java.io.Closeable store (open-store directory)
           a (d/atom store :a 1)]
       (.close store)
       (is (= 1 @a))
       (is (= :raft/shutdown (error-of (swap! a inc))))
       (is (str/includes? (pr-str a) ":val 1"))
       (with-open [^java.io.Closeable store (open-store directory)]
         (is (= 1 @(d/atom store :a 2)) "and after a restart it is not set to its first value again"))))))

;; ---------------------------------------------------------------------------------------------------- lifetimes

(deftest entries-end-by-themselves-each-for-itself
  (let [lasting (d/map *store* :lasting-sessions {:ttl-ms 3600000})]
    (swap! lasting assoc :ada 1)
    (d/dosync *store* (swap! lasting assoc :bob 2))
    (is (= {:ada 1, :bob 2} @lasting))
    (reset! lasting {}))
  (let [sessions (d/map *store* :sessions {:ttl-ms 1500})
        seen     (promise)]
    (add-watch sessions :ends (fn [_ _ old new] (when (< (count new) (count old)) (deliver seen [old new]))))
    (swap! sessions assoc :ada 1)
    (d/dosync *store* (swap! sessions assoc :bob 2))
    (is (not= :late (deref seen 20000 :late)) "one at a time, or both")
    (is (eventually #(= {} @sessions)))
    (is (nil? (kv/get!! *store* [:sessions :ada])))))

(deftest a-number-that-ends-by-itself-is-counted-as-such
  (let [hits (d/atom *store* :lasting-hits 0 {:ttl-ms 3600000})]
    (is (= 2 (d/add!! hits 2)))
    (is (= 3 (do (d/dosync *store* (d/add! hits 1)) @hits)))
    (kv/delete!! *store* :lasting-hits))
  (let [hits (d/atom *store* :hits 0 {:ttl-ms 1000})]
    (d/add!! hits 2)
    (d/dosync *store* (d/add! hits 1))
    (is (eventually #(nil? @hits)))))

(deftest a-transaction-depends-on-a-lock
  (let [last-run (d/atom *store* [:quorate/everywhere :last-run] 0)
        turn     (locks/acquire!! *store* :nightly)]
    (d/dosync [*store* {:while turn}] (reset! last-run 1))
    (is (= 1 @last-run))
    (is (thrown? IllegalStateException (d/dosync *store* (d/dosync [*store* {:while turn}] (reset! last-run 2)))))
    (is (true? @(d/dosync *store* (locks/release! turn))) "giving a lock back is never refused")
    (is (= :locks/lost (error-of (d/dosync [*store* {:while turn}] (reset! last-run 3)))))
    (is (= :raft/invalid (error-of (d/dosync [*store* {:while :turn}] (reset! last-run 3)))
           (error-of (d/dosync [*store* {:while nil}] (reset! last-run 3)))))
    (is (= 1 @last-run))))

(deftest members-know-each-other
  (let [members (d/members *store* {:zone 1})]
    (is (= {"s" {:note {:zone 1}}} (update-vals @members #(dissoc % :since))))
    (is (nat-int? (get-in @members ["s" :since])))
    (kv/delete!! *store* [:quorate/members "s"])
    (is (eventually #(contains? @members "s")) "a live member rejoins")
    (let [test-thread (Thread/currentThread)
          refusals    (atom 2)]
      (set-validator! members #(when (or (identical? test-thread (Thread/currentThread))
                                         (not (contains? % "s"))
                                         (neg? (swap! refusals dec))
                                         (throw (ex-info "No majority." {:error :raft/unavailable})))
                                 true))
      (kv/delete!! *store* [:quorate/members "s"])
      (is (eventually #(and (neg? @refusals) (contains? @members "s"))) "also if the first attempts fail")
      (set-validator! members nil))))

(deftest closing-a-store-with-members-is-no-error
  ;; Its own entry is deleted then and must not be rewritten.
  (clusters/with-directory
   (fn [directory]
     (reset! errors [])
     (let [store   (open-store directory)
           members (d/members store nil)]
       (is (= ["s"] (keys @members)))
       (kv/close store)
       (is (= [] @errors))))))

(deftest other-references-can-be-waited-for
  (with-open [leader ^java.io.Closeable (locks/leader *store* :waited-for)]
    (is (= :late (d/wait-for leader some? 10 :late)))
    (let [turn (future (d/wait-for leader some? 20000 :late))]
      (with-open [_ ^java.io.Closeable (locks/acquire!! *store* :waited-for {:note 1})]
        (is (= 1 (:note @turn)))))))
