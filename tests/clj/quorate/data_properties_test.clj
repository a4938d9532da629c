(ns quorate.data-properties-test
  "quorate.data references behave like Clojure atoms under the functions of clojure.core."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [clojure.test.check :as check]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private ^:const runs "Number of random programs for each kind of structure." 40)

(def ^:private ^:dynamic *store* nil)

(use-fixtures :once
  (fn [tests]
    (clusters/with-directory
     (fn [directory]
       (with-open [store (kv/open {:this-server "s", :servers ["s"], :log-directory directory, :log-level :error})]
         (is (eventually #(raft/leader? store)))
         (binding [*store* (clusters/under-test store [store])]
           (tests)))))))

(def ^:private some-key
  (gen/elements [:a :b "c" 1 nil [1 :x] 'y 2.5 true \z]))

(def ^:private some-value
  (gen/one-of [gen/small-integer (gen/return nil) (gen/vector gen/small-integer 0 3)
               (gen/map some-key gen/small-integer {:max-elements 3})]))

(defn- steps
  "Programs: vectors of `[description f]`, where `f` takes a reference."
  [& generators]
  (gen/vector (gen/one-of generators) 1 12))

(defn- swaps
  "A step `(swap! r f & arguments)`, or the same with `swap-vals!`."
  [named f & arguments]
  (gen/let [vals?     gen/boolean
            arguments (apply gen/tuple arguments)]
    [[(if vals? 'swap-vals! 'swap!) named arguments]
     (fn [r] (apply (if vals? swap-vals! swap!) r f arguments))]))

(defn- resets [value]
  (gen/one-of [(gen/fmap (fn [x] [['reset! x] #(reset! % x)]) value)
               (gen/fmap (fn [x] [['reset-vals! x] #(reset-vals! % x)]) value)
               ;; A Clojure atom compares by identity, so pass its current value.
               (gen/fmap (fn [x] [['compare-and-set! x] #(compare-and-set! % @% x)]) value)]))

(def ^:private small-map (gen/map some-key some-value {:max-elements 4}))
(def ^:private small-set (gen/set some-key {:max-elements 4}))

(def ^:private map-steps
  (steps (swaps 'assoc assoc some-key some-value)
         (swaps 'dissoc dissoc some-key some-key)
         (swaps 'merge merge small-map)
         (swaps 'into into small-map)
         (swaps 'conj conj (gen/tuple some-key some-value))
         (swaps 'update update some-key (gen/return vector) some-value)
         (swaps 'assoc-in assoc-in (gen/tuple some-key) some-value)
         (swaps 'count-of (fn [m k] (assoc m k (count m))) some-key)
         (swaps 'only-if-new (fn [m k v] (if (contains? m k) m (assoc m k v))) some-key some-value)
         (swaps 'select-keys select-keys (gen/vector some-key 0 8))
         (swaps 'update-vals update-vals (gen/return vector))
         (swaps 'filtered (fn [m] (into {} (remove (comp nil? val)) m)))
         (swaps 'empty empty)
         (swaps 'moved (fn [m from to] (-> m (dissoc from) (assoc to (find m from)))) some-key some-key)
         (resets small-map)))

(def ^:private set-steps
  (steps (swaps 'conj conj some-key)
         (swaps 'disj disj some-key)
         (swaps 'into into (gen/vector some-key 0 4))
         (swaps 'toggled (fn [s x] (if (s x) (disj s x) (conj s x))) some-key)
         (swaps 'of-scalars (fn [s] (set (remove vector? s))))
         (resets small-set)))

(def ^:private atom-steps
  (steps (swaps 'list list gen/small-integer)
         (swaps 'constantly (fn [_ x] x) some-value)
         (swaps 'str str some-key)
         (resets some-value)))

(defn- same?
  "True if each step returns the same from both references and leaves the same value."
  [ours clojures program]
  (every? (fn [[_ f]]
            (let [expected (f clojures)
                  returned (f ours)]
              (and (= expected returned)
                   (= returned expected)
                   (= @clojures @ours)
                   (= (hash @clojures) (hash @ours)))))
          program))

(defn- check-all [program open first-value]
  (let [found (check/quick-check runs (prop/for-all [program program]
                                        (same? (open (str (random-uuid))) (atom first-value) program))
                                 :max-size 30)]
    (is (:pass? found) (pr-str (mapv first (first (:smallest (:shrunk found)))) (:seed found)))))

(deftest maps-agree-with-clojure
  (check-all map-steps #(d/map *store* %) {}))

(deftest sorted-maps-agree-with-clojure
  (check-all map-steps #(d/map *store* % {:sorted? true}) {}))

(deftest sets-agree-with-clojure
  (check-all set-steps #(d/set *store* %) #{}))

(deftest atoms-agree-with-clojure
  (check-all atom-steps #(d/atom *store* %) nil))
