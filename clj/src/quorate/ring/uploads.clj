(ns quorate.ring.uploads
  "Reads request bodies within the server's memory budget."
  (:require [quorate.impl.futures :refer [attempt done on-complete! then-compose]]
            [quorate.impl.lambdas :as lambdas]
            [quorate.ring.admission :as admission]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response])
  (:import (java.util.concurrent Executor Semaphore)
           (java.util.concurrent.atomic AtomicBoolean)))

(set! *warn-on-reflection* true)

(defn check-headers
  "Rejects a body that is compressed or too large, before the client sends it."
  [{:keys [body-bytes-max]} headers]
  (request/no-encoding headers)
  (request/check-length headers body-bytes-max))

(defn- room
  "One request's share of the budget for bodies, which grows with the bytes received, not with the announced
  length. `:taken?` takes n more bytes if there is room, `:give-back` returns all, and `:refused?` is true if there was
  no room."
  [^Semaphore budget]
  (let [mine    (atom 0) ; nil once given back: a read may still be running when the request times out
        refused (AtomicBoolean.)]
    {:taken?    (fn [n]
                  (locking mine
                    (if (and @mine (.tryAcquire budget (int n)))
                      (do (swap! mine + n) true)
                      (do (.set refused true) false))))
     :refused?  #(.get refused)
     :give-back #(locking mine (.release budget (int (first (reset-vals! mine nil)))))}))

(defn- with-read-body
  "The body counts against the budget until the request is done."
  [{:keys [body-budget body-bytes-max body-ms] :as context} request use]
  (let [{:keys [taken? refused? give-back]} (room body-budget)
        answer (fn [octets]
                 (if (refused?)
                   (done (response/unavailable "This server is receiving too many large values at once; try again."))
                   (admission/readmit context request #(use octets))))]
    (-> (attempt #(request/body request body-bytes-max body-ms taken?))
        (then-compose answer)
        (on-complete! (fn [_ _] (give-back))))))

(defn with-body
  "Gives the body to `use`, which returns a future of an answer. Small ones need no budget, since the number of
  connections is limited."
  [{:keys [executor] :as context} {:keys [small-body keyspace] :as request} use]
  ;; Encoding a typed value may block, which the thread that has read the body must not.
  (let [use (if keyspace
              #(.thenComposeAsync (done %) (lambdas/function use) ^Executor executor)
              use)]
    (if small-body
      (use small-body)
      (with-read-body context request use))))

