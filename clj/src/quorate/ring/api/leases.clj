(ns quorate.ring.api.leases
  "Hands jobs to HTTP workers. They have no session, so they hold a job under a visibility timeout."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [done otherwise then then-compose]]
            [quorate.queues :as queues]
            [quorate.ring.admission :as admission]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.api.links :as links]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.payloads :as payloads]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.times :as times]
            [quorate.ring.values :as values]
            [quorate.spi :as spi])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private lease-seconds "The default visibility timeout." 60)
(def ^:private lease-seconds-max 86400)

(defn- give-back!
  "Requeues a job that the client never saw."
  [^Closeable job]
  (when job
    (otherwise (then-compose (done job) queues/release!)
               (fn [thrown]
                 (log/debug thrown "Failed to release an undelivered job; requeuing it in the background.")
                 (.close job)))))

(defn- hand-over
  "Leases `job`. Even if it cannot be decoded, the client gets its path and can dead-letter it."
  [request render seconds job]
  (then (spi/lease! job (* 1000 (long seconds)))
        (fn [ticket]
          (-> (try (render @job)
                   (catch ExceptionInfo e (response/failure e)))
              (links/locate request (str "jobs/" ticket (when (:keyspace request) "?keys=edn")))
              (response/header "Job-Ticket" ticket)
              (response/header "Attempt" (:attempt job))))))

(defn- abandon [job]
  (give-back! job)
  (request/refuse 400 "No job was taken because the client closed the connection; keep it open while waiting."))

(defn- if-still-admitted
  "`(proceed)`, unless the client lost its access while it waited."
  [context request job proceed]
  (then-compose (otherwise (admission/readmit context request (constantly nil)) response/failure)
                (fn [refusal]
                  (cond refusal (do (give-back! job) (done refusal))
                        job     (proceed)
                        :else   (done handles/no-content)))))

(defn take-as!
  "Takes a job. `(render queue value)` returns the response for it."
  [render {queue :handle, :keys [polls] :as context} {{:strs [wait for]} :params, :keys [when-gone gone?] :as request}]
  (let [wait    (long (request/whole "wait" wait 0 values/wait-seconds-max 0))
        seconds (request/whole "for" for 1 lease-seconds-max lease-seconds)
        _       (long-polls/begin! request wait)
        taking  (long-polls/track polls (queues/take! queue {:timeout-ms (max 1 (* 1000 wait))}))]
    ;; A job handed to a disconnected worker would wait out its visibility timeout and lose an attempt.
    (when (and when-gone (pos? wait))
      (when-gone #(.complete taking ::gone)))
    (then-compose (handles/unless-cut-off context nil? taking)
                  (fn [job]
                    (cond (= ::gone job)                      (abandon nil)
                          (and job gone? (pos? wait) (gone?)) (abandon job)
                          :else (if-still-admitted context request job
                                                   #(hand-over request (partial render queue) seconds job)))))))

(defn take!
  "Takes a job, and responds with its value."
  [context request]
  (take-as! payloads/answer context request))

(defn- settle! [{queue :handle} {:keys [path-params]} f]
  (then (then-compose (spi/leased-job! queue (:job path-params)) f) (constantly handles/no-content)))

(defn acknowledge!
  "Finishes a leased job."
  [context request]
  (settle! context request queues/done!))

(defn retry!
  "Requeues a leased job after a failed attempt."
  [context {:keys [params] :as request}]
  (settle! context request #(queues/retry! % (times/due params))))

(defn release!
  "Requeues a leased job without counting the attempt."
  [context request]
  (settle! context request queues/release!))

(defn reject!
  "Makes a leased job a dead letter, with the body as the reason."
  [context {:keys [octets] :as request}]
  (settle! context request #(queues/dead! % (values/text-of octets))))
