(ns quorate.impl.queues.workers
  "Threads that take jobs and call a function of the user with each."
  (:require [quorate.impl.queues.dispatcher :as dispatcher]
            [quorate.impl.queues.job :as job]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.io Closeable)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const patience-ms "How long closing lets the functions run on, before it interrupts them." 10000)
(def ^:private ^:const pause-ms "The pause after taking a job has failed." 500)

(defn- reason [^Throwable failure]
  (str (.getName (class failure)) (when-let [message (ex-message failure)] (str ": " message))))

(defn- work-on!
  "Calls `f` with `job`, and ends the job unless `f` has done so."
  [rt f job]
  (try
    (f job)
    (when (job/mine? job)
      @(job/done! job))
    (catch InterruptedException e
      ;; The workers are being closed, or `f` has interrupted itself: the job goes back.
      (throw e))
    (catch Throwable t
      (report/report! rt :work t {:key (:id job)})
      (when (job/mine? job)
        (report/reported [rt :work {:key (:id job)}]
          @(job/retry! job nil (reason t)))))
    (finally
      (job/close! job))))

(defn- next-job!
  "Waits for a job; nil when `closed`. `asking` holds what it waits for."
  [queue within-ms ^AtomicBoolean closed asking]
  (let [taking (dispatcher/take! (:desk queue) {:within-ms within-ms})]
    (reset! asking taking)
    (when (.get closed)
      (.complete taking nil))
    @taking))

(defn- work!
  "What one thread does until `closed`."
  [{:keys [rt] :as queue} f within-ms ^AtomicBoolean closed asking]
  ;; An interrupt that `f` has left is not meant for the next job. Closing sets `closed` before it interrupts.
  (Thread/interrupted)
  (when-not (.get closed)
    (when (try
            (when-let [job (next-job! queue within-ms closed asking)]
              (work-on! rt f job))
            true
            (catch InterruptedException _
              (not (.get closed)))
            (catch clojure.lang.ExceptionInfo e
              (when-not (= :raft/shutdown (:error (ex-data e)))
                (report/report! rt :work e)
                (Thread/sleep (long pause-ms))
                true)))
      (recur queue f within-ms closed asking))))

;; `threads` are pairs of a thread and an atom with the Answer that it waits for.
(deftype-once Workers [threads ^AtomicBoolean closed]
  Closeable
  (close [_]
    (.set closed true)
    (doseq [[_ asking] threads]
      (some-> ^Answer @asking (.complete nil)))
    (let [others (remove #(identical? % (Thread/currentThread)) (map first threads))
          end    (+ (System/nanoTime) (* 1000000 (long patience-ms)))]
      (doseq [^Thread thread others]
        (interrupts/join! thread (max 1 (quot (- end (System/nanoTime)) 1000000)))
        (when (.isAlive thread)
          (.interrupt thread)))
      (run! interrupts/join! others))))

(defn work-off!
  "See [[quorate.queues/work!]]."
  ^Closeable [{queue :inside, queue-name :name} f {:keys [threads within-ms] :or {threads 1}}]
  (let [closed (AtomicBoolean.)
        all    (mapv (fn [n]
                       (let [asking (atom nil)]
                         [(runner/daemon (str "quorate-work-" queue-name "-" n)
                                         (fn [] (work! queue f within-ms closed asking)))
                          asking]))
                     (range threads))]
    (doseq [[^Thread thread _] all]
      (.start thread))
    (Workers. all closed)))
