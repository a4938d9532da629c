(ns quorate.impl.machine.source-snapshots
  "Users' snapshots in the convention of fluree/raft's source: `:snapshot-write (index done)`,
  `:snapshot-reify (index)`, `:snapshot-xfer (index part)` and `:snapshot-install (part-map)`. The user's functions keep
  the data; the engine only keeps and sends a marker.

  If a node gets the marker of a snapshot that is not complete on its own disk, it fetches the parts, first from the
  leader, then from others. If no node has that snapshot any more, it takes a newer one and skips the entries up to its
  index."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.config :as config]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.impl.machine.snapshot-tasks :as tasks]
            [quorate.impl.machine.transfer :as transfer])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const part-wait-ms-max "Maximum timeout for one part." 30000)

;; -------------------------------------------------------------------------------------------------------- write

(defn- whole? [{:keys [directory]} index]
  (some #(= index (:index %)) (files/complete directory)))

(defn begin!
  "Calls the user's function to write a snapshot of the current state, then writes the marker to `path`; `finish!` as in
  [[tasks/begin!]]. Does not write a complete snapshot again."
  [{:keys [directory server] :as context} path finish!]
  (let [index (tasks/index-of context)
        term  (tasks/term-of context)]
    (tasks/begin! context
                  (fn [^CompletableFuture outcome]
                    (let [done (fn [& _] (.complete outcome true) true)]
                      (if (whole? context index)
                        (done)
                        (tasks/call context :snapshot-write index done))))
                  (fn []
                    (files/note-complete! directory index term)
                    (files/write-marker! {:kind :source, :index index, :term term, :server server} path))
                  finish!)))

;; ------------------------------------------------------------------------------------------------- from own disk

(defn- reify! [context index]
  (tasks/call context :snapshot-reify index))

(defn- own-candidates
  "Snapshots on this disk that can be used for `marker`, best first: the same index or newer."
  [{:keys [directory server]} {:keys [index term] :as marker}]
  (let [whole (filter #(>= (long (:index %)) (long index)) (files/complete directory))]
    (if (and (= server (:server marker))
             (not-any? #(= index (:index %)) whole))
      ;; This node wrote the marker after the user's part, so the snapshot is complete.
      (cons {:index index, :term term} whole)
      whole)))

(defn- restore-own!
  "Restores the first candidate that the user's function can read, and returns it; nil if there is none."
  [context candidates]
  (some (fn [{:keys [index] :as candidate}]
          (if-let [t (machine/failure-of #(reify! context index))]
            (tasks/report! context t {:index index})
            candidate))
        candidates))

;; ---------------------------------------------------------------------------------------------------- from others

(defn- servers-to-ask
  "The servers that may have the snapshot of `marker`, likeliest first, by the engine's names."
  [{:keys [server runtime]} {:keys [leader members]} marker]
  (->> (concat [leader (:server marker)] (map :name members) (config/names (:config @runtime)))
       (remove nil?)
       (map config/server-text)
       distinct
       (remove #{server})))

(defn- receiver
  "The handlers for the parts that `from` sends for `marker`. `:begin!` removes the local candidates from the record:
  they could not be read, and after an interrupted transfer the next start would try them first."
  [{:keys [directory runtime] :as context} {:keys [term role]} marker from]
  {:types  (:types context)
   :begin! (fn [index]
             (let [unread (filter #(>= (long %) (long (:index marker))) (map :index (files/complete directory)))]
               (run! #(files/forget-complete! directory %) (distinct (cons index unread)))))
   :take!  (fn [part]
             (tasks/call context :snapshot-install
                         (assoc part
                                :leader-id (get (:servers @runtime) from from)
                                ;; A starting node may not know the current term yet; it is at least the snapshot's.
                                :term      (max (long (or term 0)) (long (:snapshot-term part)))
                                :pending?  (= :learner role))))})

(defn- fetched-from!
  "Fetches the snapshot from `from`. If the other node or the transfer fails, reports that and returns nil. Throws if
  the user's function here throws."
  [{:keys [runtime timeout-ms] :as context} status marker from]
  (try
    (transfer/receive! @runtime from marker (min (long timeout-ms) (long part-wait-ms-max))
                       (receiver context status marker from))
    (catch clojure.lang.ExceptionInfo e
      (when (:where (ex-data e))
        (throw e))
      (let [said (str "The snapshot of index " (:index marker) " could not be fetched from " from ": " (machine/said e)
                      (some->> (:reason (ex-data e)) (str " ")))]
        (tasks/report! context (tasks/failure :snapshot-xfer said) {:index (:index marker), :server from})))))

(defn- fetch!
  "Fetches the snapshot of `marker`, or a newer one, from another node and calls the user's function to read it. Throws
  if no node sends it, or a user's function throws."
  [{:keys [directory runtime] :as context} marker]
  (let [status  ((:status-of @runtime))
        servers (servers-to-ask context status marker)
        {:keys [index term] :as found} (some #(when-not (tasks/closed? context) (fetched-from! context status marker %))
                                             servers)]
    (when-not found
      (throw (tasks/failure :snapshot-xfer
                            (str "The snapshot of index " (:index marker) " could not be read here, and "
                                 (if (seq servers)
                                   "no other server sent it"
                                   "there is no other server to fetch it from")
                                 ". Retrying."))))
    (reify! context index)
    (files/note-complete! directory index term)
    found))

;; ----------------------------------------------------------------------------------------------------- together

(defn restore!
  "Restores the state from the snapshot of `marker`. Reports failures of the user's functions. Throws if there is no
  usable snapshot; then it is called again."
  [{:keys [restored directory] :as context} marker]
  (let [own (restore-own! context (own-candidates context marker))]
    (if own
      (files/note-complete! directory (:index own) (:term own))
      ;; The start of the node only waits for its own disk, not for other nodes.
      (deliver restored true))
    (let [{:keys [index term]} (or own (fetch! context marker))]
      (tasks/restored! context index term))))

;; ------------------------------------------------------------------------------------------------------ sending

(defn- own-part [context index part from]
  (try
    (transfer/part-answer index (tasks/call context :snapshot-xfer index part) #(codec/encode (:types context) %))
    (catch clojure.lang.ExceptionInfo e
      (tasks/report! context
                     (if (:where (ex-data e)) e (tasks/failure :snapshot-xfer (machine/said e)))
                     {:index index, :part part, :server from})
      (throw e))))

(defn answer
  "The answer, bytes, to the request of `from` for a `part` of the snapshot of `index`. Throws if the user's function
  throws, or if this node does not have the snapshot."
  [{:keys [directory pending] :as context} from {:keys [index part]}]
  (let [whole (files/complete directory)
        newer (when (= 1 part)
                (last (filter #(> (long (:index %)) (long index)) whole)))
        other (fn [] (transfer/newer-answer (:index newer) (:term newer)))]
    (when (nil? (:snapshot-xfer context))
      (throw (tasks/failure :snapshot-xfer "This node has no :snapshot-xfer.")))
    (cond
      (some #(= index (:index %)) whole)
      (try (own-part context index part from)
           (catch clojure.lang.ExceptionInfo e
             (if newer (other) (throw e))))

      newer (other)
      :else (throw (tasks/failure :snapshot-xfer
                                  (str "This node has no complete snapshot of index " index
                                       (when (= index @pending) " yet") "."))))))
