(ns quorate.ring.metrics
  "Counts requests, for Prometheus (text format 0.0.4)."
  (:require [clojure.string :as str])
  (:import (java.util.concurrent ConcurrentHashMap)
           (java.util.concurrent.atomic LongAdder)
           (java.util.function Function)))

(set! *warn-on-reflection* true)

(def content-type "The content type of the text format." "text/plain; version=0.0.4; charset=utf-8")

(defn registry
  "New counters."
  []
  {:answers (ConcurrentHashMap.), :in-flight (LongAdder.)})

(def ^:private labels
  "Those of the methods; unknown methods share one, so that clients cannot create new series."
  ["GET" "HEAD" "PUT" "POST" "DELETE" "other"])

(defn- kind
  "A number for the answers that are counted together; it is found faster than a vector."
  ^long [method ^long status data?]
  (let [label (long (case method :get 0, :head 1, :put 2, :post 3, :delete 4, 5))]
    (+ (* 16 status) (* 2 label) (if data? 1 0))))

(def ^:private new-adders
  "For the number of answers, and their nanoseconds."
  (reify Function (apply [_ _] [(LongAdder.) (LongAdder.)])))

(defn began!
  "Counts a new request; returns the current time for `ended!`."
  ^long [registry]
  (.increment ^LongAdder (:in-flight registry))
  (System/nanoTime))

(defn ended!
  "Counts the response to a request that began at `began`; with `data?` it has read or written keys."
  ([registry method status began] (ended! registry method status began false))
  ([{:keys [^ConcurrentHashMap answers ^LongAdder in-flight]} method status began data?]
   (let [[^LongAdder n ^LongAdder nanos] (.computeIfAbsent answers (kind method status data?) new-adders)]
     (.decrement in-flight)
     (.increment n)
     (.add nanos (- (System/nanoTime) (long began))))))

(defn- counted
  "A map for each [[kind]] of answers so far: `:label :status :data? :n :nanos`."
  [{:keys [answers]}]
  (vec (for [[kind [^LongAdder n ^LongAdder nanos]] answers
             :let [kind (long kind)]]
         {:label (labels (quot (rem kind 16) 2)), :status (quot kind 16), :data? (odd? kind), :n (.sum n), :nanos (.sum nanos)})))

(defn- total [k all]
  (transduce (map k) + 0 all))

(defn work
  "The `:reads` and `:writes` of keys so far, and their `:read-nanos` and `:write-nanos`."
  [registry]
  (let [{reads true, writes false} (group-by #(contains? #{"GET" "HEAD"} (:label %)) (filter :data? (counted registry)))]
    {:reads (total :n reads), :read-nanos (total :nanos reads), :writes (total :n writes), :write-nanos (total :nanos writes)}))

(defn- family
  "One metric: its help, its type, its samples as `[suffix labels value]`."
  [metric help type samples]
  (str "# HELP " metric " " help "\n# TYPE " metric " " type "\n"
       (str/join (for [[suffix labels value] samples]
                   (str metric suffix labels " " value "\n")))))

(defn exposition
  "The counters as text."
  [{:keys [^LongAdder in-flight] :as registry}]
  (let [all (counted registry)
        by  #(sort-by key (group-by % all))]
    (str (family "quorate_http_requests_total" "Requests answered, by method and status." "counter"
                 (for [[[label status] these] (by (juxt :label :status))]
                   ["" (str "{method=\"" label "\",status=\"" status "\"}") (total :n these)]))
         (family "quorate_http_request_seconds" "Time from a request's headers to its answer." "summary"
                 (for [[label these]  (by :label)
                       [suffix value] [["_sum" (/ (double (total :nanos these)) 1e9)] ["_count" (total :n these)]]]
                   [suffix (str "{method=\"" label "\"}") value]))
         (family "quorate_http_requests_in_flight" "Requests not answered yet." "gauge"
                 [["" "" (.sum in-flight)]]))))
