(ns quorate.impl.queues.consuming.dispatch
  "The decisions of a `dispatcher`, as a pure state machine: when to poll, watch, release jobs and retire.

  Consumers, jobs and acknowledgements change on other threads, so they are not in the state. An event carries what the
  decision needs to know of them."
  (:require [quorate.impl.reloadable :refer [defrecord-once]]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const take-max "Maximum jobs per poll." 1024)

(def ^:private ^:const in-flight-max
  "Maximum concurrent polls. Several save late arrivals a round trip, but each may fill an eighth of the result cache."
  8)

(defrecord-once State
  [phase        ; :new, :running, :retired, or :closed with the node
   in-flight    ; outstanding commands
   asked        ; the jobs that they request
   sent         ; total polls
   notified     ; truthy if a job may have arrived since the last poll; the ticket of `arrivals/polled!`
   watch        ; an id or nil
   ran-dry?     ; a poll has come up short since the last tick
   retry?       ; the next tick should poll
   unknown?     ; a failed poll may have taken jobs
   behind?      ; jobs were released because the open structures could not catch up
   abandoned?   ; closing has given up jobs that are yet to be released
   released])   ; the batches of them that are

(def initial
  (map->State {:phase :new, :in-flight 0, :asked 0, :sent 0, :released 0}))

(defn- idle? [state]
  (zero? (long (:in-flight state))))

(defn quiet?
  "True if no command is in flight, and none may have taken jobs unnoticed."
  [state]
  (and (idle? state) (not (:unknown? state))))

(defn drained?
  "True if, besides, all abandoned jobs have been released."
  [state]
  (and (quiet? state) (not (:abandoned? state))))

(defn- began [state ^long n]
  (-> state
      (assoc :in-flight (inc (long (:in-flight state))))
      (assoc :asked (+ (long (:asked state)) n))))

(defn- ended [state ^long n]
  (-> state
      (assoc :in-flight (dec (long (:in-flight state))))
      (assoc :asked (- (long (:asked state)) n))))

;; ------------------------------------------------------------------------------------------------------ polling

(defn- room?
  "True if a poll for `n` jobs may be sent now. Workers get the last few only in batches large enough to leave some for
  those that are still busy, which would otherwise wait a whole round trip."
  [{:keys [^long in-flight ^long asked]} ^long n held]
  (let [free (- in-flight-max in-flight)]
    (and (pos? free)
         (or (< in-flight free) (nil? held) (>= (* n free) (- (long held) asked))))))

(defn- wanted [{:keys [^long asked ^long sent notified unknown?] :as state} {:keys [^long waiting held]}]
  (let [n (min (- waiting asked) take-max)]
    (cond
      (or unknown? (not (pos? n))) [state]
      (room? state n held)         [(-> (began state n) (assoc :sent (inc sent)) (assoc :notified nil))
                                    [:claim {:asked n, :number (inc sent), :ticket notified}]]
      :else                        [state [:wait]])))

(defn- answered [state {:keys [^long asked ^long got again?]}]
  [(cond-> (ended state asked) again? (assoc :retry? true))
   (if (or (== asked got) (and again? (pos? got))) [:poll] [:short])])

(defn- ran-dry [{:keys [watch notified] :as state} {:keys [patient? uncovered?]}]
  (let [state (assoc state :ran-dry? true)]
    (cond
      ;; A job may have arrived between the poll and the watch.
      (and patient? (nil? watch)) [state [:watch] [:poll]]
      (or notified uncovered?)    [state [:poll]]
      :else                       [state])))

;; ---------------------------------------------------------------------------------------------------- lifecycle

(defn- arrived [{:keys [phase] :as state}]
  (case phase
    :new     [(assoc state :phase :running) [:admit] [:start-ticking]]
    :running [state [:admit]]
    :retired [state [:look-again]]
    :closed  [state [:refuse]]))

(defn- tick [{:keys [phase ^long asked watch ran-dry? retry? unknown?] :as state} {:keys [^long waiting holding?]}]
  (let [recover? (and unknown? (idle? state))
        retire?  (and (= :running phase) (zero? waiting) (not holding?) (quiet? state))
        ;; Under a backlog, the watch only costs two events per job. A poll that comes up short registers it again.
        unwatch? (and watch (or (zero? waiting) (and (not ran-dry?) (<= waiting asked))))]
    (cond-> [(cond-> (assoc state :ran-dry? false, :retry? false)
               recover? (began 0)
               retire?  (assoc :phase :retired)
               unwatch? (assoc :watch nil))]
      retire?  (conj [:retire])
      recover? (conj [:release-unknown])
      unwatch? (conj [:unwatch watch])
      retry?   (conj [:poll]))))

(defn- draining [{:keys [abandoned? unknown?] :as state} {:keys [holding?]}]
  (if (and (or abandoned? unknown?) (idle? state) (not holding?))
    [(began state 0) [:release-batch]]
    [state]))

(defn- released [state {:keys [failed? more?]}]
  [(cond-> (ended state 0)
     (not failed?) (assoc :abandoned? more?, :unknown? false, :released (inc (long (:released state)))))])

(defn step
  "Returns `[state' & effects]`, where an effect is a vector of a keyword and its arguments. By the `:type` of `event`:

      :arrived      a consumer wants to wait. It is told to :admit, :refuse or :look-again for a dispatcher
      :wanted       so many consumers are `:waiting`. If workers have queued acknowledgements, `:held` counts the jobs
                    of this process. May :claim, or :wait until a poll ends
      :answered     a poll `:asked` for jobs and `:got` some; `:again?` if more may be available without an event
      :ran-dry      follows the effect :short. A consumer may be `:patient?`, which means that it waits for jobs to
                    arrive, or `:uncovered?` by any poll
      :watched      follows the effect :watch, with its `:id`
      :notified     the watch has seen a job, and passed this `:ticket`
      :void         a poll that `:asked` for jobs did not run
      :failed       such a poll failed, perhaps `:in-doubt?`
      :stumbled     handling the outcome of a poll failed
      :fell-behind :caught-up   see `behind?`
      :tick         time has passed. So many consumers are `:waiting`, and the process may be `:holding?` jobs
      :recovered    follows the effect :release-unknown, which may have `:failed?`
      :closed       the node is closing
      :abandoned    it has given up jobs
      :draining     it waits for their release, and may still be `:holding?` others
      :released     follows the effect :release-batch, which may have `:failed?` or left `:more?`"
  [state event]
  (case (:type event)
    :arrived     (arrived state)
    :wanted      (wanted state event)
    :answered    (answered state event)
    :ran-dry     (ran-dry state event)
    :watched     [(assoc state :watch (:id event), :notified true)]
    :notified    [(assoc state :notified (:ticket event)) [:poll]]
    :void        [(assoc (ended state (:asked event)) :retry? true) [:poll]]
    :failed      [(cond-> (assoc (ended state (:asked event)) :retry? true) (:in-doubt? event) (assoc :unknown? true))]
    :stumbled    [(assoc state :retry? true)]
    :fell-behind [(assoc state :behind? true)]
    :caught-up   [(assoc state :behind? false)]
    :tick        (tick state event)
    :recovered   (if (:failed? event)
                   [(assoc (ended state 0) :retry? true)]
                   [(assoc (ended state 0) :unknown? false) [:poll]])
    :closed      [(assoc state :phase :closed)]
    :abandoned   [(assoc state :abandoned? true)]
    :draining    (draining state event)
    :released    (released state event)))
