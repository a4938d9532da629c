(ns quorate.impl.queues.consuming.takers
  "Decides which writes belong to a job that a thread has taken itself: those that it begins until it takes
  another, and none if it already held one. With several jobs, nothing tells whose a write is, and a failure would hit
  the wrong one."
  (:require [quorate.impl.queues.active :as active]
            [quorate.impl.threads.scopes :as scopes]))

(set! *warn-on-reflection* true)

(defn hold!
  "Records that this thread has taken a job of the store `rt`. Returns the `:scope` of its writes, and a delay
  `:let-go`, which any thread forces once the job is finished or lost."
  [rt]
  (let [id     [::jobs (Thread/currentThread)]
        scope  (scopes/open! rt nil)
        alone  {:held 1, :close! #(.close scope)}
        {:keys [held close!]} (active/update! rt id #(if % (update % :held inc) alone))]
    (when (< 1 (long held))
      (close!)
      (.close scope))
    {:scope  scope
     :let-go (delay (.close scope)
                    (active/update! rt id #(when (< 1 (long (:held % 0))) (update % :held dec)))
                    nil)}))
