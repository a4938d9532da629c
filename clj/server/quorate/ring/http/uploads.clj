(ns quorate.ring.http.uploads
  "Reads request bodies within the server's memory budget. When that is used up, the largest unfinished upload makes
  way for much smaller ones."
  (:require [quorate.impl.futures :refer [attempt done on-complete! relay! then-compose]]
            [quorate.ring.access.admission :as admission]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response])
  (:import (java.util Set)
           (java.util.concurrent CompletableFuture ConcurrentHashMap Executor Semaphore)))

(set! *warn-on-reflection* true)

(defn check-headers
  "Rejects a body that is compressed or too large, before the client sends it."
  [{:keys [body-bytes-max]} headers]
  (request/no-encoding headers)
  (request/check-length headers body-bytes-max))

(defn budget
  "Room for `bytes` of request bodies, and the uploads that are still `:reading`."
  [bytes]
  {:room (Semaphore. (int bytes)), :reading (ConcurrentHashMap/newKeySet)})

;; An upload has the bytes that it has `:held`, nil once they are given back: a read may still be running when the
;; request times out. Its `:state` goes from `:reading` to `:read` or `:refused`, and then its future `:body` completes.

(defn- give-back! [{:keys [^Semaphore room]} {:keys [held]}]
  (locking held
    (.release room (int (or (first (reset-vals! held nil)) 0)))))

(defn- evict!
  "Refuses the largest unfinished upload if it holds more than twice `length`, and returns true then. Uploads of similar
  size spare each other, or none would finish."
  [{:keys [^Set reading] :as budget} length]
  (let [[size largest] (reduce #(max-key first %1 %2) [0] (for [one reading] [(or @(:held one) 0) one]))]
    (when (and largest (< (* 2 (long length)) (long size)))
      (.remove reading largest)
      (when (compare-and-set! (:state largest) :reading :refused)
        (give-back! budget largest)
        ;; Not on this thread, which holds the lock of its own request's body.
        (.execute ^Executor (:executor largest) #(.complete ^CompletableFuture (:body largest) nil)))
      true)))

(defn- take!
  "Takes `n` more bytes for `upload` if there is room. Its share grows with the bytes received, not with its announced
  `:length`."
  [{:keys [^Semaphore room] :as budget} {:keys [held length state] :as upload} n]
  (cond (locking held (and @held (.tryAcquire room (int n)) (swap! held + n))) true
        (and @held length (evict! budget length))                              (recur budget upload n)
        :else                                                                  (do (reset! state :refused) false)))

(defn- with-read-body
  "The body counts against the budget until the request is done."
  [{:keys [body-budget body-bytes-max body-ms executor] :as context} request use]
  (let [^Set reading (:reading body-budget)
        body         (CompletableFuture.)
        state        (atom :reading)
        upload       {:held (atom 0), :state state, :body body, :executor executor
                      :length (request/declared-length (:headers request))}
        answer       (fn [octets]
                       (if (compare-and-set! state :reading :read)
                         (admission/readmit context request #(use octets))
                         (done (response/unavailable
                                "This server is receiving too many large values at once; try again."))))]
    (.add reading upload)
    (relay! (attempt #(request/body request body-bytes-max body-ms (partial take! body-budget upload))) body)
    (-> (on-complete! body (fn [_ _] (.remove reading upload)))
        (then-compose answer)
        (on-complete! (fn [_ _] (give-back! body-budget upload))))))

(defn with-body
  "Gives the body to `use`, which returns a future of an answer. Small ones need no budget, since the number of
  connections is limited."
  [{:keys [executor] :as context} {:keys [small-body keyspace] :as request} use]
  ;; Encoding a typed value may block, which the thread that has read the body must not.
  (let [use (if keyspace
              (fn [body] (.thenComposeAsync (done body) #(use %) ^Executor executor))
              use)]
    (if small-body
      (use small-body)
      (with-read-body context request use))))

