(ns quorate.cli.child
  "Runs a command as a child process, and stops it together with its descendants."
  (:require [clojure.string :as str])
  (:import (java.io IOException)
           (java.lang ProcessBuilder$Redirect ProcessHandle)
           (java.util List)
           (java.util.concurrent TimeUnit)
           (sun.misc Signal SignalHandler)))

(set! *warn-on-reflection* true)

(defn with-signals
  "Returns `(f)`. Meanwhile SIGINT, SIGTERM and SIGHUP call `(on-signal number)` instead of ending this process."
  [on-signal f]
  (let [handler  (reify SignalHandler (handle [_ signal] (on-signal (.getNumber signal))))
        previous (mapv (fn [signal] [signal (Signal/handle signal handler)]) (map #(Signal. %) ["INT" "TERM" "HUP"]))]
    (try (f)
         (finally (doseq [[signal handler] previous]
                    (Signal/handle signal handler))))))

(defn- shell ^Process [script]
  (-> (ProcessBuilder. ^List (list "/bin/sh" "-c" script))
      (.redirectOutput ProcessBuilder$Redirect/DISCARD)
      (.redirectError ProcessBuilder$Redirect/DISCARD)
      .start))

(def ^:private watchdog-script
  "Kills the processes on its last line of input when the pipe closes, which happens even if this JVM gets SIGKILL."
  "trap '' INT TERM HUP QUIT; pids=; while read -r line; do pids=$line; done; [ -z \"$pids\" ] || kill -9 $pids")

(defn- tell-watchdog! [^Process watchdog processes]
  (try
    (doto (.getOutputStream watchdog)
      (.write (.getBytes (str (str/join " " (map #(.pid ^ProcessHandle %) processes)) "\n") "UTF-8"))
      .flush)
    ;; The watchdog was killed. It is only a backstop, and this process still supervises the command.
    (catch IOException _ nil)))

(defn survey!
  "Returns the command's live processes, parents first. They are remembered, since orphans are nobody's descendants."
  [{:keys [known watchdog]}]
  (let [found (reduce (fn [found ^ProcessHandle process]
                        (if (or (some #{process} found) (not (.isAlive process)))
                          found
                          (-> found (conj process) (into (.toList (.descendants process))))))
                      [] @known)]
    (tell-watchdog! watchdog found)
    (reset! known found)))

(defn start
  "Starts `command` with this process's standard streams and additional `variables`. Throws IOException."
  [command variables]
  (let [builder  (.inheritIO (ProcessBuilder. ^List (vec command)))
        _        (.putAll (.environment builder) variables)
        watchdog (shell watchdog-script)
        process  (try (.start builder)
                      (catch IOException e
                        (.destroyForcibly watchdog)
                        (throw e)))
        handles  [(.toHandle ^Process process)]]
    (tell-watchdog! watchdog handles)
    {:process process, :watchdog watchdog, :known (atom handles)}))

(defn await-exit
  "The command's exit status, or nil if it is still running after `ms`."
  [{:keys [^Process process]} ms]
  (when (.waitFor process (long ms) TimeUnit/MILLISECONDS)
    (.exitValue process)))

(defn signal!
  "Sends a signal to the command itself. The JDK can send only SIGTERM and SIGKILL."
  [{:keys [^Process process] :as child} number]
  (survey! child)
  (when (.isAlive process)
    (shell (str "kill -" number " " (.pid process)))))

(defn stop!
  "Sends SIGTERM to all of the command's processes, and SIGKILL to those that remain once `(overdue?)`."
  [child overdue?]
  (when-not (overdue?)
    (run! #(.destroy ^ProcessHandle %) (survey! child))
    (while (and (not (overdue?)) (seq (survey! child)))
      (Thread/sleep 50)))
  (run! #(.destroyForcibly ^ProcessHandle %) (survey! child))
  (await-exit child 1000))

(defn dismiss-watchdog!
  "Leaves any remaining processes alone."
  [{:keys [^Process watchdog]}]
  (tell-watchdog! watchdog [])
  (.destroyForcibly watchdog))
