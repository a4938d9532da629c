(ns quorate.impl.kv.writes
  "The writes of `quorate.kv`, whose options are already validated."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.codec.write-options :as write-options :refer [kept-expiry]]
            [quorate.impl.config.from-java :as from-java]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.bounds :as bounds]
            [quorate.impl.kv.calls :refer [coder-of deadline proceed! runtime until]]
            [quorate.impl.kv.fence :as fence]
            [quorate.impl.kv.ranges :as ranges]
            [quorate.impl.kv.reads :as reads]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.threads.in-transaction :as in-transaction]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.scopes :refer [begun!]])
  (:import (java.util List Map)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn- command! ^Answer [store operation command writes opts decode]
  (in-transaction/check-outside "A quorate.kv write")
  (let [rt (runtime store)]
    (node/request! rt abi/kind-command operation command (node/timeout-of rt opts)
                   (fn [payload]
                     (coordination/written! rt writes command payload)
                     (decode (txn/outcome kv-op/encoded payload))))))

(defn- single [{:keys [succeeded? revision results] :as outcome}]
  (if succeeded?
    (merge {:succeeded? true, :revision revision} (first results))
    {:succeeded? false, :revision revision, :current (:current outcome)}))

(defn- check-write [store coder [kind k]]
  (when (and (:quorate.kv/raw? store) (#{:add :append} kind))
    (throw (errors/error :raft/invalid (str "Raw values do not support " kind "; use the store itself, or update!."))))
  (when (= :raw kind)
    (throw (errors/error :raft/invalid "There is no write :raw; for raw keys, use raw-txn!.")))
  (when (and (= :undeclare kind) (split-keys/internal? (kv-op/prefix-bytes coder k)))
    (throw (errors/error :raft/invalid
                         (str "The prefix " (errors/brief k)
                              " belongs to a queue or log; use quorate.queues/delete!.")))))

(defn- fencing-coder
  "`coder` for guards that include the `lock-keys`, which are typed even in a raw transaction."
  [coder lock-keys]
  (reify kv-op/Coder
    (key-bytes [_ k] (kv-op/key-bytes (if (some #(identical? % k) lock-keys) kv-op/typed coder) k))
    (prefix-bytes [_ prefix] (kv-op/prefix-bytes coder prefix))
    (value-bytes [_ v] (kv-op/value-bytes coder v))))

(defn- detached
  "The valid key or prefix `k`, sharing no array or Java list with the caller."
  [k]
  (cond
    (bytes? k)         (aclone ^bytes k)
    (instance? List k) (mapv detached k)
    :else              k))

(defn- submit! ^Answer [store coder operation txn {grant :while :as opts} finish]
  (let [command (if grant
                  (txn/command coder (fence/guarded txn grant) (fencing-coder coder (map second (fence/guards grant))))
                  (txn/command coder txn))
        ;; Copied, because the caller may reuse its lists and arrays before the outcome arrives.
        copy    (fn [operations] (when operations (mapv #(update (vec %) 1 detached) operations)))
        txn     {:if (copy (:if txn)), :then (copy (:then txn)), :else (copy (:else txn))}
        check   #(check-write store coder %)]
    (run! check (:then txn))
    (run! check (:else txn))
    (command! store operation command (concat (:then txn) (:else txn)) opts
              (fn [outcome]
                (finish (txn/decoded-outcome coder txn (fence/outcome grant outcome)))))))

(defn- with-holds [store opts]
  (fence/with-holds (runtime store) opts))

(defn- step! ^Answer [store coder operation txn opts]
  (submit! store coder operation txn opts identity))

(defn transact!
  "A transaction with `:else` cannot carry the thread's locks, whose loss would select that branch."
  ^Answer [store coder operation txn opts]
  (begun! (step! store coder operation txn (if (and (seqable? (:else txn)) (seq (:else txn)))
                                             (do (fence/check-held! (runtime store)) opts)
                                             (with-holds store opts)))))

(defn write-one!
  "Submits `write` to the key `k`, under the conditions in `opts`."
  [store coder operation k write opts]
  (begun! (submit! store coder operation {:if (write-options/guards k opts), :then [write]} (with-holds store opts)
                   single)))

(defn- java-operation
  "The guard or write `operation`, a list whose first element may be a string; options are its fourth."
  [operation]
  (if (instance? List operation)
    (let [[kind & more] (take (inc txn/parts-max) operation)]
      (cond-> (into [(if (string? kind) (keyword kind) kind)] more)
        (= 3 (count more)) (update 3 #(if (instance? Map %) (from-java/clojure-map %) %))))
    operation))

(defn clojure-txn
  "`txn` as a Clojure map. A Java map has strings in place of keywords:
  `{\"if\" [[\"exists\" k]], \"then\" [[\"put\" k v]]}`."
  [txn]
  (if (and (instance? Map txn) (not (map? txn)))
    (update-vals (from-java/clojure-map txn) #(if (instance? List %) (map java-operation %) %))
    txn))

(defn- cas-guards [key expected]
  (if (= :quorate.kv/absent expected)
    [[:absent key]]
    [[:value key expected]]))

(defn- same-value? [expected current]
  (and current
       (not= :quorate.kv/absent expected)
       (or (= expected (:value current))
           (and (bytes? expected) (bytes? (:value current))
                (java.util.Arrays/equals ^bytes expected ^bytes (:value current))))))

(defn- cas-result [{:keys [succeeded? revision current]}]
  (if succeeded?
    {:succeeded? true, :revision revision}
    {:succeeded? false, :revision revision, :current current}))

(defn- cas-step!
  "One attempt with `guards`. If it fails although the current value equals `expected` (it was only encoded
  differently), the next attempt guards by that value's revision."
  [store key expected new opts ^Answer out deadline-ns guards]
  (proceed! out
            (step! store (coder-of store) :cas {:if guards, :then [[:put key new (kept-expiry opts)]]}
                   (until deadline-ns opts))
            (fn [{:keys [succeeded? current] :as result}]
              (if (and (not succeeded?) (same-value? expected current))
                (cas-step! store key expected new opts out deadline-ns [[:mod-revision key (:mod-revision current)]])
                (.complete out (cas-result result))))))

(defn- update-step!
  "One attempt to change `current`, the entry of `key` or nil. A conflict retries with the entry it found."
  [store key f opts ^Answer out deadline-ns attempt current]
  (let [value (f (:value current))
        guard (if current [:mod-revision key (:mod-revision current)] [:absent key])]
    (proceed! out
              (step! store (coder-of store) :update {:if [guard], :then [[:put key value (kept-expiry opts)]]} opts)
              (fn [{:keys [succeeded? revision current]}]
                (cond
                  succeeded?
                  (.complete out {:succeeded? true, :revision revision, :value value})

                  (> (System/nanoTime) (long deadline-ns))
                  (throw (errors/error :data/contended
                                       (str "The update conflicted with other writers on all " attempt
                                            " attempts; nothing was written. Try again, or use add!, or one key per"
                                            " writer.")
                                       {:operation :update, :attempts attempt}))

                  :else
                  (update-step! store key f opts out deadline-ns (inc (long attempt)) current))))))

(defn cas! [store key expected new opts]
  (let [out (node/answer (runtime store))]
    (cas-step! store key expected new (with-holds store opts) out (deadline store opts) (cas-guards key expected))
    (begun! out)))

(defn- delete-step!
  "Deletes the first keys of `key-range`. Returns a future of the `:revision`, the `:count`, and a range in which there
  are `:more`."
  [{:keys [store prefix fence guards deadline-ns]} key-range]
  (let [parts (bounds/unreserved prefix key-range)]
    (command! store :delete-range (txn/delete-ranges-command parts kv-op/typed guards) nil (until deadline-ns nil)
              (fn [outcome]
                (let [{:keys [revision results]} (fence/outcome fence outcome)]
                  {:revision revision
                   :count    (transduce (map :count) + results)
                   :more     (some identity (map #(when (:more? %2) %1) parts results))})))))

(defn- resume-at
  "A future of the key at which to continue in `key-range`, whose first keys are gone. It is only a hint: nil if the
  token may not read."
  [{:keys [store prefix deadline-ns]} [from :as key-range]]
  (-> (reads/key-after store prefix from (until deadline-ns {:consistency :local}))
      (futures/then #(if (and % (bounds/within? key-range %)) % from))
      (futures/otherwise #(when-not (= :raft/denied (:error (ex-data %))) (throw %)))))

(defn- delete-steps!
  "Empties `ranges`, the first from the key `resumed` on, unless that is nil. The storage passes over deleted keys one
  by one, so steps that all began at the front would take quadratic time. The last step does, and so finds the whole
  range empty, whatever the hints were."
  [deletion ^Answer out [[_ to :as key-range] & others :as ranges] resumed removed]
  (proceed! out (delete-step! deletion (if resumed [resumed to] key-range))
            (fn [{:keys [revision count more]}]
              (let [removed (+ (long removed) (long count))]
                (cond
                  (and more (:reads? deletion))
                  (proceed! out (resume-at deletion more)
                            #(delete-steps! (assoc deletion :reads? (some? %)) out ranges % removed))

                  (or more resumed) (delete-steps! deletion out ranges nil removed)
                  others            (delete-steps! deletion out others nil removed)
                  :else             (.complete out {:succeeded? true, :revision revision, :count removed}))))))

(defn delete-range! [store prefix opts]
  (in-transaction/check-outside "A quorate.kv write")
  (bounds/check-shape (coder-of store) prefix opts)
  (let [coder       (coder-of store)
        encoded     (kv-op/prefix-bytes coder prefix)
        whole       (kv-op/key-range coder prefix opts)
        deadline-ns (deadline store opts)
        fence       (fence/of (runtime store) (:while opts))
        guards      (some-> fence fence/guards)
        out         (node/answer (runtime store))]
    ;; On this thread, or the caller's next write could overtake the deletion, and be deleted.
    (if-let [failure (try (bounds/check-types store coder encoded whole opts deadline-ns)
                          (catch clojure.lang.ExceptionInfo e e))]
      (.completeExceptionally out failure)
      (delete-steps! {:store store, :prefix encoded, :fence fence, :guards guards
                      :deadline-ns deadline-ns, :reads? true}
                     out (ranges/split-range (runtime store) whole) nil 0))
    (begun! out)))

(defn- proceed-as-callback!
  "Like [[proceed!]], but calls `f` on the callbacks thread even if `answer` is complete already."
  [store out answer f]
  (let [callbacks (:callbacks (runtime store))]
    (proceed! out answer
              (fn [result]
                (if (runner/mine? callbacks)
                  (f result)
                  (runner/offer-each! callbacks #(proceed! out % f) [answer]))))))

(defn update! [store key f opts]
  (let [opts        (with-holds store opts)
        deadline-ns (deadline store opts)
        out         (node/answer (runtime store))]
    (write-options/check-expiry opts)
    (proceed-as-callback!
     store out (reads/get-with store (coder-of store) key opts)
     (fn [current]
       (try
         (update-step! store key f opts out deadline-ns 1 current)
         (catch Throwable failure
           (when-not (= :local (:consistency opts))
             (throw failure))
           ;; No guard checks the stale value that it may have come from.
           (proceed! out (reads/get-with store (coder-of store) key (dissoc opts :consistency))
                     #(if (= (:mod-revision current) (:mod-revision %))
                        (throw failure)
                        (update-step! store key f opts out deadline-ns 2 %)))))))
    ;; While `f` runs, there is no request for close to fail.
    (node/fail-on-close! (runtime store) out)
    (begun! out)))
