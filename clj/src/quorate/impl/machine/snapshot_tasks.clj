(ns quorate.impl.machine.snapshot-tasks
  "Shared by both conventions of users' snapshots: the machine's position, guarded calls of the user's functions,
  reports of failures, and snapshots with a timeout.

  A *context* is a map: the user's functions by their keys, `:server` (this node's name as the engine has it),
  `:directory`, `:timeout-ms`, `:runtime` (an atom: a configuration, later the node's runtime), `:position` (a long
  array, written by the apply thread only: index and term of the last entry, index up to which entries are in the state
  already), `:pending` (an atom: the index that is being written), `:restored` (a promise), `:reported` (an atom),
  `:types` (the node's), `:overflowed` (see `quorate.impl.machine.capture`)."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.capture :as capture]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture TimeoutException)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const repeated-ns
  "Minimum time between two reports of the same failure; retries may be half a second apart."
  10000000000)
(def ^:private ^:const messages-max "How many different messages are remembered." 32)

;; ---------------------------------------------------------------------------------------------------- position

(defn index-of "Index of the last entry in the state." ^long [{:keys [^longs position]}] (aget position 0))
(defn term-of "Term of the last entry in the state." ^long [{:keys [^longs position]}] (aget position 1))
(defn restored-to
  "Index up to which the state comes from a snapshot."
  ^long [{:keys [^longs position]}] (aget position 2))

(defn stepped!
  "Records that the state includes the entry of `index` and `term`."
  [{:keys [^longs position]} ^long index ^long term]
  (aset position 0 index)
  (aset position 1 term))

(defn restored!
  "Records that the state comes from the snapshot of `index` and `term`."
  [{:keys [^longs position] :as context} ^long index ^long term]
  (stepped! context index term)
  (aset position 2 index))

;; ----------------------------------------------------------------------------------------------------- failures

(defn failure
  "An ex-info for a snapshot that failed in the user's function `where`, a key of the configuration."
  ([where message] (failure where message nil))
  ([where message cause] (errors/error :raft/snapshot message {:where where} cause)))

(defn call
  "Calls the user's function under `k` with `args`. Wraps exceptions in an ex-info that names the function."
  [context k & args]
  (try
    (apply (get context k) args)
    (catch Throwable t
      (let [t (capture/explained t)]
        (throw (failure k (str k " threw: " (machine/said t)) t))))))

(defn- with-news
  "`reported`, `{message time}`, with `message` at `now`; the identical map if the message was reported recently."
  [reported message ^long now]
  (let [at (get reported message)]
    (if (and at (< (- now (long at)) repeated-ns))
      reported
      (assoc (if (< (count reported) messages-max) reported {}) message now))))

(defn- news? [{:keys [reported]} message]
  (let [[old new] (swap-vals! reported with-news message (System/nanoTime))]
    (not (identical? old new))))

(defn closed?
  "True from the start of close on."
  [{:keys [runtime]}]
  (if-let [closed? (:closed? @runtime)]
    (closed?)
    false))

(defn report!
  "Reports the exception `t` with `data`: the same message at most every ten seconds, and nothing after close."
  [{:keys [runtime] :as context} ^Throwable t data]
  (let [where (:where (ex-data t) :snapshot)]
    (if (and (news? context [where (machine/said t)]) (not (closed? context)))
      (report/report! @runtime where (or (when (:where (ex-data t)) (ex-cause t)) t) data)
      (log/debug "Suppressed a repeated error:" (machine/said t)))))

;; ----------------------------------------------------------------------------------------------------- deadline

(defn- too-late [{:keys [timeout-ms]} index]
  (failure :snapshot-write
           (str ":snapshot-write did not finish the snapshot of index " index " within " timeout-ms
                " ms (:snapshot-timeout-ms). It will be retried.")))

(defn- ended! [{:keys [pending runtime] :as context} index ^Throwable t conclude! finish!]
  (let [failure (cond
                  ;; Another node may own the directory by now.
                  (some-> @runtime :gate gate/shut?) (errors/error :raft/shutdown "The node is closed.")
                  (nil? t)                       (capture/explained (machine/failure-of conclude!))
                  (instance? TimeoutException t) (too-late context index)
                  :else                          t)]
    (when failure
      (report! context failure {:index index}))
    (reset! pending nil)
    (finish! failure)))

(defn begin!
  "Takes a snapshot of the current state. Calls `(start! outcome)` on this thread, which must complete `outcome`, a
  CompletableFuture, when the user's part is durable; then calls `(conclude!)` on another thread, and finally `finish!`,
  with nil or with the exception, also after a timeout or if `start!` throws."
  [{:keys [pending server timeout-ms] :as context} start! conclude! finish!]
  (if-let [index @pending]
    (finish! (failure :snapshot-write (str "The snapshot of index " index " is still being written.")))
    (let [index   (index-of context)
          outcome (CompletableFuture.)]
      (reset! pending index)
      (runner/cancel-with! outcome (runner/later! timeout-ms #(.completeExceptionally outcome (TimeoutException.))))
      (futures/on-complete! outcome
                            (fn [_ t] (machine/apart! server (fn [] (ended! context index t conclude! finish!)))))
      (when-let [t (machine/failure-of #(start! outcome))]
        (when-not (.completeExceptionally outcome t)
          (report! context t {:index index}))))))
