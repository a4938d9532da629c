(ns quorate.impl.testing.entries
  "Supplies the entries for a reducer check, either fixed or generated from a seed."
  (:require [quorate.impl.codec.errors :as errors])
  (:import (java.util List Random)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const entries-max "Maximum entries per sequence." 100000)
(def ^:private ^:const length-max "Generated single entries form sequences of up to this length." 50)
(def ^:private ^:const size-max "The maximum test.check size, matching its default." 200)

(defn- refuse! [message]
  (throw (errors/error :raft/invalid message {:key :entries})))

(defn- sequence? [x]
  (or (sequential? x) (instance? List x)))

(defn- all
  "Realizes `xs` as a vector, rejecting overlong sequences."
  [xs]
  (let [found (into [] (take (inc (long entries-max))) xs)]
    (when (> (count found) (long entries-max))
      (refuse! (str ":entries has more than " entries-max " elements; use `take` to limit an infinite sequence.")))
    found))

(defn- size-for
  "A size from 1 to `most` that grows with the seed, so that short sequences are tried first."
  ^long [^long seed ^long most]
  (inc (long (mod (dec seed) most))))

(defn- from-function
  "Generates the entries for `seed`. If `(f random)` returns a single entry, it is called repeatedly."
  [f ^long seed]
  (let [random (Random. seed)
        made   (f random)]
    (if (sequence? made)
      (all made)
      (into [made] (repeatedly (dec (size-for seed length-max)) #(f random))))))

(defn- test-check
  "Resolves a `clojure.test.check.generators` function, or returns nil. A caller that passes a generator has already
  loaded the library."
  [function]
  (resolve (symbol "clojure.test.check.generators" function)))

(defn- generator? [x]
  (when-let [yes? (test-check "generator?")]
    (yes? x)))

(defn- from-generator [generator ^long seed]
  (let [generate (test-check "generate")
        size     (size-for seed size-max)]
    (from-function (fn [^Random random] (generate generator size (.nextLong random))) seed)))

(defn source
  "Returns a function from a seed to a vector of entries. `entries` is a fixed sequence, a function of a
  java.util.Random, or a test.check generator. The latter two produce either a whole sequence or single non-sequential
  entries. Throws ex-info `:raft/invalid`."
  [entries]
  (cond
    (generator? entries) (partial from-generator entries)
    (sequence? entries)  (constantly (all entries))
    (fn? entries)        (partial from-function entries)
    (nil? entries)
    (refuse! "The check needs :entries: a sequence, a function of a java.util.Random, or a test.check generator.")
    :else
    (refuse! (str ":entries must be a sequence, a function of a java.util.Random, or a test.check generator, not "
                  (.getName (class entries)) "."))))
