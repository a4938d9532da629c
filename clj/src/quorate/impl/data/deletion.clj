(ns quorate.impl.data.deletion
  "Deletes structures. A range deletion would not do, because longer keys below a map's name belong to others."
  (:require [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.view :as view]
            [quorate.impl.futures :as futures])
  (:import (clojure.lang ExceptionInfo)
           (quorate.impl Answer)
           (quorate.impl.data Cell)
           (quorate.impl.data.cache Source)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const deletes-max "Maximum deletions per command." 10000)

(defn- submit!
  "Submits the deletion of `cells`, a collection of `[entry cell]`, followed by the writes `more`. Returns a vector of
  the commands' futures. With `guarded?`, a command fails if one of its entries has changed."
  [rt view cells guarded? more timeout-ms]
  (let [n (count cells)]
    (or (when (<= n deletes-max)
          (try
            [(change/commit! rt :delete
                             (when guarded? (change/guards view (into {} cells)))
                             (into (mapv #(vector :delete (view/key-bytes view (first %))) cells) more)
                             timeout-ms)]
            (catch ExceptionInfo e
              (when-not (and (< 1 n) (= :raft/too-large (:error (ex-data e))))
                (throw e)))))
        (into [] (mapcat #(submit! rt view % guarded? more timeout-ms)) (split-at (quot n 2) cells)))))

(defn- after-all!
  "Calls `f` once the cached `source` reflects the commands behind `answers`. Passes any failure to `fail!`."
  [source [answer & more] f fail!]
  (futures/on-complete! (cache/then source answer (fn [_] (if more (after-all! source more f fail!) (f))))
                        (fn [_ failure] (some-> failure fail!))))

(defn- delete-entries!
  "Deletes the cached entries at once, which keeps the deletion ahead of the caller's later writes. Then deletes the
  older entries that had not reached the cache."
  [rt h timeout-ms]
  (let [out      (Answer.)
        pin      (handle/pin! h out nil timeout-ms)
        source   (:source pin)
        view     (.-view ^Source source)
        cells    #(.-cells (cache/state source))
        fail!    (fn [e] (handle/unpin! pin) (.completeExceptionally out e))
        finish!  (fn finish! [revision]
                   (handle/check-intact (:cache pin) source)
                   (if-let [missed (seq (filter #(< (.revision ^Cell (val %)) (long revision)) (cells)))]
                     (after-all! source (submit! rt view missed true nil timeout-ms) #(finish! revision) fail!)
                     (do (handle/unpin! pin)
                         (.complete out true))))]
    (try
      (let [answers (submit! rt view (cells) false [[:undeclare (view/location view)]] timeout-ms)]
        (after-all! source answers #(finish! (:revision @(first answers))) fail!)
        out)
      (catch Throwable t
        (handle/unpin! pin)
        (throw t)))))

(defn delete!
  "Deletes the structure behind the handle `h`. Returns a CompletableFuture of true."
  [rt h timeout-ms]
  (let [source (handle/last-source h)
        view   (.-view source)]
    (if (view/prefix? view)
      (delete-entries! rt h timeout-ms)
      (cache/then source (change/commit! rt :delete [] [[:delete (view/location view)]] timeout-ms)
                  (constantly true)))))
