(ns quorate.impl.logs.reader
  "Named log readers with durable positions, which any process can resume. The work is done by `reader-delivery`,
  `reader-redeliveries`, `reader-attempts`, `reader-commits`, `reader-ownership`, `reader-cursor` and
  `reader-position`; each uses only the later ones."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.data.blocking :as blocking]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.logs.reader.commits :as commits]
            [quorate.impl.logs.reader.cursor :as cursor]
            [quorate.impl.logs.reader.delivery :as delivery]
            [quorate.impl.logs.reader.ownership :as ownership]
            [quorate.impl.logs.reader.position :as position]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.printing :as printing]
            [quorate.impl.reloadable :refer [defrecord-once deftype-once]]
            [quorate.impl.threads.outcomes :as outcomes])
  (:import (clojure.lang IReduceInit Seqable)
           (java.io Closeable)
           (java.util Iterator NoSuchElementException)
           (java.util.concurrent Semaphore)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; What the other namespaces call `reader`. `key` holds the position; see `ownership/register!` for `created`. The atom
;; `state` is :open, :closed or :deleted. The volatile `lease` has the latest lease, which may have ended, and
;; `skipped` the numbers of skipped entries that no commit covers yet. The volatile `scope` has the writes that
;; the reading thread has begun in this traversal.
(defrecord-once Inside [rt log name key created auto-commit? offsets? on-lost state lease skipped signal strict?
                        scope])

(defn- awaiting
  "The reducing function `f`, waiting for the work that it returns if it is that of `run!`. What any other returns is an
  accumulator, such as a channel to fill."
  [f]
  (if (.startsWith (.getName (class f)) "clojure.core$run_BANG_")
    (fn [result x] (doto (f result x) outcomes/await!))
    f))

(defn- reduce-entries [reader f init]
  (delivery/begin! reader)
  (loop [result init]
    (if-let [entry (delivery/peek! reader)]
      (let [result (try
                     (f result (delivery/deliver! reader entry true))
                     (catch Throwable t
                       (delivery/failed! reader)
                       (throw t)))]
        (if (reduced? result)
          (do (delivery/handled! reader) @result)
          (recur result)))
      result)))

(defn- entry-iterator
  "`hasNext` delivers nothing, so a [[seen!]] after it does not cover an entry that the caller has not received."
  [reader]
  (delivery/begin! reader)
  (let [promised (volatile! nil)
        checked  (delay (delivery/check-read-ahead! reader))]
    (reify Iterator
      (hasNext [_]
        @checked
        (some? (vreset! promised (delivery/peek! reader))))
      (next [_]
        (let [entry (or (delivery/peek! reader) @promised (throw (NoSuchElementException. "The reader is closed.")))]
          (vreset! promised nil)
          (delivery/deliver! reader entry true))))))

(defn- entry-seq
  "A seq that is older than the current attempt keeps its realized cells for the rerun, so those are not rewound."
  [reader]
  (delivery/begin! reader)
  (let [begun-in (transaction/running-here)]
    (blocking/unchunked-seq (fn []
                              (let [t (transaction/running-here)]
                                (when (and t (not (identical? begun-in t)))
                                  (delivery/adopt-current! t reader))
                                (when-let [entry (delivery/peek! reader)]
                                  [(delivery/deliver! reader entry (identical? begun-in t))]))))))

(defn- close! [reader]
  (reset! (:state reader) :closed)
  (delivery/forget-writes! reader)
  (when-let [lease @(:lease reader)]
    (commits/finish! reader lease)
    (ownership/release! reader lease)))

(deftype-once Reader [inside]
  IReduceInit
  (reduce [_ f init] (reduce-entries inside (awaiting f) init))

  Iterable
  (iterator [_] (entry-iterator inside))
  (forEach [_ action] (reduce-entries inside (fn [_ x] (.accept action x)) nil))

  Seqable
  (seq [_] (entry-seq inside))

  Closeable
  (close [_] (close! inside)))

(printing/print-as! Reader (fn [^Reader reader]
                             (let [{:keys [log name]} (.-inside reader)]
                               (str "quorate.queues/Reader " (pr-str (:name log)) " " (pr-str name)))))

(defn reader?
  "True if `x` is a log reader."
  [x]
  (instance? Reader x))

(defn reader
  "See [[quorate.queues/reader]]."
  ^Reader [{log :inside} reader-name {:keys [from auto-commit? strict? offsets? on-lost]
                                      :or   {from :start, auto-commit? true, strict? true}}]
  (transaction/check-outside "Opening a reader")
  (when-not (or (contains? #{:start :now} from) (nat-int? from))
    (throw (errors/error :raft/invalid (str ":from must be :start, :now or an offset, not " (pr-str from) ".")
                         {:key :from})))
  (let [k    (reads/reader-key log (keys/check-key reader-name))
        self (volatile! nil)]
    (vreset! self (Reader. (->Inside (:rt log) log reader-name k (ownership/register! log k from) auto-commit? offsets?
                                     (when on-lost #(on-lost @self)) (atom :open) (volatile! nil) (volatile! #{})
                                     (Semaphore. 0) strict? (volatile! nil))))))

(defn held?
  "See [[quorate.queues/held?]]."
  [^Reader handle]
  (let [reader (.-inside handle)]
    (ownership/held? reader @(:lease reader))))

(defn deleted?
  "True if the reader has ended because it was forgotten, or its log was deleted."
  [^Reader handle]
  (= :deleted @(:state (.-inside handle))))

(defn with-offsets
  "A view of the same reader that delivers entries for [[seen-up-to!]]. For Java, where that changes the element type."
  ^Reader [^Reader handle]
  (Reader. (assoc (.-inside handle) :offsets? true)))

(defn failed!
  "Has the current entry redelivered. For wrappers of the iterator that can fail after `next`."
  [^Reader handle]
  (delivery/failed! (.-inside handle)))

(defn- completed [result]
  (when-not (transaction/running-here)
    (futures/done result)))

(defn- lost [reader]
  (if (transaction/running-here)
    (throw (ownership/lost-error reader))
    (futures/failed (ownership/lost-error reader))))

(defn- commit-up-to! [reader lease mark]
  (let [t    (transaction/running-here)
        mark (max-key position/number (commits/resume-mark lease) mark)]
    (cond
      (not= :held @(:state lease))
      (lost reader)

      t
      (commits/join! t reader lease mark)

      :else
      ;; The consumers of a channel commit from several threads.
      (do (locking lease
            (commits/consume! lease (max-key position/number @(:consumed lease) mark)))
          (commits/commit! reader lease (:timeout-ms (:log reader)))))))

(defn- commit-delivered! [reader lease]
  (delivery/resolve-rewind! reader)
  (commit-up-to! reader lease (cursor/mark (:cursor lease))))

(defn seen-up-to!
  "See [[quorate.queues/seen!]]."
  ^Answer [^Reader handle entry]
  (let [reader (.-inside handle)
        lease  @(:lease reader)
        origin (meta entry)]
    (when (or (:auto-commit? reader) (not (identical? (:state reader) (::delivery/reader origin))))
      (throw (errors/error :raft/invalid
                           (str "To commit up to an entry, open the reader with :auto-commit? false and :offsets? true,"
                                " and pass seen! a map that this reader delivered (in Java: manualCommit() and"
                                " entries())."))))
    (delivery/check-writes! reader)
    (delivery/resolve-doubt! reader lease)
    (if (identical? (:state lease) (::delivery/lease origin))
      (commit-up-to! reader lease (::delivery/position origin))
      (lost reader))))

(defn seen!
  "See [[quorate.queues/seen!]]."
  ^Answer [^Reader handle]
  (let [reader (.-inside handle)]
    (delivery/check-writes! reader)
    (if-let [lease @(:lease reader)]
      (commit-delivered! reader lease)
      (completed true))))

(defn- omit!
  "Leaves out the current entry, which has `number`, without committing. A transaction that fails undoes that."
  [{:keys [rt skipped]} {:keys [current rewind]} number]
  (let [t          (transaction/running-here)
        committed? (volatile! false)
        apply!     #(do (vswap! skipped conj number) (vreset! current nil))]
    (cond
      (nil? t) (apply!)
      ;; The attempt that read the entry may read on.
      @rewind  (do (apply!)
                   (transaction/join! t rt {:done    #(vreset! committed? true)
                                            :finally #(when-not @committed? (vswap! skipped disj number))}))
      :else    (transaction/join! t rt {:done apply!}))))

(defn skip!
  "See [[quorate.queues/skip!]]."
  ^Answer [^Reader handle]
  (let [reader (.-inside handle)
        {:keys [current consumed state] :as lease} @(:lease reader)
        entry  (some-> current deref)]
    (cond
      (nil? entry)
      (completed false)

      (or (:auto-commit? reader)
          (not= :held @state)
          (= (position/number entry) (inc (position/number @consumed))))
      (do (delivery/forget-writes! reader)
          (cursor/pass! (:cursor lease) entry)
          ;; The attempt that read the entry may read on.
          (when @(:rewind lease)
            (vreset! (:failed? lease) false))
          (commit-delivered! reader lease))

      ;; A commit would also cover the unfinished batch before the entry.
      :else
      (do (omit! reader lease (position/number entry))
          (completed true)))))
