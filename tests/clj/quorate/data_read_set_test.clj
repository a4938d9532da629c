(ns quorate.data-read-set-test
  "Whatever a function saw counts as read, however it ends. Each call begins on a cache in which `:n` is stale, and
  must have the outcome that the current value gives."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.connect.support :refer [wait-ms]]
            [quorate.data :as d]
            [quorate.history.bank :as bank]
            [quorate.impl.codec.abi :as abi]
            [quorate.kv :as kv]
            [quorate.stale-caches :as stale :refer [*stores* *writer* outcome when-stale]])
  (:import (java.io Closeable File)
           (java.util.concurrent CompletableFuture)
           (java.util.function BiFunction Function Supplier UnaryOperator)
           (quorate.java Codec DataOption KvStore SharedCounter SharedMap SharedValue)))

(set! *warn-on-reflection* true)

(def ^:private undecodable (File. "undecodable"))

(def ^:private ^:dynamic *readable?* "A write checks that its value can be read back." false)

(use-fixtures :once
  (stale/fixture {:writers {File (fn [file] ['test/file (str file)])}
                  :readers {'test/file (fn [_] (if *readable?* undecodable (throw (Exception. "Unreadable."))))}}))

(defn- refuse-zero [n]
  (if (= 0 n) (throw (IllegalStateException. "Empty.")) n))

(defn- on-stale
  "Returns the outcome of `(call (open refs))`, and what it left in the atom `:out`. The key `[id :n]` has changed from
  `before` to 1, which the cache learns once `call` uses `:seen`, an identity function. `:m` is the map `id`, `:a` the
  atom at that key, and `:s` the set `id`, whose element `:new` is added at the same time."
  [store {:keys [before] :or {before 0}} open call]
  (let [id (keyword (gensym "stale"))]
    (binding [*readable?* true]
      (kv/put!! store [id :n] before))
    (with-open [^Closeable m   (d/map store id)
                ^Closeable a   (d/atom store [id :n])
                ^Closeable s   (d/set store id)
                ^Closeable out (d/atom store [:out id])]
      (let [refs (open {:store store, :id id, :m m, :a a, :s s, :out out})]
        [(when-stale m [[:put [id :n] 1] [:put [id :new] 1]] #(call (assoc refs :seen %)))
         (:value (kv/get!! *writer* [:out id]))]))))

;; ------------------------------------------------------------------------------------------------------- Clojure

(defn- validated
  "Opens `:m` with a validator that applies `valid?` to the map once it has the entry `:mine`."
  [valid?]
  (fn [{:keys [m] :as refs}]
    (set-validator! m #(or (not (contains? % :mine)) (valid? %)))
    refs))

(defn- add-mine! [{:keys [m seen]}]
  (swap! m #(seen (assoc % :mine 1))))

(defn- half-an-entry []
  (byte-array (inc (quot abi/entry-bytes-max 2))))

(def ^:private updates
  "Calls that throw only if they see the stale value. `:open` prepares the references."
  {"swap! of an atom"    {:call (fn [{:keys [a seen]}] (swap! a (comp refuse-zero seen)))}
   "swap! of an entry"   {:call (fn [{:keys [m seen]}] (swap! m update :n (comp refuse-zero seen)))}
   "swap! of all"        {:call (fn [{:keys [m seen]}] (swap! m update-vals (comp refuse-zero seen)))}
   "swap! of a set"      {:call (fn [{:keys [s seen]}] (swap! s #(if (seen (:new %)) % (refuse-zero 0))))}
   "swap-vals!"          {:call (fn [{:keys [a seen]}] (swap-vals! a (comp refuse-zero seen)))}
   "an Error"            {:call (fn [{:keys [a seen]}] (swap! a #(do (assert (pos? (seen %))) %)))}
   "compare-and-set!"    {:call (fn [{:keys [a seen]}]
                                  (compare-and-set! a (reify Object (equals [_ n] (some? (refuse-zero (seen n))))) 2))}
   "a wrong result type" {:call (fn [{:keys [m seen]}] (swap! m #(when (seen (:new %)) %)))}
   "an atom's validator" {:open #(do (set-validator! (:a %) nat-int?) %)
                          :call (fn [{:keys [a seen]}] (swap! a (comp dec seen)))}
   "a validator of another entry" {:open (validated #(pos? (:n %))), :call add-mine!}
   "a validator of all entries"   {:open (validated #(every? pos? (vals %))), :call add-mine!}
   "a validator that throws"      {:open (validated #(refuse-zero (:n %))), :call add-mine!}
   "an undecodable atom"  {:before undecodable, :only-inside? true, :call (comp deref :a)}
   "an undecodable entry" {:before undecodable, :call (fn [{:keys [m seen]}] (swap! m #(update (seen %) :n inc)))}
   "add! with a validator" {:open #(do (set-validator! (:a %) nat-int?) %), :only-inside? true
                            :call #(d/add! (:a %) -1)}
   "add! to no number"    {:before "text", :only-inside? true, :call (fn [{:keys [a]}] (d/add! a 1) @a)}
   "a nested transaction" {:only-inside? true
                           :call         (fn [{:keys [store a]}] (d/dosync store (swap! a refuse-zero)))}
   "a nested update"      {:only-inside? true
                           :call         (fn [{:keys [m a]}] (swap! m #(assoc % :mine (swap! a refuse-zero))))}})

(def ^:private unencodable
  "Updates whose result cannot be stored if they see the stale value. A transaction finds that out after its body."
  {"a value that is not EDN" (fn [n] (if (= 0 n) (Object.) n))
   "a lazy value that throws" (fn [n] (map refuse-zero [n]))
   "a value that is too large" (fn [n] (if (= 0 n) (byte-array abi/entry-bytes-max) n))})

(defn- succeeds? [f]
  (try (f) true (catch Throwable _ false)))

(defn- endings
  "By name, what a body does about an exception of `f`, and the right result of [[on-stale]]."
  [f]
  {"uncaught" [[true nil] (fn [refs] (f refs) true)]
   "caught"   [[true nil] (fn [refs] (succeeds? #(f refs)))]
   "rethrown" [[true nil] (fn [refs] (or (succeeds? #(f refs)) (throw (Exception. "Rethrown."))))]
   "recorded" [[true true] (fn [refs] (reset! (:out refs) (succeeds? #(f refs))))]})

(defn- check-endings
  "Runs the `calls` with each ending, as the body of `(transact refs body)`."
  [calls transact]
  (doseq [[kind store] *stores*
          [what {:keys [open call] :or {open identity} :as case}] calls
          [ending [expected body]] (endings call)]
    (is (= expected (on-stale store case open (fn [refs] (transact refs #(do ((:seen refs) nil) (body refs))))))
        (str kind ", " what ", " ending))))

(defn- check-alone [calls]
  (doseq [[kind store] *stores*
          [what {:keys [open call only-inside?] :or {open identity} :as case}] calls
          :when (not only-inside?)]
    (is (= [true nil] (on-stale store case open (fn [refs] (succeeds? #(call refs))))) (str kind ", " what))))

(deftest a-failed-update-is-a-read-of-its-transaction
  (check-endings updates (fn [refs body] (d/transact (:store refs) {:consistency :linearizable} body))))

(deftest a-failed-update-outside-a-transaction-is-confirmed
  (check-alone updates))

(deftest a-failed-send-is-confirmed
  (check-alone {"its function"  {:call (fn [{:keys [m seen]}] @(d/send m update :n (comp refuse-zero seen)))}
                "its validator" {:open (validated #(pos? (:n %)))
                                 :call (fn [{:keys [m seen]}] @(d/send m #(seen (assoc % :mine 1))))}}))

(deftest an-ignored-failure-still-guards-the-commit
  (doseq [[kind store] *stores*]
    (is (= [2 :written]
           (on-stale store nil identity
                     (fn [{:keys [a out seen]}]
                       (d/dosync store
                         (succeeds? #(swap! a (comp inc refuse-zero seen)))
                         (reset! out :written))
                       (deref a wait-ms nil))))
        kind)))

;; Outside a transaction, a map whose validator allowed one booking used to accept two.
(deftest a-validator-does-not-accept-on-a-stale-cache
  (doseq [[kind store] *stores*
          [what valid?] {"an entry" #(zero? (:n %)), "all entries" #(<= (count %) 2)}
          [how update!] {"swap!"    add-mine!
                         "d/send"   (fn [{:keys [m seen]}] @(d/send m #(seen (assoc % :mine 1))))
                         "d/dosync" #(d/dosync store (add-mine! %))}]
    (is (= ["Invalid reference state" nil] (on-stale store nil (validated valid?) update!))
        (str kind ", " what ", " how))))

(deftest a-result-that-cannot-be-stored-is-confirmed
  (let [calls (assoc (update-vals unencodable (fn [f] (fn [{:keys [a seen]}] (swap! a (comp f seen)))))
                     "a command that is too large"
                     (fn [{:keys [m seen]}]
                       (swap! m #(cond-> % (= 0 (seen (:n %))) (assoc :x (half-an-entry) :y (half-an-entry))))))]
    (check-alone (update-vals calls (fn [call] {:call call})))
    (testing "in a transaction"
      (check-alone (update-vals calls (fn [call] {:call #(d/dosync (:store %) (call %))}))))))

(deftest a-lazy-value-reads-within-its-transaction
  (doseq [[kind store] *stores*
          [what expected lazy]
          [["a value that was read" [1] (fn [{:keys [m seen]}] (map (seen @m) [:n]))]
           ["a deref" [1] (fn [{:keys [m seen]}] (for [k [:n]] (seen (get @m k))))]
           ["a deref that throws" [1] (fn [{:keys [a seen]}] (lazy-seq [(refuse-zero (seen @a))]))]
           ["an update" [2] (fn [{:keys [a seen]}] (lazy-seq [(swap! a (comp inc seen))]))]]]
    (is (= [nil expected]
           (on-stale store nil identity
                     (fn [refs] (d/dosync store (reset! (:out refs) (lazy refs)) nil))))
        (str kind ", " what))))

(deftest the-updates-of-a-lazy-value-commit-with-its-transaction
  (let [[ids names] (map #(d/atom *writer* % 0) [:ids :names])
        revision    #(:mod-revision (kv/get!! *writer* %))]
    (d/dosync *writer* (reset! names (repeatedly 3 #(swap! ids inc))) nil)
    (is (= [[1 2 3] 3 (revision :names)] [@names @ids (revision :ids)]))))

(deftest a-map-in-a-caught-exception-shows-the-commit
  (doseq [[kind store] *stores*]
    (is (= [{:n 1, :new 1} true]
           (on-stale store nil identity
                     (fn [{:keys [m out seen]}]
                       (d/dosync store
                         (reset! out true)
                         (try (swap! m #(throw (ex-info "Refused." {:map (seen %)})))
                              (catch clojure.lang.ExceptionInfo e (:map (ex-data e))))))))
        kind)))

(deftest a-failure-that-stands-changes-nothing-and-is-not-repeated
  (let [[a out] (map #(d/atom *writer* [:stands %] 0) [:a :out])
        runs    (atom 0)]
    (is (= ["Empty." 0] (d/dosync *writer* (swap! runs inc) (swap! out inc) [(outcome #(swap! a refuse-zero)) @a])))
    (is (= [0 1 1] [@a @out @runs]))))

(deftest a-nested-transaction-that-throws-is-not-rolled-back-by-itself
  (let [a (d/atom *writer* :nested 0)]
    (is (= "Empty." (d/dosync *writer* (outcome #(d/dosync *writer* (swap! a inc) (refuse-zero 0))))))
    (is (= 1 @a))))

(deftest a-caught-overflow-does-not-drop-the-addition
  (let [a (d/atom *writer* :overflowing Long/MAX_VALUE)]
    (is (= :data/no-number (outcome #(d/dosync *writer* (d/add! a 1) (succeeds? (fn [] @a)) (d/add! a -5)))))
    (is (= Long/MAX_VALUE @a))))

;; ---------------------------------------------------------------------------------------------------------- Java

(defn- java-refs
  "Adds the Java API's `:java` store, and its `:shared` map, `:value` and `:counter`, which use `codec`."
  [^Codec codec]
  (fn [{:keys [store id] :as refs}]
    (let [java (bank/java-store store)
          none (make-array DataOption 0)]
      (assoc refs :java java
             :shared  (.map java (str id) codec none)
             :value   (.value java (str [id :n]) codec 5 none)
             :counter (.counter java (str [id :n]) none)))))

(defn- function ^Function [f] (reify Function (apply [_ x] (f x))))

(defn- of-first ^BiFunction [f] (reify BiFunction (apply [_ x _] (f x))))

(defn- of-second ^BiFunction [f] (reify BiFunction (apply [_ _ x] (f x))))

(defn- update-value! [{:keys [^SharedValue value]} f]
  (.join (.update value (reify UnaryOperator (apply [_ n] (f n))))))

(defn- atomically [{:keys [^KvStore java]} body]
  (.atomically java (reify Supplier (get [_] (body)))))

(defn- on-map
  "A call of `(f shared-map refuse)`, where `refuse` throws on the stale value."
  [f]
  {:call (fn [{:keys [shared seen]}] (f shared (comp refuse-zero seen)))})

(def ^:private java-updates
  (update-vals
   {"compute"          (on-map #(.compute ^SharedMap %1 ":n" (of-second %2)))
    "computeIfPresent" (on-map #(.computeIfPresent ^SharedMap %1 ":n" (of-second %2)))
    "computeAsync"     (on-map #(.join ^CompletableFuture (.computeAsync ^SharedMap %1 ":n" (of-second %2))))
    "merge"            (on-map #(.merge ^SharedMap %1 ":n" 1 (of-first %2)))
    "replaceAll"       (assoc (on-map #(.replaceAll ^SharedMap %1 (of-second %2))) :only-inside? true)
    "computeIfAbsent"  (assoc (on-map #(.computeIfAbsent ^SharedMap %1 ":new" (function (fn [_] (%2 0)))))
                              :only-inside? true)
    "update"           {:call #(update-value! % (comp refuse-zero (:seen %)))}
    "a codec that cannot encode" {:open (java-refs (.as (Codec/edn) (function identity) (function refuse-zero)))
                                  :call #(update-value! % (:seen %))}
    "a codec that cannot decode" {:open (java-refs (.as (Codec/edn) (function refuse-zero) (function identity)))
                                  :only-inside? true
                                  :call #(.putIfAbsent ^SharedMap (:shared %) ":n" 2)}
    "an undecodable value"   {:before undecodable, :only-inside? true, :call #(.get ^SharedValue (:value %))}
    "a counter of no number" {:before "text", :only-inside? true
                              :call   #(doto ^SharedCounter (:counter %) (.add 1) .get)}
    "a nested transaction"   {:only-inside? true
                              :call         (fn [refs] (atomically refs #(update-value! refs refuse-zero)))}}
   #(merge {:open (java-refs (Codec/edn))} %)))

(deftest a-failed-update-is-a-read-of-its-transaction-in-java
  (check-endings java-updates atomically))

(deftest a-failed-update-outside-a-transaction-is-confirmed-in-java
  (check-alone java-updates))
