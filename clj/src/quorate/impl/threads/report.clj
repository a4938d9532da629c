(ns quorate.impl.threads.report
  "Reports errors in users' functions: to the log, to the user's `:error-fn`, and in the status."
  (:require [quorate.impl.failures :as failures]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)

(def ^:private ^:const quiet-ns "Minimum time between two log lines about frequent failures." 10000000000)

(defn- key-text
  "A watch's key can be any object."
  [key]
  (try
    (binding [*print-length* 32, *print-level* 8] (pr-str key))
    (catch Throwable _
      (.getName (class key)))))

(defn- sentence [{:keys [key index id], ::keys [subject]} where ^Throwable error]
  (str "Error in " where
       (cond subject     (str " " subject)
             (some? key) (str " " (key-text key)))
       (when (some? id) (str " at entry " index ", id " id))
       ": " (failures/said error)))

;; ------------------------------------------------------------------------------------------------- how often

(defn- counter
  "Counts failures, and keeps the time of the next log line. `clock` returns nanoseconds."
  [clock]
  {:clock clock, :counts (atom {:count 0, :left-out 0, :until (clock)})})

(defn- counted! [{:keys [clock counts]}]
  (let [now (long (clock))]
    (swap! counts (fn [{:keys [count left-out until]}]
                     (if (neg? (- now (long until)))
                       {:count (inc (long count)), :left-out (inc (long left-out)), :until until}
                       {:count (inc (long count)), :left-out 0, :until (+ now (long quiet-ns)), :missed left-out})))))

(defn- line
  "The log line for the failure `message`, with the result of [[counted!]]; nil if it is too early for one."
  [message {:keys [left-out missed]}]
  (when (zero? (long left-out))
    (str message (when (pos? (long missed)) (str " (and " missed " more since the last such line)")))))

;; --------------------------------------------------------------------------------------------------- reports

(defn- tell! [error-fn report]
  (try
    (error-fn report)
    (catch Throwable t
      (failures/log-error! t ":error-fn threw."))))

(defn reporter
  "The part of a runtime that [[report!]] needs. Each `:where` has its own share of the lane, so that a flood of one
  kind does not crowd out the others."
  [config pool]
  {:config config, :last-error (atom nil), :error-lane (task-queues/lane pool Integer/MAX_VALUE)
   :errors-waiting (atom {})})

(defn- offer! [{:keys [error-lane errors-waiting] :or {errors-waiting (atom {})}} where task]
  (let [add!    (fn [n] (long (get (swap! errors-waiting update where (fnil + 0) n) where)))
        outcome (if (< (long task-queues/lane-max) (long (add! 1)))
                  :full
                  (task-queues/offer! error-lane (fn [] (add! -1) (task))))]
    (when-not (= :taken outcome)
      (add! -1))
    outcome))

(defn- pass-on!
  "Calls `error-fn` on its own lane; on this thread before the node starts and after its end."
  [rt error-fn report full!]
  (case (if (:error-lane rt) (offer! rt (:where report) (fn [] (tell! error-fn report))) :ended)
    :taken nil
    :full  (full! (str ":error-fn is too slow; it was not called for: " (:message report)))
    :ended (tell! error-fn report)))

(defn- warn! [message]
  (failures/log! "quorate.impl.threads.report" :warn nil message))

(defn- tell-all!
  "Keeps the failure for the status, with `more`, and passes it to `:error-fn`."
  [rt where error data message more full!]
  (let [report (assoc (dissoc data ::subject)
                      :where where, :error error, :message message, :instant (System/currentTimeMillis))]
    (when-let [last-error (:last-error rt)]
      (reset! last-error
              (merge {:where where, :message message, :at (str (Instant/ofEpochMilli (:instant report)))} more)))
    (when-let [error-fn (:error-fn (:config rt rt))]
      (pass-on! rt error-fn report full!))
    nil))

(defmacro ^:private contained
  "Evaluates `body`, which reports `error`. That can still fail on a full heap, which must not end the caller's thread."
  [error & body]
  `(try
     ~@body
     (catch Throwable _#
       (failures/log-error! ~error "A failure could not be passed to :error-fn."))))

(defn report!
  "Reports that a user's function failed: logs it, keeps it for `:last-error` of the status, and calls the
  configuration's `:error-fn`, on a separate thread, with a map

      :where    the configuration's key of the function, such as :snapshot-write, or :callback, :watch, :monitor
      :error    `error`
      :message  a sentence
      :instant  when, in ms since 1970
      and whatever is in `data`

  `rt` is a runtime, or a configuration if there is no runtime yet; `where` a keyword; `error` a Throwable; `data` a map
  or nil, whose `::subject` or else `:key` appears in the message. Returns nil; never throws and never blocks."
  ([rt where error] (report! rt where error nil))
  ([rt where ^Throwable error data]
   (contained error
     (when-not (gate/refusal? error)
       (let [message (sentence data where error)]
         (failures/log-error! error message)
         (tell-all! rt where error data message nil warn!))))))

(defn notify!
  "Like [[report!]], for an `error` that the caller logs."
  [rt where error data]
  (contained error
    (when-not (gate/refusal? error)
      (tell-all! rt where error data (sentence data where error) nil warn!))))

(defn warning!
  "Like [[report!]], for an `error` whose message says it all: logs that as a warning, without a stack trace."
  [rt where error data]
  (contained error
    (warn! (ex-message error))
    (tell-all! rt where error data (ex-message error) nil warn!)))

(defn often
  "A function `(fn [where error data])` like [[report!]], for failures that may happen with each entry: it logs one line
  every ten seconds, with the number of omitted ones, and `:last-error` has their `:count`. `data` has `:index` and
  `:id`. The apply thread calls it, so by default `(write f)` leaves logging to another thread."
  ([rt] (often rt (fn [] (System/nanoTime)) #(log-queue/later (%))))
  ([rt clock] (often rt clock (fn [f] (f))))
  ([rt clock write]
   (let [failed  (counter clock)
         unheard (counter clock)]
     (fn [where ^Throwable error data]
       (contained error
         (let [message (sentence data where error)
               counts  (counted! failed)]
           (when-let [line (line message counts)]
             (write #(failures/log-error! error line)))
           (tell-all! rt where error data message (select-keys counts [:count])
                      (fn [message]
                        (when-let [line (line message (counted! unheard))]
                          (write #(warn! line)))))))))))

(defmacro reported
  "Evaluates `body` and returns its value. If it throws, calls [[report!]] with `rt`, `where` and `data`, and returns
  nil."
  [[rt where data] & body]
  `(try
     ~@body
     (catch Throwable t#
       (report! ~rt ~where t# ~data))))
