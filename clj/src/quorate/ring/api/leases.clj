(ns quorate.ring.api.leases
  "Hands jobs to HTTP workers. They have no session, so they hold a job under a visibility timeout."
  (:require [clojure.tools.logging :as log]
            [quorate.queues :as queues]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.api.links :as links]
            [quorate.ring.futures :refer [done otherwise then then-compose]]
            [quorate.ring.long-polls :as long-polls]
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

(defn- release!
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
  (release! job)
  (request/refuse 400 "No job was taken because the client closed the connection; keep it open while waiting."))

(defn- if-still-admitted
  "`(proceed)`, unless the client lost its access while it waited."
  [readmit job proceed]
  (then-compose (otherwise (readmit (constantly nil)) response/failure)
                (fn [refusal]
                  (cond refusal (do (release! job) (done refusal))
                        job     (proceed)
                        :else   (done handles/no-content)))))

(defn- take! [{:keys [polls readmit] :as context} {:keys [when-gone gone?] :as request} render queue {:strs [wait for]}]
  (let [wait    (long (request/whole "wait" wait 0 values/wait-seconds-max 0))
        seconds (request/whole "for" for 1 lease-seconds-max lease-seconds)
        taking  (long-polls/track polls (queues/take! queue {:timeout-ms (max 1 (* 1000 wait))}))]
    ;; A job handed to a disconnected worker would wait out its visibility timeout and lose an attempt.
    (when (and when-gone (pos? wait))
      (when-gone #(.complete taking ::gone)))
    (then-compose (handles/unless-cut-off context nil? taking)
                  (fn [job]
                    (cond (= ::gone job)                      (abandon nil)
                          (and job gone? (pos? wait) (gone?)) (abandon job)
                          :else (if-still-admitted readmit job
                                                   #(hand-over request (partial render queue) seconds job)))))))

(defn routes
  "The routes, by method, for the path `segments` below a queue; nil if they are not a worker's.
  `(render queue value)` returns the response for a taken job."
  [context open request render [what ticket how :as segments]]
  (let [settle (fn [queue f] (then (then-compose (spi/leased-job! queue ticket) f) (constantly handles/no-content)))
        post   (fn [known f]
                 {:post (handles/upload open request known
                                        (fn [queue parameters octets] (settle queue #(f % parameters octets))))})]
    (case [(count segments) what how]
      [1 "take" nil]       {:post (handles/action open request ["wait" "for"] (partial take! context request render))}
      [2 "jobs" nil]       {:delete (handles/action open request [] (fn [queue _] (settle queue queues/done!)))}
      [3 "jobs" "retry"]   (post ["delay"] (fn [job parameters _] (queues/retry! job (times/due parameters))))
      [3 "jobs" "release"] (post [] (fn [job _ _] (queues/release! job)))
      [3 "jobs" "dead"]    (post [] (fn [job _ octets] (queues/dead! job (values/text-of octets))))
      nil)))
