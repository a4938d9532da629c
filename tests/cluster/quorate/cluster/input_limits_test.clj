(ns quorate.cluster.input-limits-test
  "Every limit of docs/limits.md that guards input is checked before that input is expanded."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.oversized :as oversized]
            [quorate.cluster.process :as process]))

(set! *warn-on-reflection* true)

(def ^:private heap "-Xmx256m")
(def ^:private cpu-ms-max "For one probe, with the time to make its input and to load code." 5000)

(def ^:private not-on-one-input
  "Rows that limit what many requests add up to, or what the store holds."
  ["Raft connections" "Groups per node" "Prepared" "Pending writes" "Callbacks" "Watches" "Access tokens" "Declared"
   "Unfinished" "Data overwritten" "Undelivered" "Backlog of" "Changes before" "History" "Open atoms" "Entries deleted"
   "Pending `d/send`" "Waiting" "Writing clients" "Open scans" "Reads in flight" "Writes in flight" "Requests of all"
   "Memory for" "Buffered" "Uploads" "Responses" "Queues, and logs" "Nesting of collections in a state"])

(deftest every-limit-has-a-probe
  (let [rows   (remove #(str/starts-with? % "What |") (map second (re-seq #"(?m)^\| (.*)$" (slurp "docs/limits.md"))))
        starts (concat (keys oversized/probes) (keys oversized/clamped) not-on-one-input)]
    (is (= [] (remove (fn [row] (some #(str/starts-with? row %) starts)) rows)))
    (is (= [] (remove (fn [start] (some #(str/starts-with? % start) rows)) starts)))))

(deftest oversized-input-is-refused-in-a-small-heap-and-a-short-time
  (let [program (process/interactive [heap] 'quorate.cluster.oversized [])]
    (try
      (let [results (edn/read-string (str "[" (slurp (.getInputStream ^Process (:process program))) "]"))
            passed? (fn [[row _ outcome cpu-ms]]
                      (and (or (= :refused outcome) (and (= :accepted outcome) (oversized/clamped row)))
                           (< (long cpu-ms) (long cpu-ms-max))))]
        (is (= :done (peek results)) (process/err-text program))
        (is (= [] (remove passed? (filter vector? results)))))
      (finally
        (process/kill-9 program)))))
