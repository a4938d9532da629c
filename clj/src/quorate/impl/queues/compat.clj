(ns quorate.impl.queues.compat
  "Queues during a rolling upgrade from 0.3.0. Below cluster version 2 the engine has no queue commands, so the client
  applies the stored options itself, with generic writes."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.cluster-version :as cluster-version]
            [quorate.impl.queues.append :as append]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.layout :as layout]
            [quorate.impl.threads.background :as background])
  (:import (java.nio ByteBuffer ByteOrder)
           (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const backoff-max-ms 3600000)
(def ^:private ^:const resend-ms 250)
(def ^:private ^:const receipt-ms "Outlasts a take. Not ephemeral, which `:forward? false` forbids." 172800000)
(def ^:private marker (codec/encode true))

(defn needed? [{:keys [rt]}]
  (not (cluster-version/at-least? rt 2)))

;; ---------------------------------------------------------------------------------------------------- enqueuing

(defn- earlier-writes [t]
  (when t (mapcat :writes (transaction/participants t))))

(defn- freed
  "The `:count` and `:bytes` of the jobs that the transaction `t` has removed from the queue."
  [t {:keys [id]}]
  (let [sizes (for [{:keys [settles writes]} (some-> t transaction/participants)
                    :when (and (= id (:id (:queue settles))) (not-any? #(= :put (first %)) writes))]
                (+ (count (:held settles)) (count (:raw settles))))]
    {:count (count sizes), :bytes (reduce + sizes)}))

(defn- saturating-add ^long [^long a ^long b]
  (+ a (min b (- Long/MAX_VALUE a))))

(defn- known-options!
  "A future of the options as the handle last saw them, which are refreshed in the background. Waiting for a read
  instead would let later commands overtake a put."
  [{:keys [known-options] :as queue}]
  (let [fresh (layout/options! queue :local)]
    (if (and known-options (not (transaction/running-here)))
      (do (futures/then fresh #(reset! known-options %))
          (futures/done @known-options))
      fresh)))

(defn- limit-guards [{:keys [prefix] :as queue} freed]
  (futures/then (known-options! queue)
                #(for [[measure most] (:limit %)]
                   [:at-most prefix measure (saturating-add (dec (long most)) (freed measure))])))

(defn- duplicate-in?
  "True if the id key `k` exists as the transaction `t` sees it. Makes `t` depend on the answer."
  [t {:keys [rt] :as queue} ^bytes k]
  (if-let [[kind] (last (filter #(Arrays/equals k ^bytes (second %)) (earlier-writes t)))]
    (= :put kind)
    (let [exists? (some? (:value @(layout/read! queue :local k)))]
      (transaction/join! t rt {:guards [[(if exists? :exists :absent) k]], :refused (constantly nil)})
      exists?)))

(defn enqueue!
  "Completes and submits the append `request`. Its result is `(result status outcome)`."
  [{:keys [prefix ready delayed types] :as queue} value timeout-ms {:keys [id delay-ms] :as opts} request result]
  (keys/check-key types [(:name queue) id])
  (let [t      (transaction/running-here)
        id-key (when (contains? opts :id) (layout/id-key queue id))
        append [:append ready value (cond-> {}
                                      id-key              (assoc :end (entries/key-suffix [id]))
                                      (pos-int? delay-ms) (assoc :ttl-ms delay-ms, :aside delayed))]]
    (if (and t id-key (duplicate-in? t queue id-key))
      (entries/join! t (:rt queue) (:while opts) {})
      (append/add! queue timeout-ms
                   (assoc request
                          :writes (cond-> [append [:declare prefix]] id-key (conj [:put id-key marker]))
                          :limits #(limit-guards queue (freed t queue))
                          :check  (when id-key [[:absent id-key] (result :duplicate nil)])
                          :result #(result :added %))))))

;; ---------------------------------------------------------------------------------------------------- consuming

(defn- persistently!
  "A future of `(f)`, a future, which is repeated until it succeeds or the node closes."
  [rt f]
  (futures/handle (futures/attempt f)
                  (fn [result failure]
                    (cond
                      (nil? failure)    result
                      (node/closed? rt) (throw (node/closed-error rt))
                      :else             (let [due (Answer.)]
                                          (log/debug failure "Part of a take failed; trying again.")
                                          (background/later! rt resend-ms #(.complete due nil))
                                          (futures/then due (fn [_] (persistently! rt f))))))))

(defn- lost-outcome!
  "Reconstructs the outcome of a take: its jobs have the same revision as its `receipt`, if that was written."
  [{:keys [held] :as queue} receipt]
  (futures/then (layout/read! queue :linearizable receipt)
                (fn [{revision :mod-revision}]
                  (let [taken (filter #(= revision (:mod-revision %)))]
                    (futures/then (layout/reduce-pages! queue :local held nil #(into %1 taken %2) [])
                                  (fn [jobs] {:revision revision, :results [{:entries jobs, :again? true}]}))))))

(defn- take! [{:keys [rt ready held] :as queue} n timeout-ms]
  (let [receipt (entries/key-bytes (queue-keys/receipt (random-uuid)))]
    (-> (entries/submit! rt :take [] [[:take ready held n] [:put receipt marker {:ttl-ms receipt-ms}]] timeout-ms)
        (futures/handle (fn [outcome failure]
                          (cond
                            (nil? failure)              outcome
                            (entries/in-doubt? failure) (persistently! rt #(lost-outcome! queue receipt))
                            :else                       (throw failure))))
        (futures/then (fn [outcome]
                        (persistently! rt #(entries/submit! rt :receipt [] [[:delete receipt]] timeout-ms))
                        outcome)))))

(defn claim!
  "A future of the outcome of taking `n` jobs, which is never in doubt. The caller must dead-letter those beyond its
  `:attempts-max`."
  ^Answer [{:keys [rt] :as queue} n timeout-ms]
  (futures/then (persistently! rt #(layout/options! queue :local))
                (fn [{:keys [attempts]}]
                  (futures/then (take! queue n timeout-ms) #(assoc % :attempts-max attempts)))))

(defn- refunded [^bytes raw]
  (let [out (.order (ByteBuffer/wrap (aclone raw)) ByteOrder/LITTLE_ENDIAN)]
    (when (pos? (layout/attempts raw))
      (.putInt out 1 (unchecked-dec-int (.getInt out 1))))
    (.array out)))

(defn- removal [{:keys [id], {:keys [queue held]} :inside}]
  (cond-> [[:delete held]]
    (< 2 (count (entries/position-of held (:held queue)))) (conj [:delete (layout/id-key queue id)])))

(defn- dead-letter [{:keys [id attempt], {:keys [queue raw]} :inside, :as job} dead-name reason]
  (let [types  (:types queue)
        letter {:reason (codec/decode types reason), :attempts attempt, :id id, :queue (:name queue)}
        value  (try
                 {:job @job}
                 (catch Exception e
                   {:job nil, :undecodable (ex-message e), :bytes (layout/payload raw)}))]
    (conj (removal job) [:append (:ready (layout/sibling queue dead-name)) (codec/encode types (merge value letter))])))

(defn- requeue [{{:keys [queue held place]} :inside} raw ms]
  (let [home (layout/key-at (:ready queue) place)]
    [[:delete held]
     (if (zero? (long ms))
       [:put home raw]
       [:put (layout/key-at (:delayed queue) place) raw {:ttl-ms ms, :home home}])]))

(defn- failure-writes [{:keys [attempt inside] :as job} {:keys [kind ms reason]} {:keys [attempts retry-ms dead]}]
  (if (or (= :dead kind) (>= (long attempt) (long attempts)))
    (dead-letter job dead reason)
    (requeue job (:raw inside)
             (or ms (long (min (double backoff-max-ms) (* (double retry-ms) (Math/pow 2 (dec (long attempt))))))))))

(defn settle-writes!
  "A future of the writes that apply `action` to `job`; see `ops/settle`."
  ^Answer [{{:keys [queue held place raw]} :inside, :as job} {:keys [kind ms closed?] :as action}]
  (if-let [writes (case kind
                    :done    (removal job)
                    :release (requeue job (refunded raw) 0)
                    :lease   [[:put held raw {:ttl-ms ms, :home (layout/key-at (:ready queue) place)}]]
                    ;; Nobody waits for a close, so a following take would overtake the read below.
                    (when closed? (requeue job raw 0)))]
    (futures/done writes)
    (futures/then (layout/options! queue :local) #(failure-writes job action %))))
