(ns quorate.ring.metrics-test
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.ring.monitoring.metrics :as metrics]))

(defn- answered
  "A registry after these answers, each `[method status data?]`, of which each has taken a second."
  [& answers]
  (let [registry (metrics/registry)]
    (doseq [[method status data?] answers]
      (metrics/ended! registry method status (- (metrics/began! registry) 1000000000) data?))
    registry))

(deftest only-requests-for-keys-are-work
  (let [work (metrics/work (answered [:get 200 true] [:head 404 true] [:get 200 false] [:put 201 true] [:post 200 true]
                                     [:delete 204 true] [:post 201 false]))]
    (is (= [2 3] [(:reads work) (:writes work)]))
    (is (<= 2e9 (:read-nanos work)))
    (is (<= 3e9 (:write-nanos work))))
  (is (= {:reads 0, :writes 0, :read-nanos 0, :write-nanos 0} (metrics/work (answered)))))

(deftest each-method-and-status-is-one-series
  (let [lines (str/split-lines (metrics/exposition (answered [:get 200 true] [:get 200 false] [:get 503 true]
                                                             [:head 200 true] [:put 201 true]
                                                             [:post 200 false] [:delete 204 true] [:brew 405 true]
                                                             [:patch 405 false])))]
    (is (= ["{method=\"DELETE\",status=\"204\"} 1" "{method=\"GET\",status=\"200\"} 2"
            "{method=\"GET\",status=\"503\"} 1" "{method=\"HEAD\",status=\"200\"} 1"
            "{method=\"POST\",status=\"200\"} 1" "{method=\"PUT\",status=\"201\"} 1"
            "{method=\"other\",status=\"405\"} 2"]
           (keep #(second (re-matches #"quorate_http_requests_total(.*)" %)) lines)))
    (is (some #{"quorate_http_request_seconds_count{method=\"GET\"} 3"} lines))
    (is (some #{"quorate_http_requests_in_flight 0"} lines))))

(deftest the-histogram-is-cumulative-and-leaves-out-long-polls
  (is (= [0 0 1 14 15] (map #'metrics/bucket [0 100000 100001 10000000000 10000000001])))
  (let [text (metrics/exposition (answered [:get 200 true] [:get 404 true] [:get 200 false]))]
    (doseq [sample ["bucket{method=\"GET\",le=\"0.5\"} 0" "bucket{method=\"GET\",le=\"+Inf\"} 2"
                    "count{method=\"GET\"} 2"]]
      (is (str/includes? text (str "quorate_http_key_request_seconds_" sample "\n"))))))
