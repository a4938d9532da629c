(ns quorate.misuse.check
  "Calls operations with absent, empty and mistyped values. An operation is a map of:

    :name       for the report
    :call       `(call scene values)`, where `values` has the parameters that are given, by name. It throws, or returns
                a future that fails, if the operation is refused
    :needs      parts of the scene that no parameter names
    :refused?   the valid call is refused too, since the store must survive it. A wrong value must then get another
                message, which shows that it was noticed, unless this is `:at-once`: the operation needs partitions or
                other servers, and says so before it looks at all its arguments
    :params     its parameters

  A parameter is a map of:

    :name       its key in `values`
    :valid      a right value, in which keywords such as `:scene/queue` stand for parts of the scene
    :given?     whether the valid call has it
    :wrong      the values to try, by `:nil`, `:empty` and `:other`; by default [[wrong-values]]
    :means      one of [[meanings]] for all of them, or a map of those. A value without one must be refused
    :parts      a map from paths in the valid value to their `:means`; each gets the wrong values too
    :twice?     makes each call twice, which shows whether the value has become an identity that both share"
  (:require [clojure.set :as set]
            [quorate.kv :as kv]
            [quorate.misuse.scenes :as scenes])
  (:import (java.util.concurrent ExecutionException Future TimeUnit TimeoutException)))

(set! *warn-on-reflection* true)

(def omitted "The value of a parameter that is left out." ::omitted)

(def ^:private nothing {:touched #{}, :added 0})

(defn- no-wider? [effect {:keys [valid]}]
  (set/subset? (:touched effect) (:touched @valid)))

(def meanings
  "What a value can mean, each with a test of its effect against those of the calls with a `:valid` and no value."
  {;; A key, name, value or amount like any other.
   :literal no-wider?
   ;; Back to the default of a stored option.
   :resets  no-wider?
   :omitted (fn [effect {:keys [without]}] (= effect @without))
   ;; Selects all that the operation can reach, but no keys of locks, queues or logs.
   :all     (fn [effect _] (not-any? (comp scenes/reserved? first) (:touched effect)))})

(defn wrong-values
  "nil, empty values, and one of another type than `valid`."
  [valid]
  (cond-> [[:nil nil] [:empty ""] [:other (if (string? valid) 1.5 "false")]]
    (coll? valid) (conj [:empty (empty valid)])))

(def ^:private patience-seconds 20)

(defn- refusal
  "The message with which `(f)` is refused, or nil."
  [f]
  (try
    (let [result (f)]
      (scenes/close! (if (instance? Future result) (.get ^Future result patience-seconds TimeUnit/SECONDS) result))
      nil)
    (catch TimeoutException e (throw e))
    (catch ExecutionException e (str (ex-cause e)))
    (catch Exception e (str e))))

(defn- outcome!
  "Calls `operation` with `(change valid)` for `param`, if that is given. Returns its `:refusal` and `:effect`."
  [current {:keys [call needs params]} {:keys [valid twice?] k :name} change]
  (let [scene  @current
        _      (run! #(scenes/the scene %) needs)
        values (into {} (for [{:keys [name valid given?]} params :when given?] [name (scenes/resolved scene valid)]))
        x      (if change (change (scenes/resolved scene valid)) omitted)
        values (if (= omitted x) (dissoc values k) (assoc values k x))
        before (scenes/contents scene)
        call!  #(refusal (fn [] (call scene values)))
        failed (or (call!) (when twice? (call!)))
        ;; A write that the call did not wait for comes before this one.
        _      (when-not failed (kv/txn!! (:store scene) {}))
        effect (scenes/effect before (scenes/contents scene))]
    (when-not (and failed (= nothing effect))
      (swap! current scenes/renewed))
    {:refusal failed, :effect effect}))

(defn- cases [{:keys [valid wrong means parts]}]
  (concat (for [[kind x] (or wrong (wrong-values valid))]
            {:value x, :change (constantly x), :meaning (get means kind (when (keyword? means) means))})
          (for [[path means] parts, [kind x] (wrong-values (get-in valid path))]
            {:value   x, :path path, :change #(assoc-in % path x)
             :meaning (get means kind (when (keyword? means) means))})))

(defn- param-faults [current operation base {:keys [given? twice?] :as param}]
  (let [effect-of  #(:effect (outcome! current operation param %))
        without    (delay (if (or given? twice?) (effect-of (constantly omitted)) (:effect base)))
        references {:without without
                    :valid   (delay (cond (and given? (not twice?)) (:effect base)
                                          (contains? param :valid)  (effect-of identity)
                                          :else                     @without))}]
    (vec (for [{:keys [change meaning] :as tried} (cases param)
               :let [{:keys [refusal effect]} (outcome! current operation param change)
                     accepted? (or (nil? refusal) (and (true? (:refused? operation)) (= refusal (:refusal base))))
                     problem   (cond (not accepted?) (when (not= nothing effect) "is refused, but has an effect")
                                     (nil? meaning)  "is accepted, and no meaning is stated"

                                     (not ((meanings meaning) effect references))
                                     (str "does not mean " meaning))]
               :when problem]
           (str (:name operation) " " (:name param) " " (some-> (:path tried) (str " ")) (pr-str (:value tried)) " "
                problem (some->> refusal (str ": ")) (when (not= nothing effect) (str " " effect)))))))

(defn faults
  "A line for each wrong value that one of the `operations` neither refuses nor takes as stated. `current` is an atom of
  the scene."
  [current operations]
  (into [] (mapcat (fn [{:keys [refused? params] :as operation}]
                     (when (seq params)
                       (swap! current scenes/renewed)
                       (let [base (outcome! current operation nil nil)]
                         (if (= (boolean refused?) (some? (:refusal base)))
                           (mapcat #(param-faults current operation base %) params)
                           [(str (:name operation) ": the valid call is " (:refusal base "") " " (:effect base))])))))
        operations))
