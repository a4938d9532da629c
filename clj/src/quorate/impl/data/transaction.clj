(ns quorate.impl.data.transaction
  "Optimistic transactions across structures of one store. The body runs against a snapshot of the local cache. Its
  writes become one command, guarded by everything it read, and the body is retried on a conflict."
  (:require [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.pipeline :as pipeline]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.view :as view]
            [quorate.impl.locks.fence :as fence]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.in-transaction :as in-transaction :refer [running]])
  (:import (java.util ArrayList HashMap)
           (quorate.impl.data Notes)
           (quorate.impl.data.change Change)
           (quorate.impl.data.cache Cache Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; One attempt. `states` is the cache snapshot, and `drafts` maps each accessed source to a Draft. See [[join!]] for
;; `participants`.
(deftype-once Transaction [cache states ^HashMap drafts ^ArrayList participants])

;; A structure within a transaction: its current cells, its writes, every read and update so far, and the pending blind
;; increment, if any.
(deftype-once Draft [cells writes made added])

(defn running-here
  "The current thread's transaction, or nil."
  ^Transaction []
  (.get ^ThreadLocal running))

(def check-outside "See [[in-transaction/check-outside]]." in-transaction/check-outside)

;; --------------------------------------------------------------------------------------------------- in the body

(defn- check-partition
  "Throws if the transaction has already accessed another partition. Reads count too, because there is no consistent
  snapshot across partitions."
  [^Transaction t ^Source source]
  (let [rt (.-rt ^Cache (.-cache t))]
    (when-let [^Source other (and (partitions/partitioned? rt) (first (.keySet ^HashMap (.-drafts t))))]
      (when-not (= (.-owner source) (.-owner other))
        (throw (partitions/cross-partition-error rt (view/location (.-view source)) (view/location (.-view other))))))))

(defn- draft ^Draft [^Transaction t ^Source source]
  (or (.get ^HashMap (.-drafts t) source)
      (if-let [^State state (get (.-states t) source)]
        (do (check-partition t source)
            (Draft. (.-cells state) {} [] nil))
        (throw (IllegalStateException.
                "A structure used in d/dosync must be opened before the transaction and belong to the same store.")))))

(defn- with-change
  "Applies the change `made` to `draft`."
  [^Draft draft ^Change made]
  (Draft. (view/with-changes (.-cells draft) (.-writes made))
          (merge (.-writes draft) (.-writes made))
          (conj (.-made draft) made)
          nil))

(defn- made-in ^Change [^Source source ^Draft draft f check]
  (change/change (.-view source) (.-cells draft) (.-writes draft) f check))

(defn- resolve-addition
  "Turns a pending blind increment into a read and a write, because its result is needed."
  ^Draft [source ^Draft draft]
  (if-let [n (.-added draft)]
    (with-change draft (made-in source draft (change/adding n) (fn [_])))
    draft))

(defn change!
  "Updates `source` in the transaction; see [[change/change]]. Returns `[old new]`, which track reads until commit."
  [^Transaction t source f check]
  (let [before (resolve-addition source (draft t source))
        made   (made-in source before f check)]
    ;; `f` may have read another structure first.
    (check-partition t source)
    (.put ^HashMap (.-drafts t) source (with-change before made))
    [(.-old made) (.-new made)]))

(defn add!
  "Adds `n` to the atom `source`. This cannot conflict unless the transaction also reads the atom."
  [^Transaction t source n check]
  (let [before (draft t source)]
    (if (and (empty? (.-made before)) (nil? (view/expiry (.-view ^Source source))))
      (.put ^HashMap (.-drafts t) source (Draft. (.-cells before) {} [] (+ (long n) (long (or (.-added before) 0)))))
      (change! t source (change/adding n) check))))

(defn value
  "The in-transaction value of `source`, which tracks reads until commit."
  [t source]
  (second (change! t source (fn [read-value] (read-value) change/same) nil)))

(defn join!
  "Enlists a participant, such as a queue operation on the store `rt`, in the transaction. `part` has encoded `:guards`
  and `:writes`; `:refused`, which receives what a failed guard found and either throws or returns to request a retry;
  and optionally `:done`, called with no arguments after commit. If one of its writes exceeds a limit, `:refused`
  receives the total. Participants keep their order, except that those with `:first?` precede the others."
  [^Transaction t rt part]
  (when-not (identical? rt (.-rt ^Cache (.-cache t)))
    (throw (IllegalStateException. "All operations in a d/dosync must use the same store.")))
  (.add ^ArrayList (.-participants t) part)
  nil)

(defn participants
  "The participants that have joined this attempt so far, oldest first."
  [^Transaction t]
  (vec (.-participants t)))

;; -------------------------------------------------------------------------------------------------------- commit

(defn- source-guards
  "Guards for the read set of `source`, or a single prefix guard if every entry was read."
  [^Transaction t [^Source source ^Draft draft]]
  (let [view  (.-view source)
        notes (map #(doto ^Notes (.-notes ^Change %) .close) (.-made draft))]
    (if (some #(.isWhole ^Notes %) notes)
      [[:unchanged (view/location view) (.-changed ^State (get (.-states t) source))]]
      (change/guards view (reduce merge {} (map #(.read ^Notes %) notes))))))

(defn- source-writes [^Cache cache [^Source source ^Draft draft]]
  (if-let [n (.-added draft)]
    [(change/addition (.-view source) n)]
    (change/writes (.-view source) (.-encode cache) (.-writes draft))))

(defn- declare-prefix!
  "Makes the store track the last change under the prefix of `source`. Returns the revision at which tracking starts."
  [^Cache cache ^Source source timeout-ms]
  (:revision @(change/send! (.-rt cache) :declare [] [[:declare (view/location (.-view source))]] timeout-ms)))

(defn- prepare-retry!
  "Ensures that a failed prefix guard can succeed on retry. `current` is nil if the prefix is not declared yet."
  [cache [source [kind]] current timeout-ms]
  (when (= :unchanged kind)
    (subscription/catch-up! cache source (or (:mod-revision current) (declare-prefix! cache source timeout-ms)))))

(defn- with-fence
  "Prepends a guard that `grant` is still held."
  [grant guards]
  (let [[[kind entry token]] (:if (fence/guarded nil grant))]
    (into [[kind (keys/encode kv-op/typed-space entry) token]] guards)))

(defn- command!
  "Submits `writes` with `guards`, fenced by `grant` if given. Returns the outcome. Throws ex-info `:locks/lost`."
  [^Cache cache grant guards writes timeout-ms]
  (let [outcome @(change/send! (.-rt cache) :dosync (if grant (with-fence grant guards) guards) writes timeout-ms)]
    (if grant (fence/outcome outcome) outcome)))

(defn- owned
  "A vector of `[(owner x) operation]` for each of the `(operations x)` of each `x` in `xs`."
  [owner operations xs]
  (vec (for [x xs, operation (operations x)] [(owner x) operation])))

(defn- commit!
  "Commits the transaction, or returns false on a conflict. A read-only one completes locally unless `confirmed?`."
  [^Cache cache ^Transaction t confirmed? grant timeout-ms]
  (let [drafts (vec (.-drafts t))
        parts  (sort-by (complement :first?) (participants t))
        ;; Encode the writes before the guards, because encoding may extend the read set.
        writes (into (owned key #(source-writes cache %) drafts) (owned identity :writes parts))
        guards (into (owned key #(source-guards t %) drafts) (owned identity :guards parts))]
    (or (and (empty? writes) (or (not confirmed?) (empty? guards)))
        (let [{:keys [succeeded? failed-guard current]}
              (command! cache grant (mapv second guards) (mapv second writes) timeout-ms)]
          (run! #(.join (cache/ready (key %))) drafts)
          (if succeeded?
            (run! (fn [{:keys [done]}] (when done (done))) parts)
            ;; An index beyond the guards identifies a write that exceeded a limit.
            (let [[owner _ :as failed] (nth (into guards writes) failed-guard)]
              (if (map? owner)
                ((:refused owner) current)
                (prepare-retry! cache failed current timeout-ms))))
          succeeded?))))

(defn- attempt!
  "Runs `body` once. Returns `[[value] nil]` if it committed, otherwise `[nil sources]` with the sources it accessed."
  [cache body confirmed? grant timeout-ms]
  (let [t (Transaction. cache (cache/states cache) (HashMap.) (ArrayList.))]
    (.set ^ThreadLocal running t)
    (let [value (try (body)
                     (finally (.remove ^ThreadLocal running)))]
      (if (commit! cache t confirmed? grant timeout-ms)
        [[value] nil]
        [nil (sort-by cache/number (.keySet ^HashMap (.-drafts t)))]))))

(defn transact!
  "Runs the function `body` as a transaction, retrying on conflict, and returns its value. Retries have exclusive local
  access to the structures used by the previous attempt. If `body` throws, nothing is written. A nested call on the
  same store joins the outer transaction.

  With `confirmed?`, reads are validated even if there are no writes. `grant` fences the commit; see `quorate.locks`.
  No attempt starts after `timeout-ms`, and each may take that long. Throws like `pipeline/change!`."
  [cache body confirmed? grant timeout-ms]
  (if-let [outer (running-here)]
    (cond
      (not (identical? cache (.-cache outer)))
      (throw (IllegalStateException.
              "A transaction is limited to one store, but this d/dosync is nested in one for another store."))

      grant
      (throw (IllegalStateException. "A nested d/dosync cannot have :while; pass it to the outer one."))

      :else
      (body))
    (let [deadline-ns (pipeline/deadline-ns timeout-ms)]
      (loop [attempts 1, used nil]
        (let [[done used] (pipeline/exclusively used deadline-ns #(attempt! cache body confirmed? grant timeout-ms))]
          (cond
            done  (first done)
            (pipeline/past? deadline-ns) (throw (change/contended attempts))
            :else (recur (inc attempts) used)))))))
