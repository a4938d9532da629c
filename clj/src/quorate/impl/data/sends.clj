(ns quorate.impl.data.sends
  "Asynchronous updates. They are applied in submission order, and queued updates are committed together."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.change :as change]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.scopes :as scopes]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util ArrayList)
           (java.util.concurrent LinkedBlockingQueue)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-max "Maximum queued updates per reference." 65536)

(deftype-once Sends [rt lane callbacks ^LinkedBlockingQueue waiting])

(deftype-once ^:private Sent [f precondition holds ^Answer answer])

(defn sends
  "An empty update queue that runs on the node's pool."
  [{:keys [pool callbacks] :as rt}]
  (Sends. rt (task-queues/lane pool) callbacks (LinkedBlockingQueue. (int waiting-max))))

(defn overwriting
  "Marks the update function `f` as one that sets an atom outright, and accepts nil in place of an undecodable value."
  [f]
  (with-meta f {::overwriting? true}))

(deftype-once ^:private Undecodable [failure])

(defn- argument
  "What to pass to the update function `f` for `value`."
  [f value]
  (cond
    (not (instance? Undecodable value)) value
    (::overwriting? (meta f))           nil
    :else                               (throw (.-failure ^Undecodable value))))

(defn- apply-all
  "Applies the functions in `all` to `value` in order. Returns `[value results]`, where each result is `[new nil]` or
  `[nil exception]`. A function that throws leaves the value unchanged."
  [all check value]
  (reduce (fn [[value results] ^Sent sent]
            (try
              ((.-precondition sent))
              (let [new ((.-f sent) (argument (.-f sent) value))]
                (check new)
                [new (conj results [new nil])])
              (catch Throwable t
                [value (conj results [nil t])])))
          [value []] all))

(defn- overwritten?
  "True if an [[overwriting]] function among `all` has succeeded, going by their `results`."
  [all results]
  (some true? (map (fn [^Sent sent [_ failure]] (and (nil? failure) (::overwriting? (meta (.-f sent))))) all results)))

(defn- answer!
  "Completes the futures of `all` with `results` on the callback thread, because a dependent stage may block on a later
  update."
  [^Sends sends all results]
  (runner/offer-each! (.-callbacks sends)
                      (fn [[^Sent sent [value failure]]]
                        (if failure
                          (.completeExceptionally ^Answer (.-answer sent) failure)
                          (.complete ^Answer (.-answer sent) value)))
                      (mapv vector all results)))

(defn- commit!
  "Commits the vector of updates `all` as one change, splitting it in half if it is too large. `change!` updates the
  reference, and `check` validates a value."
  [sends all change! check]
  (let [results (volatile! nil)]
    (try
      (change! (fn [read-value]
                 (let [[value found] (apply-all all check (read-value #(Undecodable. %)))]
                   (vreset! results found)
                   (cond
                     (every? second found)    change/same
                     (overwritten? all found) (change/replacing value)
                     :else                    value))))
      (answer! sends all @results)
      (catch Throwable t
        (let [half (quot (count all) 2)]
          (if (and (pos? half) (change/too-large? t))
            (do (commit! sends (subvec all 0 half) change! check)
                (commit! sends (subvec all half) change! check))
            (answer! sends all (repeat [nil t]))))))))

(defn- drain!
  "Commits all queued updates, each fenced by the locks that its sender held; see [[commit!]]."
  [^Sends sends change! check]
  (let [all (ArrayList.)]
    (.drainTo ^LinkedBlockingQueue (.-waiting sends) all)
    (doseq [part (into [] (partition-by #(.-holds ^Sent %)) all)]
      (scopes/under (.-holds ^Sent (first part)) #(commit! sends part change! check)))))

(defn send!
  "Queues `f`, a function of the current value, and returns a CompletableFuture of the new value. It fails if
  `(precondition)` throws when its turn comes. See [[commit!]] for the other arguments. Throws ex-info
  `:raft/overloaded` or `:raft/shutdown`."
  ^Answer [^Sends sends f precondition change! check]
  (let [answer (Answer.)]
    (when-not (.offer ^LinkedBlockingQueue (.-waiting sends) (Sent. f precondition (scopes/holds (.-rt sends)) answer))
      (throw (errors/error :raft/overloaded
                           (str waiting-max
                                " updates are already queued for this reference. Wait for some to finish, then retry.")
                           {:limit waiting-max})))
    ;; A full lane is harmless, because each task drains the whole queue.
    (when (= :ended (task-queues/offer! (.-lane sends) (fn [] (drain! sends change! check))))
      (throw (errors/error :raft/shutdown "The store was closed.")))
    (scopes/begun! answer)))
