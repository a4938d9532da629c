(ns quorate.impl.fluree.channels
  "fluree's two channels, for programs that put events there directly.

  core.async is optional: this namespace looks for it on the class path when a channel is first needed."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.optional :as optional]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util Collections Map WeakHashMap)
           (java.util.concurrent Semaphore TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:const puts-max
  "Our pending puts on one channel; core.async itself allows 1,024 and throws at the next."
  512)

;; ----------------------------------------------------------------------------------------------------- core.async

(defn- found []
  (try
    (when (optional/resolve-var 'clojure.core.async/chan)
      (into {}
            (map (fn [s] [(keyword (name s)) (optional/resolve-var s)]))
            '[clojure.core.async/chan clojure.core.async/promise-chan clojure.core.async/put! clojure.core.async/<!!
              clojure.core.async/>!! clojure.core.async/close!]))
    (catch Throwable t
      (log/warn t "core.async is on the class path but failed to load, so channels are not available.")
      nil)))

;; Not a delay, which would cache a failure and hold its own lock while waiting for the require lock.
(def ^:private cached (atom nil))

(defn- async []
  (or @cached (some->> (found) (reset! cached))))

(defn available?
  "True if core.async is on the class path."
  []
  (some? (async)))

(defn function
  "The core.async function named by the keyword `k`. Throws ex-info `:raft/invalid` without core.async."
  [k]
  (or (get (async) k)
      (throw (errors/error :raft/invalid "This needs org.clojure/core.async on the class path."))))

(defn- call [k & args]
  (apply (function k) args))

(defn promise-chan
  "A channel that keeps the first value. Throws ex-info `:raft/invalid` without core.async."
  []
  (call :promise-chan))

(defn give!
  "Puts `x` on `ch`, a promise channel."
  [ch x]
  (call :put! ch x))

;; ------------------------------------------------------------------------------------------------------- putting

(def ^:private ^Map permits
  "For each channel, how many more of our puts may be pending."
  (Collections/synchronizedMap (WeakHashMap.)))

(defn- permits-of ^Semaphore [ch]
  (locking permits
    (or (.get permits ch)
        (let [fresh (Semaphore. puts-max)]
          (.put permits ch fresh)
          fresh))))

(defn- full [timeout-ms]
  (errors/error :raft/overloaded (str "The channel accepted no event for " timeout-ms " ms: " puts-max
                                      " are waiting to be taken.")
                {:limit puts-max}))

(defn- refuse-all! [callbacks event]
  (doseq [callback callbacks :when callback]
    (runner/guarded "A callback threw."
      (callback (errors/error :raft/shutdown "Raft server shut down." {:operation (first event)}))))
  false)

(defn put!
  "Puts `event` on `ch` and returns true. If [[puts-max]] events are waiting already, blocks for up to `timeout-ms`,
  then throws ex-info `:raft/overloaded`. If the channel is closed, calls each of `callbacks`, functions or nil, with
  ex-info `:raft/shutdown` on this thread and returns false; it does not throw, because the caller may be in a go
  block."
  [ch event timeout-ms callbacks]
  (when (nil? ch)
    (throw (errors/error :raft/invalid "Expected a node or an event channel, but got neither.")))
  (let [permits (permits-of ch)]
    (when-not (.tryAcquire permits (long timeout-ms) TimeUnit/MILLISECONDS)
      (throw (full timeout-ms)))
    (or (call :put! ch event (fn [_taken?] (.release permits)))
        (refuse-all! callbacks event))))

;; ------------------------------------------------------------------------------------------------------ consuming

(defn with-channels
  "`config` with `:command-chan` and `:event-chan`, which are created if absent; without core.async, `config` itself.
  Throws ex-info `:raft/config` if `config` has a channel but core.async is missing."
  [config]
  (cond
    (available?)                                    (merge {:command-chan (call :chan), :event-chan (call :chan)}
                                                           config)
    (or (:command-chan config) (:event-chan config)) (throw (errors/error :raft/config
                                                                          (str ":command-chan and :event-chan need "
                                                                               "org.clojure/core.async on the "
                                                                               "class path.")
                                                                          {:key :command-chan}))
    :else                                           config))

(defn- consume! [ch handle!]
  (loop []
    (when-some [event (call :<!! ch)]
      (runner/guarded "An event from a channel failed." (handle! event))
      (recur))))

(defn start!
  "Starts a daemon thread for each channel of `config`, which passes each event to `handle!` until the channel is
  closed."
  [server {:keys [command-chan event-chan]} handle!]
  (doseq [[ch what] [[command-chan "commands"] [event-chan "event-chan"]]
          :when ch]
    (.start (runner/daemon (str "quorate-" what "-" server) (fn [] (consume! ch handle!))))))

(defn close!
  "Closes the channels of `config`."
  [{:keys [command-chan event-chan]}]
  (doseq [ch [command-chan event-chan] :when ch]
    (call :close! ch)))
