(ns quorate.impl.data.change
  "An optimistic update of one structure: its read set, its write set, and the conditional command that commits it."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.view :as view]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [deftype-once]])
  (:import (quorate.impl Answer)
           (quorate.impl.data Cell NewCell Notes)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; `old` and `new` may still track reads; `old` is nil unless the function read it. `writes` maps entries to cells, with
;; nil for a deletion.
(deftype-once Change [old new writes ^Notes notes])

(def same "Returned by an update function to leave the value unchanged." ::same)

(defn change
  "Computes a new value with `(f read-value)`, where `(read-value)` returns the value of `cells`, and validates it with
  `check`. `own` holds earlier writes of the same command, which `cells` already include."
  ^Change [view cells own f check]
  (let [notes (Notes. own)
        seen  (volatile! nil)
        value (f (fn [] (vreset! seen (view/tracked view cells notes))))]
    (if (identical? same value)
      (Change. @seen @seen {} notes)
      (let [writes (view/changes view cells notes value)]
        (check (view/plain view value))
        (Change. @seen value writes notes)))))

(defn adding
  "An update function for [[change]] that mirrors the store's addition. It throws ex-info `:data/no-number`."
  [n]
  (fn [read-value]
    (let [value (read-value)]
      (if (or (nil? value) (int? value))
        (+ (long (or value 0)) (long n))
        (throw (errors/error :data/no-number (str "The current value must be a 64-bit integer to add to it, but it is "
                                                  (pr-str value) ".")))))))

;; ------------------------------------------------------------------------------------------------------ commands

(defn writes
  "Encodes `changes` as writes. This realizes lazy values, which may extend the read set. Throws ex-info
  `:raft/unreadable`."
  [view encode changes]
  (let [expiry (view/expiry view)]
    (reduce-kv (fn [found entry cell]
                 (let [k (view/key-bytes view entry)]
                   (conj found (if cell
                                 [:put k (.encoded ^NewCell cell encode) expiry]
                                 [:delete k]))))
               [] changes)))

(defn addition
  "The write that adds `n` to an atom."
  [view n]
  [:add (view/key-bytes view view/only) n])

(defn- guard [view entry ^Cell cell]
  (if cell
    [:mod-revision (view/key-bytes view entry) (.revision cell)]
    [:absent (view/key-bytes view entry)]))

(defn guards
  "Guards for the read set `read`, a map from entry names to cells."
  [view read]
  (reduce-kv (fn [found entry cell]
               (try
                 (conj found (guard view entry cell))
                 (catch clojure.lang.ExceptionInfo e
                   ;; An invalid key can never exist, so it needs no guard.
                   (if (= :raft/unreadable (:error (ex-data e)))
                     found
                     (throw e)))))
             [] read))

(defn send!
  "Submits the `writes` under `guards`. Returns a CompletableFuture of the outcome, see [[kv-op/outcome]]."
  ^Answer [rt operation guards writes timeout-ms]
  (node/request! rt wire/command operation (kv-op/command encoded/coder {:if guards, :then writes}) timeout-ms
                 (fn [payload] (kv-op/outcome encoded/coder payload))))

(defn contended
  "The error for an update that conflicted on every attempt."
  [attempts]
  (errors/error :data/contended
                (str "The update conflicted with other writers " attempts
                     " times, so nothing was done. Use d/add!, a map instead of an atom, or a longer :timeout-ms.")
                {:attempts attempts}))
