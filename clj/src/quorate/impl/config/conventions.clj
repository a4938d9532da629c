(ns quorate.impl.config.conventions
  "Detects which of fluree/raft's two conventions a user's function follows: that of its README, or that of its source.

  Most functions take a different number of arguments in each, so the arity usually decides. A function that fits both
  follows the other functions of the configuration; if those disagree, `:callbacks` decides."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors])
  (:import (clojure.lang AFunction RestFn Var)
           (java.lang.reflect Method)))

(set! *warn-on-reflection* true)

(def forms
  "The functions that differ between the conventions, with the argument lists of both."
  {:send-rpc-fn           {:readme '[server msg callback], :source '[raft-state server operation data callback]}
   :snapshot-write        {:readme '[file state],          :source '[index done]}
   :snapshot-reify        {:readme '[],                    :source '[index]}
   :snapshot-install      {:readme '[snapshot index],      :source '[part-map]}
   :snapshot-xfer         {:readme '[snapshot server],     :source '[index part]}
   :snapshot-list-indexes {:readme '[directory],           :source '[]}})

(def snapshot-keys
  "The functions for users' snapshots. An ambiguous one follows the others."
  [:snapshot-write :snapshot-reify :snapshot-install :snapshot-xfer :snapshot-list-indexes])

;; --------------------------------------------------------------------------------------------------- arities

(defn- own-methods
  "The methods that the compiler generated for a function of class `c`."
  [^Class c]
  (->> (iterate (fn [^Class k] (.getSuperclass k)) c)
       (take-while (complement (some-fn nil? #{AFunction RestFn})))
       (mapcat (fn [^Class k] (.getDeclaredMethods k)))))

(defn arities
  "How many arguments `f` takes: `{:fixed #{n ...} :variadic n-or-nil}`; `:variadic` is the minimum for its `& rest`
  form. A var stands for its value. nil if unknown, as for a multimethod, a keyword, a map, or another object."
  [f]
  (let [f (if (instance? Var f) @f f)]
    (when (instance? AFunction f)
      {:fixed    (into #{}
                       (keep (fn [^Method m] (when (= "invoke" (.getName m)) (.getParameterCount m))))
                       (own-methods (class f)))
       :variadic (when (instance? RestFn f) (long (.getRequiredArity ^RestFn f)))})))

(defn fits?
  "True if `f` accepts `n` arguments, or its arities are unknown."
  [f n]
  (let [{:keys [fixed variadic] :as known} (arities f)]
    (or (nil? known)
        (contains? fixed (int n))
        (and (some? variadic) (>= (long n) (long variadic))))))

;; ------------------------------------------------------------------------------------------------- one function

(defn- shown [k convention]
  (str "(fn " (get-in forms [k convention]) " ...)"))

(defn- refuse! [k message]
  (throw (errors/error :raft/config message {:key k})))

(defn- takes [f]
  (let [{:keys [fixed variadic]} (arities f)
        counts (cond-> (mapv str (sort fixed))
                 variadic (conj (str variadic " or more")))]
    (str/join ", " counts)))

(defn- possible
  "The set of conventions that the function under `k` fits. Throws ex-info `:raft/config` if it fits neither."
  [config k]
  (let [f     (get config k)
        found (into #{} (filter (fn [convention] (fits? f (count (get-in forms [k convention]))))) [:readme :source])]
    (when (empty? found)
      (refuse! k (str k " must be " (shown k :readme) ", as in fluree/raft's README, or " (shown k :source)
                      ", as in its source; yours takes " (takes f) " arguments.")))
    found))

(defn- given [config ks]
  (filter #(some? (get config %)) ks))

(defn- said
  "The set of conventions of those functions under `ks` that fit only one."
  [config ks]
  (into #{} (comp (map #(possible config %)) (filter #(= 1 (count %))) cat) (given config ks)))

(defn- contradiction! [config k]
  (let [deciding (fn [convention]
                   (filter #(= #{convention} (possible config %)) (given config snapshot-keys)))]
    (refuse! :callbacks
             (str k " fits two conventions, " (shown k :readme) " and " (shown k :source)
                  ", and the other functions disagree: "
                  (str/join ", " (deciding :readme)) " follow fluree/raft's README, " (str/join ", " (deciding :source))
                  " its source. Set :callbacks to :readme or :source."))))

(defn- by-others
  "The convention for `k`, which fits both, according to the other functions; nil if those are ambiguous, too."
  [config k]
  (let [family (said config snapshot-keys)
        rpc    (said config [:send-rpc-fn])]
    (case (count family)
      0 (first rpc)
      1 (first family)
      (contradiction! config k))))

(defn- decided
  "`[convention how]` for `k`; `how` is :stated, :itself, :others or :nothing."
  [config k]
  (let [fitting (if (some? (get config k)) (possible config k) #{:readme :source})
        stated  (:callbacks config)]
    (cond
      (contains? fitting stated) [stated :stated]
      (= 1 (count fitting))      [(first fitting) :itself]
      :else                      (if-let [convention (by-others config k)]
                                   [convention :others]
                                   [:source :nothing]))))

(defn convention
  "The convention, `:readme` or `:source`, for calling the function under `k`, one of [[forms]]; `config` need not have
  that function. `:callbacks` in `config` decides for each function that fits it. Otherwise a function that fits only
  one convention uses that one; any other follows the unambiguous snapshot functions, then `:send-rpc-fn`, then fluree's
  source. Throws ex-info `:raft/config` for a function that fits neither, or if the others disagree."
  [config k]
  (first (decided config k)))

(defn check!
  "Checks the conventions of all functions in `config`, and logs (info) those that remain ambiguous. Returns nil. Throws
  like [[convention]]."
  [config]
  (let [open (filterv #(= :nothing (second (decided config %))) (given config (keys forms)))]
    (when (seq open)
      (log/info (str "It is ambiguous which of fluree/raft's conventions " (str/join ", " (sort open))
                     " follow; they are called as in its source. Set :callbacks :readme to call them as in "
                     "its README.")))))
