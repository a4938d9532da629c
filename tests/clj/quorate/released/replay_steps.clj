(ns quorate.released.replay-steps
  "Steps that the scripts behind `quorate.released.replay-store` share. Each throws unless it has its intended effect."
  (:require [quorate.clusters :as clusters]
            [quorate.queues :as q])
  (:import (java.io Closeable)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(def day-ms 86400000)

(defn in-ms [ms] (.plusMillis (Instant/now) ms))

(defn await! [what f]
  (clusters/poll what 180 f))

(defn refused! [error f]
  (let [found (try (f) nil (catch clojure.lang.ExceptionInfo e (:error (ex-data e))))]
    (when-not (= error found)
      (throw (ex-info (str "Expected " error ", not " (pr-str found) ".") {})))))

(defn take-job! ^Closeable [queue]
  (or (q/take!! queue {:timeout-ms 120000}) (throw (ex-info "No job arrived." {}))))
