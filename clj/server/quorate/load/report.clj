(ns quorate.load.report
  "The output for users: a progress line during the run, and the summary at its end."
  (:require [clojure.string :as str]
            [quorate.common.controls :as controls]
            [quorate.common.text :refer [fmt]]
            [quorate.ring.json :as json]
            [quorate.tools.terminal :as terminal]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private bar-length 24)
(def ^:private named-reasons "How many kinds of errors are shown with an example." 10)

;; ---------------------------------------------------------------------------------------------------------- progress

(defn screen
  "The standard error, for progress and messages. `:say` prints a line; `:drawn` is the length of the current progress
  line."
  []
  {:terminal? (terminal/terminal? 2), :drawn (atom 0), :say #(.println System/err (str %))})

(defn- clear! [drawn]
  (when (pos? (long @drawn))
    (.print System/err (str "\r" (str/join (repeat @drawn " ")) "\r"))
    (.flush System/err)
    (reset! drawn 0)))

(defn say!
  "Prints a message on a separate line."
  [{:keys [drawn say]} message]
  (locking drawn
    (clear! drawn)
    (say (controls/safe-line message))))

(defn draw!
  "Prints a progress line; on a terminal it replaces the last one."
  [{:keys [terminal? drawn say]} ^String line]
  (locking drawn
    (if terminal?
      (do (clear! drawn)
          (.print System/err line)
          (.flush System/err)
          (reset! drawn (count line)))
      (say line))))

(defn finish!
  "Removes the progress line."
  [{:keys [drawn]}]
  (locking drawn
    (clear! drawn)))

(defn- bar [share]
  (let [full (long (* (double share) (long bar-length)))]
    (str "[" (str/join (repeat full "#")) (str/join (repeat (- (long bar-length) full) ".")) "] " (fmt "%3.0f%%" (* 100.0 (double share))) "  ")))

(defn progress-line
  "The progress line for a `point` of `tally/look!` and the run so far: operations, completed share or nil, errors,
  invalid lines, and how late the next operation is."
  [{:keys [at operations seconds p99-ms]} {:keys [total share errors invalid-lines behind-ns]}]
  (str (when share (bar share))
       (fmt "%.0f s  %,d operations  %,.0f/s  p99 %.2f ms" at total (/ (double operations) (max 1e-9 (double seconds))) p99-ms)
       (when (pos? (long errors)) (fmt "  %,d errors" errors))
       (when (pos? (long invalid-lines)) (fmt "  %,d invalid lines" invalid-lines))
       (when (< 1000000000 (long behind-ns)) (fmt "  behind the rate by %.1f s" (/ (double behind-ns) 1e9)))))

;; ----------------------------------------------------------------------------------------------------------- summary

(defn- latency-row [label {:keys [mean-us p50-us p90-us p99-us p999-us max-us] n :count}]
  (when (pos? (long n))
    (str (fmt "%-7s %,12d" label n)
         (str/join (map #(fmt " %10.3f" (/ (double %) 1000.0)) [mean-us p50-us p90-us p99-us p999-us max-us])) "\n")))

(defn- kinds [counts]
  (str/join ", " (for [[kind n] (sort-by (comp - val) counts)] (fmt "%s %,d" kind n))))

(defn- error-lines [{:keys [errors reasons]}]
  (if (empty? errors)
    "Errors: none.\n"
    (str (fmt "Errors: %,d (%s).\n" (reduce + (vals errors)) (kinds errors))
         (str/join (for [kind (take named-reasons (keys errors))]
                     (str "  " kind ", for example " (controls/safe-line (get reasons kind)) "\n"))))))

(defn text
  "The summary as text for users."
  [{:keys [seconds operations ops-per-s writes reads absent retried answers invalid-lines given-up under-way why] :as summary}]
  (str (fmt "%,d operations in %.2f s: %,.1f a second.\n" operations seconds ops-per-s)
       (when (pos? (long operations))
         (str "latency, ms    count       mean        p50        p90        p99      p99.9        max\n"
              (latency-row "writes" writes)
              (latency-row "reads" reads)))
       (when (pos? (long absent)) (fmt "Reads of keys without a value: %,d.\n" absent))
       (when (next answers) (str "Answered by: " (kinds answers) ".\n"))
       (when (seq retried) (fmt "Tried again: %,d times (%s).\n" (reduce + (vals retried)) (kinds retried)))
       (error-lines summary)
       (when (pos? (long invalid-lines)) (fmt "Invalid lines: %,d.\n" invalid-lines))
       (when (pos? (long given-up))
         (fmt "The rate could not be kept: %,d operations were due but never sent; the latencies do not include them.\n"
              given-up))
       (when (pos? (long under-way)) (fmt "Not answered yet: %,d.\n" under-way))
       (when why (str why "\n"))))

(defn json-text
  "The summary as one line of JSON."
  [summary]
  (str (json/write (into (sorted-map) (remove (comp nil? val)) summary)) "\n"))
