(ns quorate.released.member
  "An application with an embedded store, controlled by `quorate.released.rolling`. It must load on release 0.6.0."
  (:require [clojure.edn :as edn]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private timeout-ms 120000)

(def ^:private config
  "Sessions end only when a member stops, however slow the machine is."
  {:default-command-timeout timeout-ms, :session-ms timeout-ms, :log-bytes 1048576, :log-level :error})

(defn- read-entries [log reader-name n]
  (with-open [reader (q/reader log reader-name)]
    (let [entries (deref (future (into [] (take n) reader)) timeout-ms :timeout)]
      @(q/seen! reader)
      entries)))

(defn- commands [store]
  (let [jobs   (atom {})
        grants (atom {})
        queue  #(q/queue store % {:attempts 2, :retry-ms 1})
        log    (fn [[log-name options]] (q/log store log-name options))
        synced (fn [x] (raft/sync store) @x)
        invoke (fn [f & args]
                 (let [result (apply (ns-resolve 'quorate.queues f) args)]
                   (if (future? result) @result result)))]
    {:voters   #(count (filter :voter (:members (raft/status store))))
     :put      (fn [k x options] (q/put!! (queue k) x options))
     :take     (fn [k]
                 (when-let [job (q/take!! (queue k) {:timeout-ms timeout-ms})]
                   (swap! jobs assoc k job)
                   {:value @job, :id (:id job), :attempt (:attempt job)}))
     :done     (fn [k] (q/done!! (@jobs k)))
     :retry    (fn [k options] (q/retry!! (@jobs k) options))
     :dead     (fn [k reason] (q/dead!! (@jobs k) reason))
     :postpone (fn [k] (invoke 'release! (@jobs k) {:delay-ms 1}))
     :forward  (fn [k to]
                 (let [target (queue to), job (@jobs k)]
                   (d/dosync store (q/done! job) (q/put! target @job))))
     :counts   (fn [k] ((juxt :count :held :dead) (synced (queue k))))
     :invoke   (fn [f k & args] (apply invoke f (queue k) args))
     :ticks    (fn [k] (mapv #(update % :next str) (invoke 'schedules (queue k))))
     :append   (fn [spec x] (q/append!! (log spec) x))
     :read     (fn [spec reader-name n] (read-entries (log spec) reader-name n))
     :length   (fn [spec] (:count (synced (log spec))))
     :write    (fn [feature]
                 (:succeeded? (case feature
                                :date-key   (kv/put!! store java.time.LocalDate/EPOCH 1)
                                :date-value (kv/put!! store :date java.time.LocalDate/EPOCH)
                                :keep-ttl   (kv/put!! store :counter 1 {:keep-ttl? true}))))
     :request  (fn [k] (swap! grants assoc k (l/acquire! store k {:timeout-ms (* 10 timeout-ms)})) nil)
     :token    (fn [k] (:token (deref (@grants k) timeout-ms nil)))
     :granted? (fn [k] (raft/sync store) (future-done? (@grants k)))
     :free?    (fn [k] (boolean (some-> (l/acquire!! store k {:timeout-ms 0}) l/release! deref)))
     :fenced   (fn [k] (:succeeded? (kv/put!! store :fenced k {:while @(@grants k)})))
     :release  (fn [k] @(l/release! @(@grants k)))}))

(defn- member
  "Returns a function that executes `[command & args]` on `store`, and returns `{:result x}` or `{:error :message}`."
  [store]
  (let [by-name (commands store)]
    (fn [[command & args]]
      (try {:result (apply (by-name command) args)}
           (catch Exception e
             (merge {:error :unknown, :message (str e)} (select-keys (ex-data e) [:error])))))))

(defn -main
  "Opens a store with the EDN map `options`, and answers one command per line until its input ends."
  [options]
  (with-open [store (kv/open (merge config (edn/read-string options)))]
    (run! (comp prn (member store) edn/read-string) (take-while some? (repeatedly read-line))))
  (shutdown-agents))
