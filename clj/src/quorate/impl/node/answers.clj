(ns quorate.impl.node.answers
  "Answers waiters on the callbacks thread, and sends what their callbacks submit together."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.machine.session :as session]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util ArrayList)
           (quorate.impl Outbox$Engine)
           (quorate.impl.threads.pending Waiter)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const bundled-min "The shortest series of callbacks that uses bundles, which take two calls of the engine at least." 32)
(def ^:private ^:const no-ticket "Tickets begin at 1." 0)

;; The outcome of a failed submission.
(deftype-once Failed [ticket code message])

(defn answer!
  "Gives `waiter` its `outcome`, a result or a [[Failed]], on this thread. Logs what that throws."
  [^Waiter waiter outcome]
  (runner/guarded "A callback threw."
    (if (instance? Failed outcome)
      (.failed! waiter (.-ticket ^Failed outcome) (.-code ^Failed outcome) (.-message ^Failed outcome))
      (.done! waiter outcome))))

(defn- gather!
  "Starts to collect the submissions of this thread if `body` is [[wire/gather-begins]]; sends them together if it is
  [[wire/gather-ends]]."
  [{:keys [handle]} body]
  (try
    (session/control handle wire/op-gather body)
    (catch clojure.lang.ExceptionInfo e
      ;; This is only an optimisation, and fails when the node is closed.
      (log/debug e "Submissions are sent one by one."))))

(defn together!
  "Runs `submissions`, and sends what they submit to `node` in one batch."
  [node ^Runnable submissions]
  (gather! node wire/gather-begins)
  (try
    (.run submissions)
    (finally
      (gather! node wire/gather-ends))))

(defn- refuse!
  "Answers `waiters`, whose bundle was not submitted, with `failure`."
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
                               (let [in (wire/buffer (session/control handle wire/op-submit-all bundle))]
                                 (vreset! room? (== 1 (long (.get in (int Long/BYTES)))))
                                 (.getLong in)))
                             waiters)
      (catch Throwable t
        ;; The entries are only known to have no effect while the engine has not answered.
        (if (nil? @room?) (refuse! node waiters t) (throw t))))
    (and (true? @room?) (< (pending/waiting pending) (quot pending/waiting-max 2)))))

(defn- bundling!
  "Calls `f`, whose entries go through the node's Outbox."
  [{:keys [pending] :as node} f]
  (let [outbox (pending/outbox pending)]
    (.begin outbox (reify Outbox$Engine
                     (submit [_ bundle waiters] (submit-bundle! node bundle waiters))))
    (try
      (f)
      (finally
        (.end outbox)))))

(defn- answer-all!
  "Answers the waiters in `batch`, alternating waiters and outcomes, whose `items` this thread can claim."
  [{:keys [pending] :as node} ^objects batch items]
  (let [all! (fn []
               (runner/each-item [i items]
                 (let [at (* 2 i)]
                   (answer! (aget batch at) (aget batch (inc at)))
                   (pending/settled! pending 1))))]
    (cond
      (>= (alength batch) (* 2 bundled-min)) (together! node #(bundling! node all!))
      (> (alength batch) 2)                  (together! node all!)
      :else                                  (all!))))

(defn settle!
  "Answers `outcomes`, alternating waiters and outcomes, in order, on the callbacks thread; on this thread if that has ended."
  [{:keys [callbacks] :as node} ^ArrayList outcomes]
  (when-not (.isEmpty outcomes)
    (let [batch (.toArray outcomes)]
      (.clear outcomes)
      (runner/offer-items! callbacks (quot (alength batch) 2) (fn [items] (answer-all! node batch items))))))
