(ns quorate.impl.log-queue
  "Logging for threads that must not wait for it. A logger blocks for as long as its pipe or disk does, so one thread
  writes the lines in order, and those that do not fit into its queue are dropped and counted."
  (:require [clojure.tools.logging :as log]
            [clojure.tools.logging.impl :as log-impl]
            [quorate.impl.futures :as futures])
  (:import (java.util ArrayDeque)
           (java.util.concurrent ThreadFactory)
           (quorate.impl LogSources)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn name-sources!
  "Installs [[LogSources]] if the lines go to java.util.logging. That reads its configuration on first use, which a
  program may set after loading Quorate, so call this only when a node or client starts."
  []
  (when (case (log-impl/name log/*logger-factory*)
          "java.util.logging" true
          ;; The server's jar has this provider of SLF4J.
          "org.slf4j"         (.getResource (.getClassLoader LogSources) "org/slf4j/jul/JULServiceProvider.class")
          false)
    (LogSources/install)))

(def ^:const lines-max "The most lines that wait in a queue." 4096)
(def ^:private ^:const bytes-max "The most bytes of them, as far as their sizes are known." (* 8 1024 1024))

(defn queue
  "An empty queue. `(execute task)` runs `task` on another thread, or returns false."
  [execute]
  {:execute execute, :lines (ArrayDeque.), :state (volatile! {:busy? false, :bytes 0, :dropped 0})})

(defn- next-line!
  "The function that writes the next line, or nil if the writer is done."
  [{:keys [^ArrayDeque lines state]}]
  (locking lines
    (let [[write size] (.poll lines)
          dropped      (long (:dropped @state))]
      (cond write          (do (vswap! state update :bytes - size) write)
            (pos? dropped) (do (vswap! state assoc :dropped 0)
                               #(log/warn dropped "log lines were dropped because the log was blocked or too slow."))
            :else          (do (vswap! state assoc :busy? false) (.notifyAll lines) nil)))))

(defn- write-all! [q]
  (when-let [write (next-line! q)]
    (try (write)
         (catch Throwable _
           ;; A logger's own failure cannot be logged.
           nil))
    (recur q)))

(defn offer!
  "Queues `write`, a function that logs a line of about `size` bytes. Never blocks."
  [{:keys [execute ^ArrayDeque lines state] :as q} size write]
  (locking lines
    (if (and (< (.size lines) lines-max) (< (long (:bytes @state)) bytes-max))
      (do (.add lines [write size])
          (vswap! state update :bytes + size))
      (vswap! state update :dropped inc))
    (when-not (:busy? @state)
      (vswap! state assoc :busy? (boolean (execute #(write-all! q)))))
    nil))

(defn flush!
  "Waits until `q` has written all its lines, for `wait-ms` at most."
  [{:keys [^ArrayDeque lines state]} ^long wait-ms]
  (let [deadline (+ (System/nanoTime) (* wait-ms 1000000))]
    (locking lines
      (loop []
        (let [left-ms (quot (- deadline (System/nanoTime)) 1000000)]
          (when (and (:busy? @state) (pos? left-ms))
            (.wait lines left-ms)
            (recur)))))))

(defonce ^{:doc "The queue of the process. Its thread ends whenever the queue is empty."} shared
  (let [^ThreadFactory threads (futures/daemon-threads "logging")]
    (queue (fn [task] (.start (.newThread threads task)) true))))

(defmacro later
  "Evaluates `body`, which logs, on the thread of the [[shared]] queue."
  [& body]
  `(offer! shared 0 (fn [] ~@body)))
