(ns quorate.load
  "`quorate-load`: writes lines `key value` into ring servers, or generates load; reports rate, latencies and errors.
  See `--help`."
  (:require [clojure.string :as str]
            [quorate.common.files :as files]
            [quorate.common.text :as text]
            [quorate.load.generated :as generated]
            [quorate.load.lines :as lines]
            [quorate.load.nodes :as nodes]
            [quorate.load.operation :as operation]
            [quorate.load.options :as options]
            [quorate.load.pace :as pace]
            [quorate.load.plot :as plot]
            [quorate.load.report :as report]
            [quorate.load.tally :as tally]
            [quorate.load.workers :as workers]
            [quorate.tools.output-files :as output-files])
  (:import (java.io FileDescriptor FileInputStream IOException Writer)
           (java.util.concurrent.atomic AtomicBoolean AtomicInteger)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private look-ms "Interval of the points, and on a terminal of the progress line, in milliseconds." 500)
(def ^:private looks-a-line "Without a terminal, points per progress line." 4)
(def ^:private lines-told-max "Invalid lines that are reported individually." 10)
(def ^:private stop-ms "How long to wait for operations in flight after Ctrl-C, in milliseconds." 1000)

(defn- standard-input
  "The standard input and its remaining bytes, which are 0 if it is not a file."
  []
  (let [stream  (FileInputStream. FileDescriptor/in)
        channel (.getChannel stream)]
    [stream (try (max 0 (- (.size channel) (.position channel)))
                 (catch IOException _ 0))]))

(defn- on-invalid
  "A function of the number of an invalid line and the reason, nil if that was reported before. With `--strict` it stops
  reading; the lines before are still written."
  [{:keys [strict]} screen tally ^AtomicBoolean closed]
  (let [told (AtomicInteger.)]
    (fn [number reason]
      (tally/invalid! tally)
      (when reason
        (let [nth (.incrementAndGet told)]
          (cond (<= nth (long lines-told-max))       (report/say! screen (str "Line " number " "
                                                                              (str/replace reason #"\.$" "") "."))
                (= nth (inc (long lines-told-max)))  (report/say! screen "Further invalid lines are only counted."))))
      (when strict
        (.set closed true)))))

(defn- source [{:keys [generate? input screen] :as options} pace invalid closed]
  (if generate?
    (generated/source options)
    (let [[stream total] (or input (standard-input))]
      (lines/source stream total closed options
                    {:invalid invalid, :notice #(report/say! screen %), :waited #(pace/idle pace %1 %2)}))))

(defn- share-done
  "The completed share of the run, by count or by time, whichever is larger."
  [{:keys [duration]} source point]
  (let [by-count (operation/share-done source)
        by-time  (when duration (min 1.0 (/ (double (:at point)) (double duration))))]
    (when (or by-count by-time)
      (max (double (or by-count 0.0)) (double (or by-time 0.0))))))

(defn begin
  "Starts a run with the options of `options/parse` and returns at once. `:input`, `[stream bytes]`, replaces the
  standard input; `:screen`, of `report/screen`, shows messages."
  [{:keys [rate duration screen] :as options}]
  (let [tally   (tally/start)
        closed  (AtomicBoolean.)
        pace    (pace/start rate duration)
        invalid (on-invalid options screen tally closed)
        source  (source options pace invalid closed)
        watched (nodes/start (:nodes options))]
    {:options options, :tally tally, :pace pace, :source source, :screen screen, :stop-watching (:stop watched)
     :run     (workers/start (-> (select-keys options [:concurrency :timeout-ms :retry-ms])
                                 (assoc :source source, :pace pace, :tally tally, :nodes (:nodes watched), :stop (AtomicBoolean.), :invalid invalid)))}))

(defn- draw! [{:keys [options tally source pace screen]} point]
  (report/draw! screen
                (report/progress-line point {:total         (tally/operations tally)
                                             :share         (share-done options source point)
                                             :errors        (tally/error-count tally)
                                             :invalid-lines (tally/invalid-count tally)
                                             :behind-ns     (pace/behind-ns pace)})))

(defn await-end
  "Waits for the end of the run and shows progress. After a stop, operations in flight may still finish within their
  timeout."
  [{:keys [options run tally screen] :as running}]
  (let [looks-a-line (if (:terminal? screen) 1 (long looks-a-line))]
    (loop [looks 1, waiting nil, after-stop-ms 0]
      (when-not (or (workers/await-end run look-ms)
                    (< (+ 1000 (long (:timeout-ms options))) after-stop-ms))
        (let [point (cond->> (tally/look! tally) waiting (tally/merged waiting))
              line? (zero? (rem looks looks-a-line))]
          (when line?
            (draw! running point))
          (recur (inc looks)
                 (when-not line? point)
                 (if (workers/stopped? run) (+ after-stop-ms (long look-ms)) 0)))))))

(defn summary
  "Stops the run. Returns `tally/summary` with `:given-up`, `:under-way`, and `:why` the run was stopped, or nil."
  [{:keys [tally pace run stop-watching]}]
  (workers/stop! run nil)
  (stop-watching)
  (assoc (tally/summary tally)
         :given-up  (pace/given-up pace)
         :under-way (workers/under-way run)
         :why       (workers/why run)))

(defn run-load
  "Carries out a whole run with the options. Returns its [[summary]]."
  [options]
  (let [running (begin options)]
    (await-end running)
    (summary running)))

(defn exit-status
  "0 if there were no errors, else 1."
  [{:keys [errors invalid-lines given-up why]}]
  (if (and (empty? errors) (zero? (long invalid-lines)) (zero? (long given-up)) (nil? why)) 0 1))

;; -------------------------------------------------------------------------------------------------------------- main

(defn- subtitle [{:keys [nodes concurrency rate]} {:keys [ops-per-s writes reads]}]
  (str (count nodes) " nodes, concurrency " concurrency (when rate (str ", rate " rate)) "; " ops-per-s " operations a second, "
       (:count writes) " writes and " (:count reads) " reads"))

(defn- write-plot!
  "Writes the plot. Returns true, or reports the error and returns false."
  [{file :plot, screen :screen, :as options} tally summary]
  (try
    (output-files/replace! file nil #(.write ^Writer % (plot/svg "quorate-load" (subtitle options summary)
                                                                 (tally/series tally))))
    true
    (catch IOException thrown
      (report/say! screen (str "The plot could not be written: " (ex-message thrown) "."))
      false)))

(defn- tell!
  "Prints the summary and writes the plot. Returns the exit status."
  [{:keys [options screen tally] :as running}]
  (let [summary (summary running)]
    (report/finish! screen)
    (print (if (:json options) (report/json-text summary) (report/text summary)))
    (flush)
    (if (and (or (nil? (:plot options)) (write-plot! options tally summary))
             (zero? (long (exit-status summary))))
      0
      1)))

(defn- on-interrupt
  "If the process is interrupted, gives operations in flight a moment to finish, then prints the summary so far."
  [{:keys [run]} told]
  (.addShutdownHook (Runtime/getRuntime)
                    (Thread. ^Runnable (fn []
                                         (when-not (realized? told)
                                           (workers/stop! run "Interrupted.")
                                           (workers/await-end run stop-ms)
                                           (force told)))
                             "quorate-load-interrupted")))

(defn- load! [options]
  (let [screen  (report/screen)
        running (begin (assoc options :screen screen))
        told    (delay (tell! running))]
    (on-interrupt running told)
    (await-end running)
    (force told)))

(defn- usage-error [sentence]
  (binding [*out* *err*]
    (println sentence)
    (println "See quorate-load --help.")
    (flush))
  2)

(defn- plot-problem
  "The error message if the file for the plot cannot be written; nil if it can."
  [{file :plot}]
  (when file
    (if-let [why (files/unusable file)]
      (str "--plot " why ".")
      (try (if (output-files/replaceable? file)
             (output-files/check-writable file)
             (str "--plot " file " must be a regular file in an existing directory."))
           (catch IOException thrown
             (str "--plot " file " cannot be written: " (ex-message thrown) "."))))))

(defn- no-node
  "An error message if no node can be reached within `--timeout-ms`."
  [{:keys [nodes timeout-ms]}]
  (if-let [problem (nodes/unreachable nodes timeout-ms)]
    (str "No node can be reached: " problem ".")
    (when-let [node (nodes/wrong-prefix nodes timeout-ms)]
      (str "There is no Quorate API at " node "; check the URL's path."))))

(defn -main
  "Exits with 0 on success, 1 after errors, 2 for wrong usage; Ctrl-C prints the summary so far and exits with 130."
  [& arguments]
  (text/write-utf-8!)
  (let [{:keys [help error] :as options} (options/parse arguments)
        status (cond help  (do (println help) 0)
                     error (usage-error error)
                     :else (if-let [problem (plot-problem options)]
                             (usage-error problem)
                             (if-let [problem (no-node options)]
                               (do (binding [*out* *err*] (println problem)) 1)
                               (load! options))))]
    (flush)
    (System/exit status)))
