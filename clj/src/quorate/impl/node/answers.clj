(ns quorate.impl.node.answers
  "Completes waiters on the callback thread and batches the submissions their callbacks make."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util ArrayList)
           (quorate.impl Outbox$Engine)
           (quorate.impl.threads.pending Waiter)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const bundled-min
  "Minimum number of callbacks for bundling, which costs at least two engine calls."
  32)

(def ^:private ^:const no-ticket "Tickets begin at 1." 0)

;; The outcome of a failed submission.
(deftype-once Failed [ticket code message])

(defn answer!
  "Passes `outcome`, a result or a [[Failed]], to `waiter` on this thread. Logs exceptions."
  [^Waiter waiter outcome]
  (runner/guarded "A callback threw."
    (if (instance? Failed outcome)
      (.failed! waiter (.-ticket ^Failed outcome) (.-code ^Failed outcome) (.-message ^Failed outcome))
      (.done! waiter outcome))))

(defn- gather!
  "Starts ([[wire/gather-begins]]) or flushes ([[wire/gather-ends]]) a batch of this thread's submissions."
  [{:keys [handle]} body]
  (try
    (engine/control handle abi/op-gather body)
    (catch clojure.lang.ExceptionInfo e
      ;; This is only an optimisation, and fails when the node is closed.
      (log/debug e "Batching failed; sending submissions individually."))))

(defn- batched!
  "Runs `submissions` and sends everything it submits to `node` as one batch."
  [node submissions]
  (gather! node wire/gather-begins)
  (try
    (submissions)
    (finally
      (gather! node wire/gather-ends))))

(defn- refuse!
  "Fails the `waiters` of a bundle that could not be submitted."
  [{:keys [callbacks pending]} waiters failure]
  (let [data    (ex-data failure)
        outcome (Failed. no-ticket (errors/code (:error data :raft/internal)) (or (:reason data) (ex-message failure)))]
    (runner/offer-each! callbacks
                        (fn [waiter]
                          (answer! waiter outcome)
                          (pending/settled! pending 1))
                        (vec waiters))))

(defn- submit-bundle!
  "See `Outbox.Engine`."
  [{:keys [handle pending] :as node} bundle waiters]
  (let [room? (volatile! nil)]
    (try
      (pending/register-all! pending
                             (fn []
                               (let [in (wire/buffer (engine/control handle abi/op-submit-all bundle))]
                                 (vreset! room? (== 1 (long (.get in (int Long/BYTES)))))
                                 (.getLong in)))
                             waiters)
      (catch Throwable t
        ;; Once the engine has accepted the bundle, its entries may take effect and must not be reported as rejected.
        (if (nil? @room?) (refuse! node waiters t) (throw t))))
    (and (true? @room?) (< (pending/waiting pending) (quot pending/waiting-max 2)))))

(defn- bundling!
  "Calls `f`, routing its submissions through the node's Outbox."
  [{:keys [pending] :as node} f]
  (let [outbox (pending/outbox pending)]
    (.begin outbox (reify Outbox$Engine
                     (submit [_ bundle waiters] (submit-bundle! node bundle waiters))))
    (try
      (f)
      (finally
        (.end outbox)))))

(defn- answer-all!
  "Completes the `items` that this thread can claim from `batch`, an array of alternating waiters and outcomes."
  [{:keys [pending] :as node} ^objects batch items]
  (let [all! (fn []
               (runner/each-item [i items]
                 (let [at (* 2 i)]
                   (answer! (aget batch at) (aget batch (inc at)))
                   (pending/settled! pending 1))))]
    (cond
      (>= (alength batch) (* 2 bundled-min)) (batched! node #(bundling! node all!))
      (> (alength batch) 2)                  (batched! node all!)
      :else                                  (all!))))

(defn settle!
  "Delivers `outcomes`, a list of alternating waiters and outcomes, in order on the callback thread, or on this thread
  if that has stopped."
  [{:keys [callbacks] :as node} ^ArrayList outcomes]
  (when-not (.isEmpty outcomes)
    (let [batch (.toArray outcomes)]
      (.clear outcomes)
      (runner/offer-items! callbacks (quot (alength batch) 2) (fn [items] (answer-all! node batch items))))))
