(ns quorate.kv-matrix-test
  "Every write with every expiry option, with and without a lock, a limit and partitions: it works, or is refused with
  the reason. `docs/keys.md` has the same table."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [client? eventually]]
            [quorate.impl.codec.wire :refer [utf-8]]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.time Instant LocalDate ZoneId ZoneOffset)
           (java.util Date HashMap Map)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *plain*)
(def ^:private ^:dynamic *partitioned*)

(def ^:private config {:default-command-timeout 60000, :session-ms 600000, :pause-ms 600000})

(use-fixtures :once
  (fn [tests]
    (with-open [plain       (qt/cluster 1 (assoc config :replicas nil))
                partitioned (qt/cluster 1 (assoc config :replicas 1, :split-at [[:m]]))]
      (binding [*plain* (qt/node plain "a"), *partitioned* (qt/node partitioned "a")]
        (tests)))))

(defn- failure [f]
  (try @(f) nil (catch ExceptionInfo e (str (:error (ex-data e)) " " (ex-message e)))))

(defn- refused? [pattern f]
  (re-find pattern (str (failure f))))

(def ^:private ^Instant later (Instant/parse "2200-01-01T00:00:00Z"))
(def ^:private hour 3600000)

(defn- in-txn [txn! write guards]
  (fn [store k _ opts]
    (txn! store {:if (guards k), :then [(conj (write k) (dissoc opts :while))]} (select-keys opts [:while]))))

(def ^:private writes
  "`[name raw? f]`, where `(f store k exists? opts)` changes a key that is 0 or missing to 1."
  [[:put false (fn [store k _ opts] (kv/put! store k 1 opts))]
   [:put-if false (fn [store k exists? opts]
                    (kv/put! store k 1 (assoc opts (if exists? :if-exists? :if-absent?) true)))]
   [:add false (fn [store k _ opts] (kv/add! store k 1 opts))]
   [:cas false (fn [store k exists? opts] (kv/cas! store k (if exists? 0 kv/absent) 1 opts))]
   [:update false (fn [store k _ opts] (kv/update! store k (fnil inc 0) opts))]
   [:txn-put false (in-txn kv/txn! #(vector :put % 1) (constantly nil))]
   [:txn-add false (in-txn kv/txn! #(vector :add % 1) (constantly nil))]
   [:txn-limit false (in-txn kv/txn! #(vector :put % 1) (fn [k] [[:at-most (pop k) :count 100000]]))]
   [:raw-put true (fn [store k _ opts] (kv/raw-put! store k (utf-8 "1") opts))]
   [:raw-txn-put true (in-txn kv/raw-txn! #(vector :put % (utf-8 "1")) (constantly nil))]])

(def ^:private derived
  "The writes that derive from the old value. They once dropped its expiry, so a login session never ended."
  #{:add :cas :update :txn-add})

(def ^:private expiries
  "Options, and what [[state]] shows for them."
  {{}                   {}
   {:ttl-ms hour}       {:hours 1}
   {:expires-at later}  {:expires-at later}
   {:while-alive? true} {:ephemeral? true}})

(def ^:private earlier-expiries
  {nil                                  nil
   {}                                   {}
   {:ttl-ms (* 5 hour)}                 {:hours 5}
   {:expires-at (.plusSeconds later 5)} {:expires-at (.plusSeconds later 5)}
   {:while-alive? true}                 {:ephemeral? true}})

(defn- fresh-key [head raw?]
  (let [id (str (gensym))]
    (if raw? (utf-8 (str (when (namespace head) "_") id)) [head id])))

(defn- reserved?
  "True if [[fresh-key]] would return a key that clients may not use."
  [store head raw?]
  (and raw? (namespace head) (client? store)))

(defn- state
  "Starts reading `[value expiry]` of `k`, and returns a delay."
  [store k]
  (let [entry  ((if (bytes? k) kv/raw-get kv/get) store k)
        expiry ((if (bytes? k) kv/raw-ttl kv/ttl) store k)]
    (delay (let [v (:value @entry)]
             [(if (bytes? v) (parse-long (String. ^bytes v)) v)
              (if-let [ms (:ttl-ms @expiry)] {:hours (Math/round (double (/ ms hour)))} @expiry)]))))

(defn- check-cells
  "Runs all cells on keys under `head`. With `refusal`, each must fail like that and change nothing."
  [store head more refusal]
  (kv/txn!! store {:then [[:declare [head]]]})
  (let [cells (vec (for [[label raw? f] writes
                         :when (not (reserved? store head raw?))
                         [before old] earlier-expiries, [opts new] expiries, keep? [nil false true]
                         :let [keeps? (if (nil? keep?) (and (derived label) (empty? opts)) keep?)]]
                     {:label    label, :f f, :k (fresh-key head raw?), :before before
                      :opts     (assoc opts :keep-ttl? keep?)
                      :expected (if refusal [(when before 0) old] [1 (if (and keeps? before) old new)])}))
        start (fn [{:keys [f k before opts]}]
                (try (f store k (some? before) (merge opts more))
                     (catch ExceptionInfo e (delay (throw e)))))]
    (run! deref (vec (for [{:keys [k before]} cells :when before]
                       (if (bytes? k) (kv/raw-put! store k (utf-8 "0") before) (kv/put! store k 0 before)))))
    (let [failures (mapv #(failure (constantly %)) (mapv start cells))]
      (is (= [] (take 3 (for [[cell failed found] (map vector cells failures (mapv #(state store (:k %)) cells))
                              :when (not (and (= (:expected cell) @found)
                                              (if refusal (re-find refusal (str failed)) (nil? failed))))]
                          (assoc (dissoc cell :f) :found @found, :failed failed))))))))

(defn- check-deletes [store head opts refusal]
  (doseq [[raw? delete!] [[false kv/delete!] [false kv/delete-range!] [true kv/raw-delete!]
                          [false #(kv/txn! %1 {:then [[:delete %2]]} %3)]]
          :when (not (reserved? store head raw?))
          :let [k (fresh-key head raw?)]]
    @((if raw? kv/raw-put! kv/put!) store k (utf-8 "0") {:ttl-ms hour})
    (is (refused? (or refusal #"^$") #(delete! store k opts)))
    (is (= (if refusal [0 {:hours 1}] [nil nil]) @(state store k)))))

(deftest every-write-combines-with-every-expiry-and-a-lock
  (doseq [[store head] [[*plain* :x] [*partitioned* :quorate/everywhere] [*partitioned* :x]]
          :let [grant (locks/acquire!! store :matrix)
                check (fn [opts refusal]
                        (testing (pr-str head (keys opts) refusal)
                          (check-cells store head opts refusal)
                          (check-deletes store head opts refusal)))]]
    (check nil nil)
    (check {:while grant} nil)
    @(locks/release! grant)
    (check {:while grant} #":locks/lost")))

(deftest contradictions-are-refused-with-the-reason
  (let [store *plain*, given (remove empty? (keys expiries))]
    (doseq [[label raw? f] writes, one given, other given :when (not= one other)]
      (is (refused? #":raft/invalid A key has only one" #(f store (fresh-key :x raw?) false (merge one other))) label))
    (doseq [[label raw? f] writes, opts [{:expires-at LocalDate/MAX} {:expires-at 5} {:ttl-ms 0}]]
      (is (refused? #":raft/invalid .*(an Instant|positive)" #(f store (fresh-key :x raw?) false opts)) label))
    (doseq [opts       (cons {:keep-ttl? true} given)
            [reason f] [[#"a deleted key has no expiry" #(kv/delete! store :k opts)]
                        [#"a deleted key has no expiry" #(kv/raw-delete! store (utf-8 "k") opts)]
                        [#"a deleted key has no expiry" #(kv/delete-range! store [:k] opts)]
                        [#"a deleted key has no expiry" #(kv/txn! store {:then [[:delete :k opts]]})]
                        [#"an appended key cannot expire" #(kv/txn! store {:then [[:append [:k] 1 opts]]})]
                        [#"pass it to each write" #(kv/txn! store {:then [[:put :k 1]]} opts)]]]
      (is (refused? reason f)))
    (let [grant (locks/acquire!! store :else)]
      (is (refused? #"without the lock" #(kv/txn! store {:else [[:put :k 1]]} {:while grant}))))
    (is (refused? #"raw values do not support" #(kv/raw-txn! store {:then [[:add (utf-8 "k") 1]]})))
    (is (refused? #"no write :raw" #(kv/txn! store {:then [[:raw (byte-array 1)]]})))
    (is (refused? #"queue or log" #(kv/txn! store {:then [[:undeclare [:quorate.queues/job :q]]]})))))

(deftest keys-really-expire-and-free-their-share-of-a-limit
  (let [stores [*plain* *partitioned*]
        room?  #(:succeeded? (kv/txn!! % {:if [[:at-most [:short] :count 0]]}))
        ks     (vec (for [store      stores
                          :let       [_ (kv/txn!! store {:then [[:declare [:short]] [:put [:short] 0]]})]
                          [_ raw? f] writes
                          opts       [{:ttl-ms 1} {:expires-at (.plusMillis (Instant/now) 200)}
                                      {:expires-at Instant/MIN, :keep-ttl? true}]
                          :let       [k (fresh-key :short raw?)]]
                      [store k (f store k false opts)]))]
    (is (every? (comp :succeeded? deref peek) ks))
    (is (not-any? room? stores))
    (doseq [store stores]
      (kv/txn!! store {:then [[:put [:short] 0 {:ttl-ms 1}] [:add [:short] 1 {:ttl-ms hour, :keep-ttl? true}]]}))
    (is (eventually #(every? (fn [[store k]] (= [nil nil] @(state store k))) ks)))
    (is (eventually #(every? room? stores)))))

(deftest a-transaction-sees-its-own-expiries-in-either-branch
  (doseq [store [*plain* *partitioned*], [guard branch] {:absent :then, :exists :else}
          :let [k (fresh-key :x false)]]
    (kv/txn!! store {:if    [[guard k]]
                     branch [[:put k 5 {:ttl-ms hour}] [:delete k] [:add k 1 {:expires-at later, :keep-ttl? true}]
                             [:add k 1 {:while-alive? true, :keep-ttl? true}]]})
    (is (= [2 {:expires-at later}] @(state store k)))))

(deftest expires-at-takes-any-point-in-time
  (doseq [t [(Date/from later) (.atZone later (ZoneId/of "Asia/Tokyo")) (.atOffset later ZoneOffset/MIN)
             (.minusNanos later 1)]]
    (kv/put!! *plain* :at 1 (HashMap. ^Map (hash-map "expires-at" t)))
    (is (= {:expires-at later} (kv/ttl!! *plain* :at))))
  (kv/put!! *plain* :at 1 {:expires-at Instant/MAX})
  (is (.isBefore later (:expires-at (kv/ttl!! *plain* :at)))))

(deftest declarations-can-be-listed-and-removed
  (doseq [store [*plain* *partitioned*]
          :let  [prefixes ["text/" [:a LocalDate/EPOCH] [:z] [:quorate/everywhere 1]]
                 listed   #(filter (comp (set prefixes) :prefix) (kv/declared!! store))]]
    (doseq [prefix prefixes]
      (kv/txn!! store {:then [[:declare prefix] [:put prefix 1]]}))
    (is (= (map vector prefixes (repeat 1)) (map (juxt :prefix :count) (listed))))
    (doseq [prefix prefixes]
      (is (= [true false] (map :existed? (:results (kv/txn!! store {:then (repeat 2 [:undeclare prefix])})))))
      (is (= 1 (:value (kv/get!! store prefix)))))
    (is (empty? (listed)))
    @(kv/raw-txn! store {:then [[:declare (byte-array [7])]]})
    (is (= [[7]] (map (comp vec :prefix) (filter :raw? (kv/declared!! store)))))))
