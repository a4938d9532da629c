(ns quorate.history.bank
  "Ten accounts in three maps and two atoms, and the operations on them, through the Clojure and the Java API.

  An account is one number that holds its version and its balance, as in `tests/linear/src/serializable.rs`. Every
  operation returns or throws the steps that it took: `{:account a, :amount n, :number x}`, without `:amount` for a
  read."
  (:require [clojure.string :as str]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as locks])
  (:import (clojure.lang IDeref)
           (java.time Duration)
           (java.util Map SplittableRandom)
           (java.util.concurrent ExecutionException)
           (java.util.function BiFunction Supplier UnaryOperator)
           (quorate.java Codec Consistency DataOption Grant KvStore LockOption QuorateException SharedMap
                         SharedValue)))

(set! *warn-on-reflection* true)

(def version "What a write adds to an account's number, besides its amount." 1000000000)

(def maps {[:east :checking] [0 1 2], [:east :savings] [3 4], [:west :checking] [6 7 8]})
(def atoms {[:east :till] [5], [:west :till] [9]})
(def structures "The accounts in each structure." (merge maps atoms))
(def accounts (vec (range 10)))
(def home "The structure of each account." (into {} (for [[k held] structures, account held] [account k])))

(def split-keys "Where the store is split, in this order." [[:west] [:east :savings]])

(defn logs
  "The groups of accounts that share a log after `n` splits."
  [n]
  (vals (group-by (fn [account] (mapv #(neg? (compare (subvec (home account) 0 (count %)) %)) (take n split-keys)))
                  accounts)))

(def levels [:default :linearizable :prefer-linearizable :lease :fenced :local])

(def timeout-ms "Short, so that a process that is cut off gets to report several outcomes." 2500)

(def ^:private ballast "Other entries in each map, so that reloading it takes a while." 3000)

(defn create! [store opts]
  (doseq [[k held] maps]
    (kv/txn!! store {:then (for [entry (concat held (range 100 (+ 100 ballast)))] [:put (conj k entry) 0])} opts))
  (kv/txn!! store {:then (for [k (keys atoms)] [:put k 0])} opts))

(defn balance [number]
  (- (mod (+ number (quot version 2)) version) (quot version 2)))

(defn error-of
  "The `:error` of Quorate's exception, in either API."
  [e]
  (condp instance? e
    ExecutionException (recur (ex-cause e))
    QuorateException   (some-> ^String (not-empty (.code ^QuorateException e)) (subs 1) keyword)
    (:error (ex-data e))))

(defn- refusal
  "An exception of the program's own, which carries the steps that led to it."
  [steps]
  (proxy [RuntimeException IDeref] ["Refused."]
    (deref [] steps)))

(defn- throw-refusal [steps]
  (throw (refusal steps)))

(defn- reads [numbers]
  (mapv (fn [[account number]] {:account account, :number number}) numbers))

(defn- steps-of
  "The steps that `f` returns or throws."
  [f]
  (try (f)
       (catch Exception e
         (if-let [refused (some #(when (instance? IDeref %) %) (take 4 (iterate ex-cause e)))]
           @refused
           (throw e)))))

;; ------------------------------------------------------------------------------------------------------ tellers

;; A teller hides which API is used. It is a map of functions:
;;   :get       an account's number, from the cache or the transaction
;;   :count     the size of a map, which reads all of it
;;   :update!   applies a function to an account, and returns the new number
;;   :violate!  makes an update that a validator refuses with the account's number; only in Clojure
;;   :cached    a map from some accounts of a structure to their numbers, with one `@`
;;   :current   the same with a timed deref; nil after the timeout
;;   :transact  runs a body at one of the levels

(defn- fencing
  "Returns a function that calls its argument with a grant. That is kept, since acquiring would refresh the cache."
  [acquire!]
  (let [held (atom nil)]
    (fn [f]
      (let [grant (or @held (reset! held (acquire! (str (random-uuid)))))]
        (try (f grant)
             (catch Exception e
               (when (= :locks/lost (error-of e))
                 (reset! held nil)
                 (.close ^java.lang.AutoCloseable grant))
               (throw e)))))))

(defn- options [level]
  (when-not (= :default level) {:consistency level}))

(defn- vet-atom [value]
  (or (number? value) (throw-refusal value)))

(defn- vet-map
  "Reads an entry that the update has not looked at."
  [entries]
  (if-let [account (:show entries)]
    (throw-refusal (reads {account (get entries account)}))
    true))

(defn clojure-teller [store]
  (let [refs    (merge (into {} (for [k (keys maps)] [k (d/map store k)]))
                       (into {} (for [k (keys atoms)] [k (d/atom store k)])))
        vetted  (merge (into {} (for [k (keys maps)] [k (d/map store k {:validator vet-map})]))
                       (into {} (for [k (keys atoms)] [k (d/atom store k 0 {:validator vet-atom})])))
        numbers (fn [k value] (when value (if (maps k) (select-keys value (maps k)) {(first (atoms k)) value})))
        fenced  (fencing #(locks/acquire!! store %))]
    {:api      :clojure
     :refs     refs
     :get      (fn [account] (let [k (home account)] (cond-> @(refs k) (maps k) (get account))))
     :count    (fn [k] (count @(refs k)))
     :update!  (fn [account f]
                 (let [k (home account)]
                   (if (maps k) (get (swap! (refs k) update account f) account) (swap! (refs k) f))))
     :violate! (fn [account]
                 (let [k (home account)]
                   (swap! (vetted k) #(if (maps k) (assoc % :show account) (reads {account %})))))
     :cached   (fn [k _] (numbers k @(refs k)))
     :current  (fn [k] (numbers k (deref (refs k) timeout-ms nil)))
     :transact (fn [level body]
                 (if (= :fenced level)
                   (fenced #(d/dosync [store {:while %}] (body)))
                   (d/dosync [store (options level)] (body))))}))

(defn java-store
  "The Java API's view of `store`. The constructor is not public, but both APIs must share one cache."
  ^KvStore [store]
  (let [constructor (doto (.getDeclaredConstructor KvStore (into-array Class [Object])) (.setAccessible true))]
    (.edn ^KvStore (.newInstance constructor (object-array [store])))))

(defn- atomically
  "Java has no constant for `:prefer-linearizable`."
  [^KvStore store level ^Supplier body]
  (if (#{:default :prefer-linearizable} level)
    (.atomically store body)
    (.atomically store body (Consistency/valueOf (str/upper-case (name level))))))

(defn java-teller [clojure-store]
  (let [store    (java-store clojure-store)
        none     (make-array DataOption 0)
        shared   (merge (into {} (for [k (keys maps)] [k (.map store (pr-str k) (Codec/edn) none)]))
                        (into {} (for [k (keys atoms)] [k (.value store (pr-str k) (Codec/edn) 0 none)])))
        fenced   (fencing #(deref (.acquire store (pr-str %) (make-array LockOption 0))))
        get-one  (fn [account]
                   (let [k (home account)]
                     (if (maps k) (.get ^SharedMap (shared k) (str account)) (.get ^SharedValue (shared k)))))
        patience (Duration/ofMillis timeout-ms)]
    {:api      :java
     :get      get-one
     :count    (fn [k] (.size ^SharedMap (shared k)))
     :update!  (fn [account f]
                 (let [k (home account)]
                   (if (maps k)
                     (.compute ^SharedMap (shared k) (str account) (reify BiFunction (apply [_ _ n] (f n))))
                     @(.update ^SharedValue (shared k) (reify UnaryOperator (apply [_ n] (f n)))))))
     :cached   (fn [_ account] {account (get-one account)})
     :current  (fn [k]
                 (if (maps k)
                   (let [^Map found (.current ^SharedMap (shared k) patience)]
                     (into {} (for [account (maps k)] [account (.get found (str account))])))
                   {(first (atoms k)) (.current ^SharedValue (shared k) patience)}))
     :transact (fn [level f]
                 (let [body (reify Supplier (get [_] (f)))]
                   (if (= :fenced level)
                     (fenced #(.atomically store ^Grant % ^Supplier body))
                     (atomically store level body))))}))

;; --------------------------------------------------------------------------------------------------- operations

(defn- read! [teller account]
  {:account account, :number ((:get teller) account)})

(defn- add! [teller account amount]
  {:account account, :amount amount, :number ((:update! teller) account #(+ % version amount))})

(defn- move! [teller {:keys [from to amount]}]
  [(add! teller from (- amount)) (add! teller to amount)])

(defn- compare-and-set-step!
  "The expected value records what it was compared with, which is all that a failure says about the account."
  [teller {:keys [from expected]}]
  (let [expected (or expected ((:get teller) from))
        compared (volatile! nil)
        old      (reify Object (equals [_ found] (= expected (vreset! compared found))))]
    (if (compare-and-set! ((:refs teller) (home from)) old (+ expected version))
      [{:account from, :amount 0, :number (+ expected version)}]
      (reads {from @compared}))))

(defn- withdrawal
  "The manual's `transfer`: it refuses, with `refuse`, if the balance is below `:minimum`."
  [refuse]
  (fn [teller {:keys [from minimum] :as args}]
    (let [found (read! teller from)]
      (if (< (balance (:number found)) minimum)
        (refuse [found])
        (move! teller args)))))

(defn- throwing-update! [teller {:keys [from]}]
  ((:update! teller) from #(throw-refusal (reads {from %}))))

(defn- invalid-update! [teller {:keys [from]}]
  ((:violate! teller) from))

(def throwers
  "Calls that read the account `:from`, and show its number only in their exception."
  {:update    {:throw! throwing-update!}
   :validator {:throw! invalid-update!, :clojure? true}
   :nested    {:throw! (fn [teller args] ((:transact teller) :default #(throwing-update! teller args)))}})

(def ^:private handlers
  "What a body does once it has caught such an exception, which carries `steps`."
  {:caught   {:handle (fn [_ _ steps] steps)}
   :rethrown {:handle (fn [_ _ steps] (throw-refusal steps))}
   :ignored  {:handle (fn [teller {:keys [to other] :as args} steps]
                        (into steps (move! teller (assoc args :from to, :to other))))
              :writes [:to :other]}})

(def catching-operations
  "Every thrower with every handler, such as `:caught-update`."
  (into (sorted-map)
        (for [[thrower {:keys [throw! clojure?]}] throwers, [handler {:keys [handle writes]}] handlers]
          [(keyword (str (name handler) "-" (name thrower)))
           {:thrower thrower, :clojure? clojure?, :writes writes
            :body    (fn [teller args] (handle teller args (steps-of #(throw! teller args))))}])))

(def ^:private plain-operations
  {:transfer         {:writes [:from :to], :body move!}
   ;; Reading an account without writing it invites write skew.
   :skewed-transfer  {:writes [:from :to], :body #(conj (move! %1 %2) (read! %1 (:other %2)))}
   :whole-transfer   {:writes [:from :to], :map? true, :body #(do ((:count %1) (home (:from %2))) (move! %1 %2))}
   :refusal          {:writes [:from :to], :body (withdrawal identity)}
   :thrown-refusal   {:writes [:from :to], :body (withdrawal throw-refusal)}
   :rollback         {:body (fn [teller {:keys [from to] :as args}]
                              (let [found [(read! teller from) (read! teller to)]]
                                (move! teller args)
                                (throw-refusal found)))}
   :read             {:body (fn [teller {:keys [from to]}] [(read! teller from) (read! teller to)])}
   :whole-read       {:map? true, :body (fn [teller {:keys [from to]}]
                                          ((:count teller) (home from))
                                          [(read! teller from) (read! teller to)])}
   :audit            {:body (fn [teller {:keys [among]}] (mapv #(read! teller %) (or among accounts)))}
   :swap             {:writes [:from], :run (fn [teller {:keys [from]}] [(add! teller from 0)])}
   :throwing-swap    {:run throwing-update!}
   :invalid-swap     {:clojure? true, :run invalid-update!}
   :compare-and-set  {:writes [:from], :atom? true, :clojure? true, :run compare-and-set-step!}
   :timed-deref      {:run (fn [teller {:keys [from]}]
                             (reads (or ((:current teller) (home from))
                                        (throw (ex-info "Timed out." {:error :raft/unavailable})))))}
   :deref            {:run (fn [teller {:keys [from]}] (reads ((:cached teller) (home from) from)))}})

(def operations
  "By kind. `:body` runs in a transaction, and `:run` by itself. `:writes` names the arguments whose accounts it may
  change. Those with `:atom?` need an atom, those with `:map?` a map, and those with `:clojure?` the Clojure API."
  (merge plain-operations catching-operations))

(defn perform!
  "Returns the steps of `op`, or throws Quorate's exception."
  [teller {:keys [kind level] :as op}]
  (let [{:keys [body run]} (operations kind)]
    (steps-of (if body
                (fn [] ((:transact teller) level #(body teller op)))
                #(run teller op)))))

(defn possible-writes
  "The steps that `op` may have taken if its outcome is unknown."
  [op]
  (mapv (fn [argument] {:account (op argument), :amount 0}) (:writes (operations (:kind op)))))

(defn pick [^SplittableRandom random choices]
  (nth (vec choices) (.nextInt random (count choices))))

(defn random-op
  "An operation of `kind` with random arguments, except for those in `given`."
  [random kind given]
  (let [{:keys [body atom? map? clojure?]} (operations kind)
        from  (or (:from given) (pick random (sort (mapcat val (cond atom? atoms, map? maps, :else structures)))))
        to    (pick random (remove #{from} accounts))]
    (merge {:kind kind, :from from, :to to, :other (pick random (remove #{from to} accounts))
            :amount (pick random (range 1 100)), :minimum (pick random [-100 0 100 1000000])
            :api (if clojure? :clojure (pick random [:clojure :java]))}
           (when body {:level (pick random (conj levels :default :default))})
           given)))
