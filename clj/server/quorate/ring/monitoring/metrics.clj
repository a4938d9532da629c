(ns quorate.ring.monitoring.metrics
  "Counts requests, for Prometheus (text format 0.0.4)."
  (:require [clojure.string :as str])
  (:import (java.util Arrays)
           (java.util.concurrent ConcurrentHashMap)
           (java.util.concurrent.atomic LongAdder)))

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

(def ^:private bounds
  "The upper bounds of the latency buckets in seconds, as in the engine's histograms."
  ["0.0001" "0.00025" "0.0005" "0.001" "0.0025" "0.005" "0.01" "0.025" "0.05" "0.1" "0.25" "0.5" "1" "2.5" "10" "+Inf"])

(def ^:private bounds-ns (long-array (map #(Math/round (* 1e9 (Double/parseDouble %))) (pop bounds))))

(defn- bucket ^long [^long nanos]
  (let [found (long (Arrays/binarySearch ^longs bounds-ns nanos))]
    (if (neg? found) (bit-not found) found)))

(defn- new-adders
  "For the number of answers in each bucket, and their nanoseconds."
  [_]
  [(mapv (fn [_] (LongAdder.)) bounds) (LongAdder.)])

(defn began!
  "Counts a new request; returns the current time for `ended!`."
  ^long [registry]
  (.increment ^LongAdder (:in-flight registry))
  (System/nanoTime))

(defn ended!
  "Counts the response to a request that began at `began`; with `data?` it has read or written keys."
  ([registry method status began] (ended! registry method status began false))
  ([{:keys [^ConcurrentHashMap answers ^LongAdder in-flight]} method status began data?]
   (let [[buckets ^LongAdder nanos] (.computeIfAbsent answers (kind method status data?) new-adders)
         took                       (- (System/nanoTime) (long began))]
     (.decrement in-flight)
     (.increment ^LongAdder (nth buckets (bucket took)))
     (.add nanos took))))

(defn- counted
  "A map for each [[kind]] of answers so far: `:label :status :data? :buckets :n :nanos`."
  [{:keys [answers]}]
  (vec (for [[kind [buckets ^LongAdder nanos]] answers
             :let [kind    (long kind)
                   buckets (mapv #(.sum ^LongAdder %) buckets)]]
         {:label (labels (quot (rem kind 16) 2)), :status (quot kind 16), :data? (odd? kind)
          :buckets buckets, :n (reduce + buckets), :nanos (.sum nanos)})))

(defn- total [k all]
  (transduce (map k) + 0 all))

(defn work
  "The `:reads` and `:writes` of keys so far, and their `:read-nanos` and `:write-nanos`."
  [registry]
  (let [{reads true, writes false} (group-by #(contains? #{"GET" "HEAD"} (:label %))
                                             (filter :data? (counted registry)))]
    {:reads (total :n reads), :read-nanos (total :nanos reads), :writes (total :n writes)
     :write-nanos (total :nanos writes)}))

(defn family
  "One metric: its help, its type, its samples as `[suffix labels value]`."
  [metric help type samples]
  (str "# HELP " metric " " help "\n# TYPE " metric " " type "\n"
       (str/join (for [[suffix labels value] samples]
                   (str metric suffix labels " " value "\n")))))

(defn- histogram [[label these]]
  (let [method (str "{method=\"" label "\"")]
    (conj (mapv (fn [bound n] ["_bucket" (str method ",le=\"" bound "\"}") n])
                bounds (reductions + (apply map + (map :buckets these))))
          ["_sum" (str method "}") (/ (double (total :nanos these)) 1e9)]
          ["_count" (str method "}") (total :n these)])))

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
         ;; Long polls would drown the quantiles.
         (family "quorate_http_key_request_seconds" "Latency of requests that read or write keys." "histogram"
                 (mapcat histogram (sort-by key (group-by :label (filter :data? all)))))
         (family "quorate_http_requests_in_flight" "Requests not answered yet." "gauge"
                 [["" "" (.sum in-flight)]]))))
