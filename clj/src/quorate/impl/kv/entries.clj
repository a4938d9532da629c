(ns quorate.impl.kv.entries
  "Paged iteration over a consistent snapshot of a key range."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.scans :as kv-scans]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [deftype-once]])
  (:import (clojure.lang ExceptionInfo IReduceInit Seqable)
           (java.io Closeable)
           (java.util Iterator NoSuchElementException)))

(set! *warn-on-reflection* true)

(defn- check-open [scan]
  (when-let [reason @(:ended scan)]
    (throw (errors/error :raft/compacted
                         (case reason
                           :closed  "This scan was closed. Start a new one."
                           :failed  "This scan failed earlier and cannot continue. Start a new one."
                           :evicted (str "This scan was ended because more than " kv-scans/lazy-max " seqs or iterators"
                                         " of kv/entries were unfinished. Close those that you no longer need, or use"
                                         " reduce, run! or into, which are never evicted."))
                         {:operation :entries}))))

(defn- fetch-page!
  "The first page of `scan` if `walk` is nil, else the next."
  [rt {{:keys [request timeout-ms end!]} :source, :as scan} walk]
  (check-open scan)
  (let [answer   (node/request! rt abi/kind-read :entries (if walk (read/next-request walk) request) timeout-ms
                                #(read/walk-answer kv-op/encoded %))
        release! #(futures/then answer (fn [page] (some-> (:walk page) end!)))]
    (try
      (let [page @answer]
        (check-open scan)
        page)
      (catch Throwable t
        (release!)
        (when (= :raft/compacted (:error (ex-data t)))
          (check-open scan))
        ;; The engine may have advanced, so asking again could skip a page.
        (kv-scans/end! rt (:number scan) :failed)
        (throw t)))))

(deftype-once Cursor [rt scan lazy? ^:unsynchronized-mutable ^Iterator entries ^:unsynchronized-mutable walk]
  Iterator
  (hasNext [this]
    (cond
      (and entries (.hasNext entries))
      true

      (and entries (nil? walk))
      false

      :else
      (let [page (fetch-page! rt scan walk)]
        (cond
          (nil? (:walk page)) (kv-scans/forget! rt (:number scan))
          (nil? walk)         (kv-scans/register! rt scan (:walk page) (when lazy? this)))
        (set! walk (:walk page))
        (set! entries (.iterator ^Iterable (:entries page)))
        (recur))))
  (next [this]
    (when-not (.hasNext this)
      (throw (NoSuchElementException.)))
    (kv-scans/used! scan)
    (kv-op/decoded-entry (:coder (:source scan)) (.next entries)))
  Closeable
  (close [_]
    (kv-scans/end! rt (:number scan) :closed)))

(defn- cursor [rt source lazy?]
  (Cursor. rt (kv-scans/scan rt source) lazy? nil nil))

(defn- unchunked
  "Unlike `iterator-seq`, this does not read ahead, so a scan that is in use never looks idle. The delay makes a
  failure repeat; otherwise a second traversal would skip the entry, or end early."
  [^Iterator it]
  (let [step (delay (when (.hasNext it) (cons (.next it) (unchunked it))))]
    (clojure.lang.LazySeq. (fn [] @step))))

(deftype-once Entries [rt source]
  IReduceInit
  (reduce [_ f init]
    (with-open [^Cursor cursor (cursor rt source false)]
      (loop [acc init]
        (cond
          (reduced? acc)    @acc
          (.hasNext cursor) (recur (f acc (.next cursor)))
          :else             acc))))
  Seqable
  (seq [_]
    (seq (unchunked (cursor rt source true))))
  Iterable
  (iterator [_]
    (cursor rt source true))
  Closeable
  (close [_]
    (kv-scans/end-all! rt source)))

(defn- end-walk! [rt timeout-ms walk]
  (try
    (node/request! rt abi/kind-read :entries (read/end-request walk) timeout-ms (constantly nil))
    (catch ExceptionInfo e
      ;; A closed engine has no cursors, and an overloaded one evicts idle cursors when it needs room.
      (log/debug e "The engine's cursor was not closed."))))

(defn entries
  "Returns a reducible, seqable, Iterable and Closeable view of `request`, a [[kv-read/walk-request]] within `prefix`.
  Each traversal starts a new scan."
  ^Closeable [rt coder prefix request timeout-ms]
  (Entries. rt {:coder coder, :prefix prefix, :request request, :timeout-ms timeout-ms
                :end!  (partial end-walk! rt timeout-ms)}))
