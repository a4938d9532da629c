(ns quorate.queues.support
  "A shared single-node store and helpers for the queue tests."
  (:require [quorate.impl.data.change :as change]
            [quorate.queues :as q]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def wait-ms 60000)

(deftype Unreadable [])

(def readable? "Whether the store can decode an Unreadable." (atom true))
(def reports "The arguments of :error-fn." (atom []))

(def config
  {:log-level               :error
   :default-command-timeout wait-ms
   :session-ms              600000
   :error-fn                #(swap! reports conj %)
   :writers                 {Unreadable (fn [_] ['test/unreadable 1])}
   :readers                 {'test/unreadable (fn [_] (if @readable? (Unreadable.) (throw (Exception. "obsolete"))))}})

(def fixture (qt/cluster-fixture 1 config))

(defn store [] (qt/node qt/*cluster* "a"))

(defn fresh
  ([] (fresh nil))
  ([opts] (q/queue (store) (str (random-uuid)) opts)))

(defn errors-of [queue]
  (map :error (filter #(= (:name queue) (:queue %)) @reports)))

(defn with-patient-commands
  "Calls `f`. In it, a short `:timeout-ms` still bounds the wait for capacity or a job, but commands outlast a stall."
  [f]
  (let [send! change/send!]
    (with-redefs [change/send! (fn [rt operation guards writes _] (send! rt operation guards writes wait-ms))]
      (f))))

(defn awaited [x]
  (deref x wait-ms ::timed-out))

(defn next-job ^java.io.Closeable [queue]
  (q/take!! queue {:timeout-ms wait-ms}))

(defn listed
  ([queue] (listed queue :value))
  ([queue f] (mapv f (:jobs (q/jobs queue)))))
