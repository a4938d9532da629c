(ns quorate.impl.queues.consuming.arrivals
  "Decides when a waiting process reacts to a new job, so that many of them do not all race for it.

  A process reacts at once until it loses a race. It then waits a random time, longer after each loss, and reacts only
  if the job is still there. Taking any job ends the backoff."
  (:require [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.queues.storage.notifier :as notifier]
            [quorate.impl.threads.background :as background])
  (:import (java.nio ByteBuffer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private backoff-min-ms 32)
(def ^:private backoff-max-ms 512)
(def ^:private ^:const tracked-max "A longer backlog is not worth waiting out." 1024)

(defn arrivals
  "`:wins` counts successful takes. While a timer runs, `:due` has the ready keys that predate it, and `:fresh` the
  others."
  []
  (atom {:backoff-ms 0, :wins 0, :due nil, :fresh #{}}))

(defn polled!
  "Records whether a take `won?` any job. `ticket` came with the notification that prompted it, if any. An empty take
  is no loss if this process got the job with another one."
  [arrivals ticket won?]
  (swap! arrivals (fn [{:keys [^long backoff-ms ^long wins] :as state}]
                    (cond
                      won?            (assoc state :backoff-ms 0, :wins (inc wins))
                      (= ticket wins) (assoc state :backoff-ms (-> (* 4 backoff-ms)
                                                                   (max (long backoff-min-ms))
                                                                   (min (long backoff-max-ms))))
                      :else           state))))

(defn pending?
  "True if a ready job is waiting out the backoff."
  [arrivals]
  (boolean (some seq ((juxt :due :fresh) @arrivals))))

(defn- start-timer! [arrivals rt notify]
  (let [needed?  #(and (nil? (:due %)) (seq (:fresh %)))
        [before] (swap-vals! arrivals #(cond-> % (needed? %) (assoc :due (:fresh %), :fresh #{})))]
    (when (needed? before)
      ;; The minimum leaves time for the last winner, which does not wait.
      (background/later! rt (long (* (long (:backoff-ms before)) (+ 0.25 (* 0.75 (Math/random)))))
                         (fn []
                           (let [[{:keys [due wins]}] (swap-vals! arrivals assoc :due nil)]
                             (when (seq due)
                               (notify wins))
                             (start-timer! arrivals rt notify)))))))

(defn- key-of [event]
  (ByteBuffer/wrap (wire/take-blob (doto (wire/buffer event) .get .getLong))))

(defn- on-event! [arrivals rt notify changed ^bytes event]
  (let [{:keys [^long backoff-ms wins fresh]} @arrivals
        kind (long (aget event 0))]
    (if (== notifier/deleted kind)
      (let [k (key-of event)]
        (swap! arrivals #(-> % (update :due disj k) (update :fresh disj k))))
      (do (when changed (changed))
          (if (and (== notifier/written kind) (pos? backoff-ms) (< (count fresh) tracked-max))
            (do (swap! arrivals update :fresh conj (key-of event))
                (start-timer! arrivals rt notify))
            (notify wins))))))

(defn watch!
  "Calls `(notify ticket)` when `queue` is worth polling, and before that, regardless of the backoff, `(changed)`
  whenever a job may have arrived. Neither may block. Otherwise like [[notifier/register!]]."
  ([arrivals queue notify] (watch! arrivals queue notify nil))
  ([arrivals {:keys [rt ready]} notify changed]
   (subscription/watch-keys! rt ready #(on-event! arrivals rt notify changed %))))
