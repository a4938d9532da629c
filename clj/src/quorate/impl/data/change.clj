(ns quorate.impl.data.change
  "An optimistic update of one structure: its read set, its write set, and the conditional command that commits it."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.view :as view]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.reloadable :refer [deftype-once]])
  (:import (quorate.impl Answer)
           (quorate.impl.data Cell NewCell Notes)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; `old` and `new` may still track reads; `old` is nil unless the function read it. `writes` maps entries to cells, with
;; nil for a deletion.
(deftype-once Change [old new writes ^Notes notes])

(def same "Returned by an update function to leave the value unchanged." ::same)

(deftype-once Replacement [value])

(defn replacing
  "Returned by an update function that sets `value` outright. The entries that it writes lose their expiry. If the view
  has one of its own, this also renews the unchanged ones."
  [value]
  (Replacement. value))

(def ^:private keeping "The options of a write that leaves its key's expiry as it is." {:keep-ttl? true})

(defn- set-expiries!
  "Decides how each of `writes` expires. Only the last write of a key is sent, so one that keeps the expiry takes that
  of an earlier write in the same command, which is among the `own`."
  [view own writes replaced?]
  (let [given (view/expiry view)]
    (reduce-kv (fn [_ entry ^NewCell cell]
                 (some-> cell (.expires (cond
                                          (or given replaced? (.isFresh cell)) given
                                          (contains? own entry)                (some-> ^NewCell (get own entry) .expiry)
                                          :else                                keeping))))
               nil writes)))

(defn change
  "Computes a new value with `(f read-value)`, where `(read-value)` returns the value of `cells`, and validates it with
  `check` if given. `(read-value otherwise)` returns `(otherwise failure)` for an atom that cannot be decoded.

  Both functions' reads go to the caller's `notes`, so they are known even if this throws."
  ^Change [view cells notes f check]
  (let [seen  (volatile! nil)
        value (f (fn
                   ([] (vreset! seen (view/rendered-value (view/tracked view cells notes))))
                   ([otherwise] (vreset! seen (view/rendered-value (view/tracked view cells notes) otherwise)))))]
    (if (identical? same value)
      (Change. @seen @seen {} notes)
      (let [replaced? (instance? Replacement value)
            value     (if replaced? (.-value ^Replacement value) value)
            writes    (cond-> (view/changes view cells notes value)
                        (and replaced? (view/prefix? view) (view/expiry view)) (into (view/all-entries value)))]
        (set-expiries! view (.own ^Notes notes) writes replaced?)
        (when check
          (check value))
        (Change. @seen value writes notes)))))

(defn sum
  "Adds `n` to `value`, which may be nil. Throws ex-info `:data/no-number` on overflow."
  [value n]
  (try
    (Math/addExact (long (or value 0)) (long n))
    (catch ArithmeticException _
      (throw (errors/error :data/no-number "The sum would need more than 64 bits. Nothing was changed.")))))

(defn adding
  "An update function for [[change]] that mirrors the store's addition. It throws ex-info `:data/no-number`."
  [n]
  (fn [read-value]
    (let [value (read-value)]
      (if (or (nil? value) (int? value))
        (sum value n)
        (throw (errors/error :data/no-number (str "The current value must be a 64-bit integer to add to it, but it is "
                                                  (pr-str value) ".")))))))

;; ------------------------------------------------------------------------------------------------------ commands

(defn check-keys
  "Throws ex-info `:raft/unreadable` if `changes` put an entry whose key cannot be stored."
  [changes]
  (reduce-kv (fn [_ entry cell] (when cell (keys/check-key entry))) nil changes))

(def ^:private size-advice
  (str "Each swap!, reset! or d/dosync is one transaction: change fewer entries at a time, or use d/delete! to clear a "
       "map or set of any size."))

(defn encoder
  "A function that gives the bytes of each cell of one command, using `encode`. It throws ex-info `:raft/too-large` as
  soon as they exceed the limit, because all of them might not fit into the heap."
  [encode]
  (let [total (long-array 1)]
    (fn [^NewCell cell]
      (let [value (.encoded cell encode)]
        (when (< abi/entry-bytes-max (aset total 0 (+ (aget total 0) (alength value))))
          (throw (errors/error :raft/too-large
                               (str "The values of one update exceed " abi/entry-bytes-max " bytes. " size-advice)
                               {:limit abi/entry-bytes-max})))
        value))))

(defn writes
  "Encodes `changes` as writes, with an [[encoder]]. This realizes lazy values, which may extend the read set. Throws
  ex-info `:raft/unreadable` or `:raft/too-large`."
  [view encoder changes]
  (reduce-kv (fn [found entry ^NewCell cell]
               (let [k (view/key-bytes view entry)]
                 (conj found (if cell
                               [:put k (encoder cell) (.expiry cell)]
                               [:delete k]))))
             [] changes))

(defn addition
  "The write that adds `n` to an atom."
  [view n]
  [:add (view/key-bytes view view/only) n keeping])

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

(defn- request! ^Answer [rt operation guards writes timeout-ms tracked?]
  (let [command (txn/command encoded/coder {:if guards, :then writes})]
    (node/request! rt abi/kind-command operation command timeout-ms
                   (fn [payload]
                     (when tracked?
                       (coordination/written! rt writes command payload))
                     (txn/outcome encoded/coder payload)))))

(defn send!
  "Submits the `writes` under `guards`. Returns a CompletableFuture of the outcome, see [[kv-txn/outcome]]."
  ^Answer [rt operation guards writes timeout-ms]
  (request! rt operation guards writes timeout-ms false))

(defn accessed
  "The encoded keys and prefixes that a change to the `entries` of `view` affects."
  [view entries]
  (when (seq entries)
    (cons (view/location view) (map #(view/key-bytes view %) entries))))

(defn too-large?
  "True if `failure` says that a command exceeded a limit, and so had no effect."
  [failure]
  (= :raft/too-large (:error (ex-data failure))))

(defn commit!
  "[[send!]] for a user's update. Tracks ephemeral keys so that their loss is reported, and adds advice if the update
  is too large."
  ^Answer [rt operation guards writes timeout-ms]
  (try
    (request! rt operation guards writes timeout-ms true)
    (catch clojure.lang.ExceptionInfo e
      (throw (if (too-large? e)
               (ex-info (str (ex-message e) " " size-advice) (ex-data e) e)
               e)))))

(defn contended
  "The error for an update that conflicted on every attempt."
  [attempts]
  (errors/error :data/contended
                (str "The update conflicted with other writers " attempts
                     " times, so nothing was done. Use d/add!, a map instead of an atom, or a longer :timeout-ms.")
                {:attempts attempts}))
