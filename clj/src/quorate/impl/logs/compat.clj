(ns quorate.impl.logs.compat
  "Logs at cluster version 1, while some members run 0.3.0. Limits are guards computed here, and only the processes of
  0.3.0 trim."
  (:require [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.futures :as futures]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.queues.entries :as entries]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn count-readers
  "The write that adds `n` to the number of readers. 0.3.0 guards its trimming by this key."
  [log n]
  [:add (entries/key-bytes (queue-keys/reader-count (:name log))) n])

(def ^:private guard-measures {:count :appended-count, :bytes :appended-bytes, :heft :appended-weight})

(defn- limit-guards!
  "A future of guards that hold while one more entry fits. The local replica can only lag, so they are conservative."
  [{:keys [prefix] :as log} {:keys [limit keep]}]
  (futures/then (reads/backlog! log)
                (fn [{:keys [settled readers?]}]
                  ;; Without readers only retention makes room, and possibly no process applies it.
                  (when (or readers? (not keep))
                    (for [[what most] limit
                          :let [base (long (get settled (reads/limit-measures what)))]]
                      [:at-most prefix (guard-measures what)
                       (+ base (min (dec (long most)) (- Long/MAX_VALUE base)))])))))

(defn append
  "The `:writes` and `:limits` of an append request."
  [{:keys [prefix known-options] :as log} weight value]
  (let [options @known-options]
    {:writes [[:declare prefix] [:append prefix value {:weight weight}]]
     :limits (when (:limit options) #(limit-guards! log options))}))
