(ns quorate.impl.kv.bounds
  "Which keys a range deletion may remove. Keys sort by type first, so a bound of the wrong type or shape would select
  far more than its caller meant."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.kv.calls :refer [until]]
            [quorate.impl.kv.reads :as reads])
  (:import (java.util Arrays List)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- before? [^bytes a ^bytes b]
  (neg? (Arrays/compareUnsigned a b)))

(defn- overlap [[from to] [other-from other-to]]
  (let [from (if (before? from other-from) other-from from)
        to   (if (before? to other-to) to other-to)]
    (when (before? from to)
      [from to])))

(defn within?
  "True if the encoded key `k` is in the encoded range."
  [[from to] k]
  (and (not (before? k from)) (before? k to)))

(def ^:private reserved
  "The prefixes of Quorate's own keys: those of locks, queues and logs, and the server's raw ones, such as tokens."
  [split-keys/internal-prefix (kv-op/prefix-bytes kv-op/raw (byte-array [(int \_)]))])

(defn unreserved
  "The parts of the encoded `key-range` that a deletion of the encoded `prefix` removes: none, one or two. Quorate's own
  keys are among them only if the prefix names them."
  [prefix [from to :as key-range]]
  (if-let [[start end] (some #(when-not (kv-op/begins-with? prefix %) (overlap key-range [% (kv-op/after-prefix %)]))
                             reserved)]
    (filterv #(apply before? %) [[from start] [end to]])
    [key-range]))

(defn- refuse! [option bound problem]
  (throw (errors/error :raft/invalid (str "Nothing was deleted: " option " " (errors/brief bound) " " problem ".")
                       {:key option})))

(defn- elements [k]
  (remove #(instance? List %) (tree-seq #(instance? List %) seq k)))

(defn check-shape
  "Throws ex-info `:raft/invalid` unless each bound in `opts` is a key that begins with `prefix`."
  [coder prefix opts]
  (doseq [[option bound] (select-keys opts [:from :to])]
    (cond
      (nil? bound)
      (refuse! option bound "is no bound; pass a key, or omit the option to delete to that end of the prefix")

      (not (within? (kv-op/key-range coder prefix nil) (kv-op/key-bytes coder bound)))
      (refuse! option bound (str "does not begin with the prefix " (errors/brief prefix) "; a bound is a whole key"))

      (< (count (filter ratio? (elements prefix))) (count (filter ratio? (elements bound))))
      (refuse! option bound "has a ratio, and ratios do not sort by value; use the keys' own kind of number"))))

(defn check-types
  "Throws ex-info `:raft/invalid` if a key is in `key-range` only because of its type, where it first differs from a
  bound in `opts`. Blocks for one read for each element of a bound that could have such keys."
  [store coder prefix key-range opts deadline-ns]
  (doseq [[option bound] (select-keys opts [:from :to])
          :let           [encoded (kv-op/key-bytes coder bound)]
          :when          (= kv-op/typed-space (first encoded))
          other-types    (keys/other-types encoded (if (= :to option) :before :after))
          suspect        (some->> (overlap key-range other-types) (unreserved prefix))
          :let           [k @(reads/key-after store prefix (first suspect) (until deadline-ns nil))]
          :when          (and k (within? suspect k))]
    (refuse! option bound (str "has another type than the key " (errors/brief (keys/decode k)) ". Keys sort by type"
                               " first, so all such keys would be deleted. Use the keys' type, or give both :from and"
                               " :to to delete only keys of the bound's type"))))
