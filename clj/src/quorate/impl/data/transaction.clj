(ns quorate.impl.data.transaction
  "Optimistic transactions across structures of one store. The body runs against a snapshot of the local cache. Its
  writes become one command, guarded by everything it read, and the body is retried on a conflict.

  The snapshot may be stale, and across partitions inconsistent. The guards detect that for a body that writes. For one
  that only reads, or throws, `quorate.impl.data.validation` does."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.committed :as committed]
            [quorate.impl.data.confirmation :as confirmation]
            [quorate.impl.data.pipeline :as pipeline]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.turns :as turns]
            [quorate.impl.data.validation :as validation]
            [quorate.impl.data.view :as view]
            [quorate.impl.kv.fence :as fence]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.in-transaction :as in-transaction :refer [running]])
  (:import (java.util ArrayList HashMap)
           (quorate.impl.data Notes)
           (quorate.impl.data.change Change)
           (quorate.impl.data.cache Cache Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; One attempt. `states` is the cache snapshot, and `drafts` maps each accessed source to a Draft. Different sources can
;; share keys, so `written` has all written cells, and `adders` the sources with a blind increment, both by
;; [[view/family]] and [[view/element]]. `missing` is set to a source that the snapshot lacks, and `consistency` is the
;; strictest one that was asked for. These four are volatiles. See [[join!]] for `participants`.
(deftype-once Transaction
  [cache states ^HashMap drafts written adders missing consistency ^ArrayList participants id])

;; A structure within a transaction: its current cells, the transaction's writes that they include, the writes made
;; through this source, the Notes of every read and update so far, and the pending blind increment, if any.
(deftype-once Draft [cells own writes notes added])

(defn running-here
  "The current thread's transaction, or nil."
  ^Transaction []
  (.get ^ThreadLocal running))

(defn id
  "An object that all attempts of one transaction share."
  [^Transaction t]
  (.-id t))

(def check-outside "See [[in-transaction/check-outside]]." in-transaction/check-outside)

;; --------------------------------------------------------------------------------------------------- in the body

(defn check-store
  "Throws unless the transaction `t` runs on the store `rt`."
  [^Transaction t rt]
  (when-not (identical? rt (.-rt ^Cache (.-cache t)))
    (when (in-transaction/updating?)
      (in-transaction/refuse! "Another store"))
    (throw (IllegalStateException. "All operations in a d/dosync must use the same store."))))

(defn- visible
  "What `by-family` has for the entries of `view`, by entry name."
  [by-family view]
  (let [found (get by-family (view/family view) {})]
    (if (view/prefix? view)
      found
      (if-let [[_ x] (find found (view/element view view/only))] {view/only x} {}))))

(defn- first-draft [^Transaction t source]
  (if-let [^State state (get (.-states t) source)]
    (Draft. (.-cells state) {} {} [] nil)
    (do (vreset! (.-missing t) source)
        (throw (IllegalStateException. "A structure was loading when this d/dosync began; it will be retried.")))))

(defn- draft
  "The draft of `source`, including what the transaction wrote through other sources."
  ^Draft [^Transaction t ^Source source]
  (let [^Draft found (or (.get ^HashMap (.-drafts t) source) (first-draft t source))
        own          (visible @(.-written t) (.-view source))]
    (if (identical? own (.-own found))
      found
      (Draft. (view/with-changes (.-cells found) own) own (.-writes found) (.-notes found) (.-added found)))))

(defn- begin-read!
  "Adds new Notes to the draft of `source`, and returns that. They count from now on, since the body may catch the
  exception of the function that fills them."
  ^Draft [^Transaction t source]
  (let [before (draft t source)
        after  (Draft. (.-cells before) (.-own before) (.-writes before)
                       (conj (.-notes before) (Notes. (.-own before))) (.-added before))]
    (.put ^HashMap (.-drafts t) source after)
    after))

(defn- apply-change! ^Change [^Transaction t ^Source source f check]
  (let [view    (.-view source)
        before  (begin-read! t source)
        made    (change/change view (.-cells before) (peek (.-notes before)) f check)
        writes  (.-writes made)
        _       (change/check-keys writes)
        ;; `f` may have used other structures.
        before  (draft t source)
        written (vswap! (.-written t) update (view/family view)
                        #(reduce-kv (fn [all entry cell] (assoc all (view/element view entry) cell)) (or % {}) writes))]
    (.put ^HashMap (.-drafts t) source
          (Draft. (view/with-changes (.-cells before) writes) (visible written view) (merge (.-writes before) writes)
                  (.-notes before) nil))
    made))

(defn- resolve-additions!
  "Turns the blind increments that `view` can see into reads and writes, because their results are needed. One that
  fails stays pending, so that a body that catches the exception cannot lose it."
  [^Transaction t view]
  (doseq [[entry adder] (visible @(.-adders t) view)]
    (when-let [n (.-added (draft t adder))]
      (apply-change! t adder (change/adding n) nil))
    (vswap! (.-adders t) update (view/family view) dissoc (view/element view entry))))

(defn change!
  "Updates `source` in the transaction; see [[change/change]]. Returns `[old new]`, which track reads until commit."
  [t ^Source source f check]
  (resolve-additions! t (.-view source))
  (let [made (apply-change! t source f check)]
    [(.-old made) (.-new made)]))

(defn add!
  "Adds `n` to the atom `source`. This cannot conflict unless the transaction also reads the atom, `check` is given, or
  the atom expires."
  [^Transaction t ^Source source n check]
  (let [view   (.-view source)
        before (draft t source)]
    ;; Without an expiry an atom has only one source, so there can be no other adder.
    (if (or check (view/expiry view) (seq (.-notes before)) (seq (.-own before)))
      (change! t source (change/adding n) check)
      (do (.put ^HashMap (.-drafts t) source (Draft. (.-cells before) {} {} [] (change/sum (.-added before) n)))
          (vswap! (.-adders t) assoc-in [(view/family view) (view/element view view/only)] source)))))

(defn value
  "The in-transaction value of `source`, which tracks reads until commit."
  [t source]
  (second (change! t source (fn [read-value] (read-value) change/same) nil)))

(defn observe!
  "Like [[join!]], for a participant without guards or writes, which may therefore belong to any store."
  [^Transaction t part]
  (.add ^ArrayList (.-participants t) part)
  nil)

(defn join!
  "Enlists a participant, such as a queue operation on the store `rt`, in the transaction. `part` has encoded `:guards`
  and `:writes`; `:refused`, which receives what a failed guard found and either throws or returns to request a retry;
  and optionally `:done`, called with no arguments after commit. If one of its writes exceeds a limit, `:refused`
  receives the total. Participants keep their order, except that those with `:first?` precede the others. An optional
  `:finally` is called with no arguments when the attempt is over, however it ends, and before that, `:failed` with
  the exception if there is one."
  [^Transaction t rt part]
  (check-store t rt)
  (observe! t part))

(defn participants
  "The participants that have joined this attempt so far, oldest first."
  [^Transaction t]
  (vec (.-participants t)))

;; -------------------------------------------------------------------------------------------------------- commit

(defn- source-guards
  "Guards for the read set of `source`, or a single prefix guard if every entry was read."
  [^Transaction t [^Source source ^Draft draft]]
  (let [view  (.-view source)
        notes (mapv #(doto ^Notes % .close) (.-notes draft))]
    (if (some #(.isWhole ^Notes %) notes)
      [[:unchanged (view/location view) (.-changed ^State (get (.-states t) source))]]
      (change/guards view (reduce merge {} (map #(.read ^Notes %) notes))))))

(defn- source-writes
  "The writes of `source` that no other source has overwritten. See [[change/encoder]]."
  [^Transaction t encoder [^Source source ^Draft draft]]
  (let [view   (.-view source)
        latest (visible @(.-written t) view)]
    (if-let [n (.-added draft)]
      [(change/addition view n)]
      (change/writes view encoder
                     (reduce-kv (fn [all entry cell] (if (identical? cell (get latest entry)) all (dissoc all entry)))
                                (.-writes draft) (.-writes draft))))))

(defn- declare-prefix!
  "Makes the store track the last change under the prefix of `source`. Returns the revision at which tracking starts."
  [^Cache cache ^Source source timeout-ms]
  (:revision @(change/send! (.-rt cache) :declare [] [[:declare (view/location (.-view source))]] timeout-ms)))

(defn- conflict!
  "Prepares the retry after a guard of `source` has failed. For a prefix guard, `current` is nil if the prefix is not
  declared yet, which is no sign of contention."
  [cache contender [source [kind k]] current timeout-ms]
  (when (or current (not= :unchanged kind))
    (turns/conflict! contender k))
  (when (= :unchanged kind)
    (subscription/catch-up! cache source (or (:mod-revision current) (declare-prefix! cache source timeout-ms)))))

(defn- command!
  "Submits `writes` with `guards`, fenced by `grant` if given, and by the thread's locks if there are writes. Returns
  the outcome. Throws ex-info `:locks/lost`."
  [^Cache cache grant guards writes timeout-ms]
  (let [fence  (if (seq writes) (fence/of (.-rt cache) grant) grant)
        guards (if fence (into (fence/encoded-guards fence) guards) guards)]
    (fence/outcome fence @(change/commit! (.-rt cache) :dosync guards writes timeout-ms))))

(defn- owned
  "A vector of `[(owner x) operation]` for each of the `(operations x)` of each `x` in `xs`."
  [owner operations xs]
  (vec (for [x xs, operation (operations x)] [(owner x) operation])))

(defn- accessed
  "The argument of [[turns/yield?]]."
  [drafts guards]
  (fn []
    [(for [[owner [_ k]] guards :when (instance? Source owner)] k)
     (mapcat (fn [[^Source source ^Draft draft]] (change/accessed (.-view source) (keys (.-writes draft)))) drafts)]))

(defn- reads
  "A map from the sources that the attempt has read to their Notes."
  [^Transaction t]
  (into {} (for [[source ^Draft draft] (.-drafts t) :when (seq (.-notes draft))]
             [source (.-notes draft)])))

(defn- submit!
  "Sends the [[owned]] `guards` and `writes` as one command. Returns its outcome if it succeeded."
  [^Transaction t guards writes {:keys [contender grant timeout-ms]}]
  (let [cache (.-cache t)
        {:keys [succeeded? failed-guard current] :as outcome}
        (command! cache grant (mapv second guards) (mapv second writes) timeout-ms)]
    (when (seq writes)
      (run! #(.join (cache/ready %)) (keys (.-drafts t))))
    (when-not succeeded?
      ;; An index beyond the guards identifies a write that exceeded a limit.
      (let [[owner _ :as failed] (nth (into guards writes) failed-guard)]
        (if (map? owner)
          ((:refused owner) current)
          (conflict! cache contender failed current timeout-ms))))
    (when succeeded? outcome)))

(defn- revision-in
  "The revision of the commit `outcome` in the partition of `source`, or nil if it wrote nothing there."
  [^Transaction t outcome source]
  (let [^Cache cache (.-cache t)
        partition    (cache/owner cache source)]
    (when (or (not (partitions/partitioned? (.-rt cache)))
              (some (fn [[written ^Draft draft]]
                      (and (or (.-added draft) (seq (.-writes draft))) (= partition (cache/owner cache written))))
                    (.-drafts t)))
      (get (txn/revisions outcome) partition (:revision outcome)))))

(defn- cells-at-commit!
  "A function of the cells of `source` just before the commit `outcome`. They are unknown if that wrote nothing in its
  partition, which then did not answer. The transaction has succeeded, so only a use of its result can fail."
  [^Transaction t outcome recording source timeout-ms]
  (let [revision (revision-in t outcome source)
        current? (or revision (confirmation/try-sync! (.-cache t) [source] timeout-ms))]
    (if (or current? (#{:local :prefer-linearizable} @(.-consistency t)))
      (do (when-not current?
            (confirmation/unconfirmed! (.-cache t)))
          (constantly (committed/cells-before! recording revision)))
      #(throw (errors/error :raft/no-result
                            (str "The transaction was committed, so do not repeat it, but it returned a map or set "
                                 "whose partition did not answer. Read that again."))))))

(defn- write!
  "[[submit!]] for a body that returned `value`. That may contain maps and sets, which are brought up to the commit."
  [^Transaction t value guards writes {:keys [timeout-ms] :as opts}]
  (let [cache      (.-cache t)
        recordings (vec (for [[^Source source notes] (when-not (validation/detached? value) (reads t))
                              :when (and (view/prefix? (.-view source)) (not-any? #(.isWhole ^Notes %) notes))]
                          [(committed/record! cache source) source notes]))]
    (try
      (when-let [outcome (submit! t guards writes opts)]
        (doseq [[recording source all-notes] recordings
                :let [before (cells-at-commit! t outcome recording source timeout-ms)]
                ^Notes notes all-notes]
          (committed/rebase! notes #(view/with-changes (before) (.own notes))))
        outcome)
      (finally
        (run! (comp committed/stop! first) recordings)))))

(defn- validate!
  "Checks an `outcome` that writes nothing. Returns nil if it stands, and otherwise how to run the body again.

  The fence comes second: a lock that is still held after the reads were current was held when they were."
  [^Transaction t outcome guards {:keys [basis grant] :as opts}]
  (or (validation/validate! (.-cache t) basis (.-states t) (reads t) outcome
                            (assoc opts :consistency @(.-consistency t)))
      (when (and (or grant (seq guards)) (not (submit! t guards [] opts)))
        {:retry :conflict})))

(defn- fail!
  "Throws `failure` if the reads that led to it stand. Otherwise returns how to run the body again."
  [t ^Throwable failure opts]
  (or (try
        (validate! t failure [] opts)
        (catch Exception e
          (throw (doto e (.addSuppressed failure)))))
      (throw failure)))

(defn- try-write!
  "[[write!]]. Returns nil, or how to run the body again."
  [t value guards writes opts]
  (try
    (when-not (write! t value guards writes opts)
      {:retry :conflict})
    (catch clojure.lang.ExceptionInfo e
      ;; The store has not checked the guards of such a command.
      (if (change/too-large? e)
        (fail! t e opts)
        (throw e)))))

(defn- commit!
  "Commits the encoded `changes` of the structures, or validates `value` if there is nothing to write. Returns nil, or
  how to run the body again."
  [^Transaction t value changes {:keys [contender] :as opts}]
  (let [drafts (vec (.-drafts t))
        parts  (sort-by (complement :first?) (participants t))
        writes (into changes (owned identity :writes parts))
        guards (into (owned key #(source-guards t %) (when (seq writes) drafts)) (owned identity :guards parts))]
    (or (cond
          (empty? writes)                                   (validate! t value guards opts)
          (turns/yield? contender (accessed drafts guards)) {:retry :yield}
          :else                                             (try-write! t value guards writes opts))
        (run! (fn [f] (f)) (keep :done parts)))))

(defn- reported-once?
  "True if a retry would lose `failure`, which does not depend on what the body read."
  [failure]
  (some #(or (instance? InterruptedException %) (#{:queues/trimmed :queues/lost} (:error (ex-data %))))
        (take 8 (iterate ex-cause failure))))

(defn- encoded-changes
  "The [[owned]] writes of all structures. Encoding realizes lazy values, which may throw or use further structures."
  [^Transaction t]
  (let [drafts  (HashMap. ^HashMap (.-drafts t))
        encoder (change/encoder (.-encode ^Cache (.-cache t)))
        changes (owned key #(source-writes t encoder %) drafts)]
    (if (.equals drafts (.-drafts t))
      changes
      (recur t))))

(defn- run-body!
  "Returns the `:value` of `body` and its encoded `:changes`, or its `:failure`."
  [^Transaction t body]
  (try
    (.set ^ThreadLocal running t)
    (let [value (body)]
      {:value value, :changes (when-not @(.-missing t) (encoded-changes t))})
    ;; Including errors, since an assertion may have failed on a stale snapshot.
    (catch Throwable e
      {:failure e})
    (finally
      (.remove ^ThreadLocal running))))

(defn- attempt!
  "Runs `body` once on `states`. Returns its `:value` and the sources that it `:used`, and unless that is final, the
  reason to `:retry`: `:conflict`, `:yield`, `:stale` with a new `:basis`, or `:missing` with that `:source`."
  [cache states body {:keys [consistency contender] :as opts}]
  (let [t (Transaction. cache states (HashMap.) (volatile! {}) (volatile! {}) (volatile! nil) (volatile! consistency)
                        (ArrayList.) contender)]
    (try
      (let [{:keys [value changes failure]} (run-body! t body)]
        (assoc (cond
                 (and failure (reported-once? failure)) (throw failure)
                 @(.-missing t)                         {:retry :missing, :source @(.-missing t)}
                 failure                                (fail! t failure opts)
                 :else                                  (commit! t value changes opts))
               :value value
               :used  (.keySet ^HashMap (.-drafts t))))
      (catch Exception e
        (run! (fn [f] (f e)) (keep :failed (participants t)))
        (throw e))
      (finally
        (run! (fn [f] (f)) (keep :finally (participants t)))))))

(defn- join-outer! [^Transaction outer cache body {:keys [consistency grant]}]
  (when-not (identical? cache (.-cache outer))
    (throw (IllegalStateException.
            "A transaction is limited to one store, but this d/dosync is nested in one for another store.")))
  (when grant
    (throw (IllegalStateException. "A nested d/dosync cannot have :while; pass it to the outer one.")))
  (some->> consistency (vswap! (.-consistency outer) validation/stricter))
  (body))

(def ^:private ^:const reruns-max
  "Attempts that may start after the deadline unless they follow a conflict, so that a slow reader finishes too."
  4)

(defn transact!
  "Runs the function `body` as a transaction, retrying on conflict, and returns its value. Retries have exclusive local
  access to the structures used by the previous attempt. If `body` throws, nothing is written. A nested call on the
  same store joins the outer transaction.

  `:consistency` applies to an outcome without writes, and defaults to the store's. `:grant` fences every outcome; see
  `quorate.locks`. No conflict is retried after `:timeout-ms`, and each attempt may take that long. Throws like
  `pipeline/change!`."
  [^Cache cache body {:keys [consistency grant timeout-ms] :as opts}]
  (if-let [outer (running-here)]
    (join-outer! outer cache body opts)
    (let [deadline-ns (pipeline/deadline-ns timeout-ms)
          contender   (turns/contender cache deadline-ns)
          opts        (assoc opts :contender contender, :consistency (validation/level (.-rt cache) consistency grant))]
      (loop [attempts 1, reruns 0, gated nil, took-ms 0, basis nil, needed #{}]
        (let [start   (System/nanoTime)
              attempt #(attempt! cache (validation/snapshot! cache basis needed timeout-ms) body
                                 (cond-> opts basis (assoc :basis basis)))
              {:keys [retry value used source] :as result}
              (turns/in-turn contender #(pipeline/exclusively gated took-ms deadline-ns attempt))
              took-ms (quot (- (System/nanoTime) start) 1000000)
              late?   (and retry (pipeline/past? deadline-ns))]
          (cond
            (nil? retry)
            value

            (and (#{:stale :missing} retry) (or (not late?) (< reruns reruns-max)))
            (recur attempts (cond-> reruns late? inc) nil took-ms (:basis result)
                   (cond-> needed source (-> (conj source) (into used))))

            (not late?)      (recur (inc attempts) reruns (sort-by cache/number used) took-ms nil #{})
            (= :yield retry) (recur attempts reruns nil took-ms nil #{})
            :else            (throw (change/contended attempts))))))))
