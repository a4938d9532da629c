(ns quorate.impl.data.change
  "A change of one structure by a function of the user: what it has read and what it writes, and the command that lets the writes take effect only
  if what was read is still so."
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

;; `old` and `new` are values that may still note what is read of them; `old` is nil unless the function asked for it. `writes` are cells by entry,
;; nil for a removed entry.
(deftype-once Change [old new writes ^Notes notes])

(def same "A function returns this to change nothing." ::same)

(defn change
  "Calls `(f look)`, where `(look)` returns the value of `cells`, for the new value, and then `(check new)`, which may refuse it. `own` are
  writes of the same command that `cells` have already."
  ^Change [view cells own f check]
  (let [notes (Notes. own)
        seen  (volatile! nil)
        value (f (fn [] (vreset! seen (view/look view cells notes))))]
    (if (identical? same value)
      (Change. @seen @seen {} notes)
      (let [writes (view/changes view cells notes value)]
        (check (view/plain view value))
        (Change. @seen value writes notes)))))

(defn adding
  "The function for [[change]] that adds `n` like the store does. It throws ex-info `:data/no-number`."
  [n]
  (fn [look]
    (let [value (look)]
      (if (or (nil? value) (int? value))
        (+ (long (or value 0)) (long n))
        (throw (errors/error :data/no-number (str "A number can only be added to a whole number of 64 bits, not to " (pr-str value) ".")))))))

;; ------------------------------------------------------------------------------------------------------ commands

(defn writes
  "The writes of a command. Throws ex-info `:raft/unreadable`. Encoding also evaluates what is lazy in a value, and may read more."
  [view encode changes]
  (let [life (view/life view)]
    (reduce-kv (fn [found entry cell]
                 (let [k (view/key-bytes view entry)]
                   (conj found (if cell
                                 [:put k (.encoded ^NewCell cell encode) life]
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
  "The guards for the entries `read`, from their names to their cells."
  [view read]
  (reduce-kv (fn [found entry cell]
               (try
                 (conj found (guard view entry cell))
                 (catch clojure.lang.ExceptionInfo e
                   ;; What cannot be a key is never there.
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
  "The ex-info for a change that others have always preceded."
  [attempts]
  (errors/error :data/contended
                (str "Others were faster " attempts " times, so nothing was done. Use d/add!, a map instead of an atom, or a longer :timeout-ms.")
                {:attempts attempts}))
