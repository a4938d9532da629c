(ns quorate.impl.node.pumps
  "A pump is a thread of a node that fills a core.async channel. Closing the channel or the node stops it, and its end
  closes the channel. core.async is optional, so it is called through vars.

  Closing a channel neither calls anybody nor wakes a waiting put, so a timer looks for that."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.optional :as optional]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.report :as report]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const check-ms "How often a pump checks its channel, and the value that it is offering." 100)
(def ^:private ^:const pause-ms "Delay after a failure that may pass." 500)

(defn- resolved [sym]
  (or (optional/resolve-var sym)
      (throw (errors/error :raft/invalid "This needs org.clojure/core.async on the class path."))))

(defn- async [function & args]
  (apply (resolved (symbol "clojure.core.async" function)) args))

(defn channel
  "An unbuffered channel. Throws ex-info `:raft/invalid` without core.async."
  []
  (async "chan"))

(defn writable? [x]
  (resolved 'clojure.core.async/chan)
  (every? #(satisfies? @(resolved %) x)
          '[clojure.core.async.impl.protocols/WritePort clojure.core.async.impl.protocols/Channel]))

(defn outcome
  "A promise channel of the value or the failure of `future`. It closes for nil."
  [future]
  (let [ch (async "promise-chan")]
    (futures/on-complete! future (fn [value failure]
                                   (when-some [x (or failure value)]
                                     (async "put!" ch x))
                                   (async "close!" ch)))
    ch))

;; ----------------------------------------------------------------------------------------------- on a pump's thread

(defn- closed? [ch]
  ((resolved 'clojure.core.async.impl.protocols/closed?) ch))

(defn running? [{:keys [ch stopped]}]
  (not (or (closed? stopped) (closed? ch))))

(defn report! [{:keys [rt about]} failure]
  (report/report! rt :channel failure about))

(defn pause! [{:keys [stopped]}]
  (async "alts!!" [stopped (async "timeout" pause-ms)]))

(defn await!
  "Returns the value of `future`, throws its failure, or returns nil if the pump is stopped first."
  [{:keys [stopped]} future]
  (let [[x] (async "alts!!" [stopped (outcome future)] :priority true)]
    (if (instance? Throwable x) (throw x) x)))

(defn offer!
  "Waits until a consumer takes `x` and returns true. Returns false, having withdrawn `x`, if the pump is stopped or
  `(valid?)` turns false first."
  [{:keys [ch stopped]} x valid?]
  (loop []
    (if (valid?)
      (let [[taken? port] (async "alts!!" [stopped [ch x] (async "timeout" check-ms)] :priority true)]
        (cond
          (identical? ch port)      taken?
          (identical? stopped port) false
          :else                     (recur)))
      false)))

;; ------------------------------------------------------------------------------------------------------ lifecycle

(defn- report-outage! [{:keys [rt about source]}]
  (report/warning! rt :channel
                   (errors/error :raft/unavailable
                                 (str "The channel of " source " has lost contact with the cluster. It stays open, and"
                                      " continues once there is a leader."))
                   about))

(defn- watch!
  "Stops `pump` once its channel or node is closed, and reports each outage once."
  [{:keys [rt source began-ns] :as pump} stop! reported?]
  (if (and (running? pump) (not (node/closed? rt)))
    (let [down? (and source (if reported? (nil? (coordination/leader rt)) (coordination/outage? rt began-ns)))]
      (when (and down? (not reported?))
        (report-outage! pump))
      (background/later! rt check-ms #(watch! pump stop! down?)))
    (stop!)))

(defn start!
  "Starts a thread that calls `(run pump)` and then closes `ch`. Returns `ch`. `opts`:

      :about    the data of reports to `:error-fn`
      :source   what fills the channel, in words; without it, outages are not reported
      :stop!    is called once with the thread, to end a wait other than those of this namespace. It must not block"
  [rt thread-name ch run {:keys [stop!] :as opts}]
  (let [stopped (channel)
        pump    (assoc opts :rt rt, :ch ch, :stopped stopped, :began-ns (System/nanoTime))
        asked?  (atom false)
        end!    (fn [thread]
                  (async "close!" stopped)
                  (when (and stop! (compare-and-set! asked? false true))
                    (stop! thread)))
        thread  (background/start-thread! rt thread-name
                                          (fn []
                                            (try
                                              (run pump)
                                              (catch Throwable t
                                                (when-not (or (instance? InterruptedException t) (errors/closed? t))
                                                  (report! pump t)))
                                              (finally
                                                ;; First, because it withdraws a put that an interrupt has left behind.
                                                (async "close!" stopped)
                                                (async "close!" ch))))
                                          end!)]
    (background/later! rt check-ms #(watch! pump (partial end! thread) false))
    ch))
