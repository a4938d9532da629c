(ns quorate.impl.data.transaction
  "Transactions over several structures of one store. The body runs in memory, on the picture as it is when it begins; what it has written then
  becomes one command, which depends on everything that it has read. If another change was faster, the body runs again."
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
           (quorate.impl.data.cache Picture Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; One run of a body. `states` is the picture at its beginning, `drafts` maps the structures that it has used to drafts. `others` are the parts that
;; others than structures have in it, see [[join!]].
(deftype-once Transaction [picture states ^HashMap drafts ^ArrayList others])

;; A structure in a transaction: its cells now, what was written, all changes and looks so far, and the number that was only added to an atom,
;; or nil.
(deftype-once Draft [cells writes made added])

(defn running-here
  "The transaction of this thread, or nil."
  ^Transaction []
  (.get ^ThreadLocal running))

(def check-outside "See [[in-transaction/check-outside]]." in-transaction/check-outside)

;; --------------------------------------------------------------------------------------------------- in the body

(defn- check-partition
  "Refuses `source` if the transaction has used another partition, even only to read: two partitions have no common state."
  [^Transaction t ^Source source]
  (let [rt (.-rt ^Picture (.-picture t))]
    (when-let [^Source other (and (partitions/partitioned? rt) (first (.keySet ^HashMap (.-drafts t))))]
      (when-not (= (.-owner source) (.-owner other))
        (throw (partitions/not-together rt (view/place (.-view source)) (view/place (.-view other))))))))

(defn- draft ^Draft [^Transaction t ^Source source]
  (or (.get ^HashMap (.-drafts t) source)
      (if-let [^State state (get (.-states t) source)]
        (do (check-partition t source)
            (Draft. (.-cells state) {} [] nil))
        (throw (IllegalStateException. "A structure that is used in d/dosync must be opened before it, and belong to its store.")))))

(defn- with-change
  "`draft` after the change `made`."
  [^Draft draft ^Change made]
  (Draft. (view/with-changes (.-cells draft) (.-writes made))
          (merge (.-writes draft) (.-writes made))
          (conj (.-made draft) made)
          nil))

(defn- made-in ^Change [^Source source ^Draft draft f check]
  (change/change (.-view source) (.-cells draft) (.-writes draft) f check))

(defn- settled
  "`draft`, where an addition is a change like any other, since its result is needed."
  ^Draft [source ^Draft draft]
  (if-let [n (.-added draft)]
    (with-change draft (made-in source draft (change/adding n) (fn [_])))
    draft))

(defn change!
  "Changes `source` within the transaction; see [[change/change]]. Returns `[old new]`, whose reads count until the end of the transaction."
  [^Transaction t source f check]
  (let [before (settled source (draft t source))
        made   (made-in source before f check)]
    ;; `f` may have read another structure first.
    (check-partition t source)
    (.put ^HashMap (.-drafts t) source (with-change before made))
    [(.-old made) (.-new made)]))

(defn add!
  "Adds `n` to the number in the atom `source`, which the transaction does not depend on unless it also reads it."
  [^Transaction t source n check]
  (let [before (draft t source)]
    (if (and (empty? (.-made before)) (nil? (view/life (.-view ^Source source))))
      (.put ^HashMap (.-drafts t) source (Draft. (.-cells before) {} [] (+ (long n) (long (or (.-added before) 0)))))
      (change! t source (change/adding n) check))))

(defn value
  "The present value of `source` in the transaction. What is read of it counts until the end of the transaction."
  [t source]
  (second (change! t source (fn [look] (look) change/same) nil)))

(defn join!
  "Adds a part to the transaction of this thread, a map: `:guards` and `:writes`, encoded; `:refused`, a function that is called with what a failed guard
  has found, and throws, or returns if the body shall run again; and perhaps `:done`, a function without arguments for when the transaction has taken effect. The store must be
  that of `rt`."
  [^Transaction t rt part]
  (when-not (identical? rt (.-rt ^Picture (.-picture t)))
    (throw (IllegalStateException. "What takes part in a d/dosync must belong to its store.")))
  (.add ^ArrayList (.-others t) part)
  nil)

;; -------------------------------------------------------------------------------------------------------- commit

(defn- source-guards
  "What must still be so in `source`: guards, for all entries together if all were read."
  [^Transaction t [^Source source ^Draft draft]]
  (let [view  (.-view source)
        notes (map #(doto ^Notes (.-notes ^Change %) .close) (.-made draft))]
    (if (some #(.isWhole ^Notes %) notes)
      [[:unchanged (view/place view) (.-changed ^State (get (.-states t) source))]]
      (change/guards view (reduce merge {} (map #(.read ^Notes %) notes))))))

(defn- source-writes [^Picture p [^Source source ^Draft draft]]
  (if-let [n (.-added draft)]
    [(change/addition (.-view source) n)]
    (change/writes (.-view source) (.-encode p) (.-writes draft))))

(defn- declared!
  "Lets the store note the last change of all entries of `source`. Returns the revision from which on it does."
  [^Picture p ^Source source timeout-ms]
  (:revision @(change/send! (.-rt p) :declare [] [[:declare (view/place (.-view source))]] timeout-ms)))

(defn- prepare-next!
  "Makes sure that the guard that has failed can hold the next time. The store answers with nil for a prefix that is not declared."
  [p [source [kind]] current timeout-ms]
  (when (= :unchanged kind)
    (subscription/catch-up! p source (or (:mod-revision current) (declared! p source timeout-ms)))))

(defn- under
  "`guards`, and that `grant` is held."
  [grant guards]
  (let [[[kind entry token]] (:if (fence/guarded nil grant))]
    (into [[kind (keys/encode kv-op/typed-space entry) token]] guards)))

(defn- command!
  "Submits `writes` under `guards`, and under `grant` if there is one, see `quorate.locks`. Returns the outcome. Throws ex-info `:locks/lost`."
  [^Picture p grant guards writes timeout-ms]
  (let [outcome @(change/send! (.-rt p) :dosync (if grant (under grant guards) guards) writes timeout-ms)]
    (if grant (fence/outcome outcome) outcome)))

(defn- commit!
  "Writes what the transaction has changed. Returns false if another change was faster. One that has only read needs nobody, unless
  `confirmed?`."
  [^Picture p ^Transaction t confirmed? grant timeout-ms]
  (let [drafts (vec (.-drafts t))
        ;; All writes first: encoding them may read more.
        others (vec (.-others t))
        writes (-> []
                   (into (mapcat #(source-writes p %)) drafts)
                   (into (mapcat :writes) others))
        guards (-> []
                   (into (mapcat (fn [used] (map #(vector (key used) %) (source-guards t used)))) drafts)
                   (into (mapcat (fn [part] (map #(vector part %) (:guards part)))) others))]
    (or (and (empty? writes) (or (not confirmed?) (empty? guards)))
        (let [{:keys [succeeded? failed-guard current]} (command! p grant (mapv second guards) writes timeout-ms)]
          (run! #(.join (cache/ready (key %))) drafts)
          (if succeeded?
            (run! (fn [{:keys [done]}] (when done (done))) others)
            (let [[whose _ :as failed] (nth guards failed-guard)]
              (if (map? whose)
                ((:refused whose) current)
                (prepare-next! p failed current timeout-ms))))
          succeeded?))))

(defn- attempt!
  "Runs `body` once. Returns `[value]` if it took effect, else the structures that it has used."
  [p body confirmed? grant timeout-ms]
  (let [t (Transaction. p (cache/states p) (HashMap.) (ArrayList.))]
    (.set ^ThreadLocal running t)
    (let [value (try (body)
                     (finally (.remove ^ThreadLocal running)))]
      (if (commit! p t confirmed? grant timeout-ms)
        [[value] nil]
        [nil (sort-by cache/number (.keySet ^HashMap (.-drafts t)))]))))

(defn transact!
  "Runs `body`, a function, as a transaction of the picture `p`, again and again until no other change is faster; from the second time on, no
  other thread of this process changes what it used the first time. Returns its value, and throws what it throws; then nothing is written.
  Within a transaction of the same store `body` is a part of that. With `confirmed?`, what was read is still so at the end even if nothing is
  written. With `grant`, see `quorate.locks`, nothing is written unless it is held. No attempt begins after `timeout-ms`, and each waits that long for its answer. Throws ex-info like `pipeline/change!`."
  [p body confirmed? grant timeout-ms]
  (if-let [outer (running-here)]
    (cond
      (not (identical? p (.-picture outer)))
      (throw (IllegalStateException. "A transaction belongs to one store; this d/dosync is within that of another one."))

      grant
      (throw (IllegalStateException. "This d/dosync is a part of another one; give :while to the outer one."))

      :else
      (body))
    (let [deadline-ns (pipeline/deadline-ns timeout-ms)]
      (loop [attempts 1, used nil]
        (let [[done used] (pipeline/in-turn used deadline-ns #(attempt! p body confirmed? grant timeout-ms))]
          (cond
            done                       (first done)
            (pipeline/past? deadline-ns) (throw (change/contended attempts))
            :else                      (recur (inc attempts) used)))))))
