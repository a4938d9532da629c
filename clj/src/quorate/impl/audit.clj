(ns quorate.impl.audit
  "The audit log of this process, for both ports. One thread writes it, because a logger blocks for as long as its pipe
  or disk does. Entries that do not fit into its queue are dropped and counted.

  An entry is a map for `quorate.impl.audit.format`. Its *kind* is `:administrative`, `:write` or `:refusal`."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.audit.format :as format]
            [quorate.impl.futures :as futures])
  (:import (java.util.concurrent CountDownLatch ScheduledThreadPoolExecutor TimeUnit)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def logger-name "The name of its logger." "quorate.audit")

(def ^:private bytes-max
  "An entry is dropped if so much is waiting. The other kinds cannot take the room of administrative ones."
  {:refusal (* 1024 1024), :write (* 8 1024 1024), :administrative (* 12 1024 1024)})

(def ^:private ^:const window-ms "The period of the limits on refusals." 10000)
(def ^:private ^:const refusals-per-address 30)
(def ^:private ^:const refusals-max 300)

(def ^:private ^:const reads-window-ms "The period in which a bulk read is logged only once." 60000)
(def ^:private ^:const reads-max "How many different ones are remembered." 1000)

(defn- losses []
  {:total (AtomicLong.), :unreported (AtomicLong.)})

(defn audit-log
  "An empty log, whose thread ends when it is idle."
  []
  {:writer     (doto (ScheduledThreadPoolExecutor. 1 (futures/daemon-threads "audit"))
                 (.setKeepAliveTime 1 TimeUnit/SECONDS)
                 (.allowCoreThreadTimeOut true))
   :sink       (atom (fn [level line] (log/log logger-name level nil line)))
   :waiting    (AtomicLong.)
   :refusals   (atom nil)
   :reads      (atom nil)
   :dropped    (losses)
   :suppressed (losses)})

(defonce ^{:doc "The log of the process."} shared (audit-log))

(defn write-with!
  "Passes all further lines to `(sink level line)` instead of `clojure.tools.logging`."
  [sink]
  (reset! (:sink shared) sink))

(defn- later! [{:keys [^ScheduledThreadPoolExecutor writer]} ms ^Runnable task]
  (.schedule writer task (long ms) TimeUnit/MILLISECONDS)
  nil)

;; ------------------------------------------------------------------------------------------------------ losses

(defn- report-losses! [{:keys [sink] :as audit} what]
  (let [n (.getAndSet ^AtomicLong (:unreported (what audit)) 0)]
    (when (pos? n)
      (@sink (if (= :dropped what) :warn :info) (format/line {:time (System/currentTimeMillis), what n})))))

(defn- lose! [audit what ^long n]
  (let [{:keys [^AtomicLong total ^AtomicLong unreported]} (what audit)]
    (.addAndGet total n)
    (when (and (pos? n) (zero? (.getAndAdd unreported n)))
      (later! audit (if (= :dropped what) 0 window-ms) #(report-losses! audit what)))))

(defn lost!
  "Counts entries that were `:dropped` or `:suppressed` on their way here."
  [{:keys [dropped suppressed]}]
  (lose! shared :dropped (long dropped))
  (lose! shared :suppressed (long suppressed)))

(defn totals
  "How many entries were `:dropped` for lack of room, and how many refusals `:suppressed`."
  []
  (update-vals (select-keys shared [:dropped :suppressed]) #(.get ^AtomicLong (:total %))))

;; ----------------------------------------------------------------------------------------------------- entries

(defn count-refusal
  "The `window` of refusals after one more from `address`; it says whether that is `:allowed?`. It remembers only the
  addresses of allowed ones, which bounds its size."
  [window address ^long now-ms]
  (let [{:keys [total by-address] :as window} (if (and window (< now-ms (long (:end-ms window))))
                                                window
                                                {:end-ms (+ now-ms window-ms), :total 0, :by-address {}})
        own (long (get by-address address 0))]
    (if (and (< (long total) refusals-max) (< own refusals-per-address))
      (assoc window :allowed? true, :total (inc (long total)), :by-address (assoc by-address address (inc own)))
      (assoc window :allowed? false))))

(defn- suppressed? [{:keys [refusals]} kind entry]
  (and (= :refusal kind)
       (not (:allowed? (swap! refusals count-refusal (:address entry) (quot (System/nanoTime) 1000000))))))

(defn- write! [{:keys [sink ^AtomicLong waiting] :as audit} entry finish size]
  (try (@sink :info (format/line (finish entry)))
       (catch Throwable _
         ;; A logger's own failure cannot be logged.
         (.incrementAndGet ^AtomicLong (:total (:dropped audit))))
       (finally (.addAndGet waiting (- (long size))))))

(defn log!
  "Queues `entry` with the current time. Never blocks. The log's thread first passes it through `finish`."
  ([kind entry] (log! kind entry identity))
  ([kind entry finish]
   (let [{:keys [^AtomicLong waiting] :as audit} shared]
     (cond (suppressed? audit kind entry)              (lose! audit :suppressed 1)
           (<= (long (bytes-max kind)) (.get waiting)) (lose! audit (if (= :refusal kind) :suppressed :dropped) 1)
           :else (let [entry (assoc entry :time (System/currentTimeMillis))
                       size  (long (format/size entry))]
                   (.addAndGet waiting size)
                   (later! audit 0 #(write! audit entry finish size)))))))

(defn note-read
  "The `window` of bulk reads after one more; it says whether `read` is `:new?` in it."
  [window read ^long now-ms]
  (let [{:keys [seen] :as window} (if (and window (< now-ms (long (:end-ms window))))
                                    window
                                    {:end-ms (+ now-ms reads-window-ms), :seen #{}})]
    (assoc window :new? (not (seen read)), :seen (cond-> seen (< (count seen) reads-max) (conj read)))))

(defn log-read!
  "[[log!]] for a bulk read, unless it repeats a recent one: an export has many pages, and a program may poll."
  [kind entry finish]
  (let [read (-> (select-keys entry [:server :port :token :address :client :group :keys :before :revision :outcome])
                 (assoc :target (some-> (:target entry) (as-> text (subs text 0 (min 600 (count text)))))))]
    (when (:new? (swap! (:reads shared) note-read read (quot (System/nanoTime) 1000000)))
      (log! kind entry finish))))

(defn flush!
  "Waits until the queued lines and the counts of lost ones are written, for `wait-ms` at most."
  [^long wait-ms]
  (let [{:keys [^ScheduledThreadPoolExecutor writer waiting dropped suppressed] :as audit} shared
        done (CountDownLatch. 1)]
    (when (or (some #(pos? (.get ^AtomicLong %)) [waiting (:unreported dropped) (:unreported suppressed)])
              (pos? (.getActiveCount writer)))
      (later! audit 0 #(try (report-losses! audit :suppressed)
                            (finally (.countDown done))))
      (.await done wait-ms TimeUnit/MILLISECONDS))
    nil))
