(ns quorate.impl.log
  "Writes log lines by `clojure.tools.logging`, with macros like its own.

  Its jar has sources only, and compiling them takes most of a second. So a program in Java does without it if the lines would go to java.util.logging anyway,
  and else loads it with the first line, which the thread for the engine's lines writes. Programs in Clojure load it now: two threads must not `require` a namespace
  at the same time."
  (:import (java.util.concurrent.locks ReentrantLock)
           (quorate.impl Program)))

(set! *warn-on-reflection* true)

(def ^:private library
  "The vars of clojure.tools.logging that are needed, by name."
  (delay
    (requiring-resolve 'clojure.tools.logging/log*)
    {:factory    (resolve 'clojure.tools.logging/*logger-factory*)
     :log*       (resolve 'clojure.tools.logging/log*)
     :get-logger (resolve 'clojure.tools.logging.impl/get-logger)
     :enabled?   (resolve 'clojure.tools.logging.impl/enabled?)}))

(def ^:private ^ReentrantLock first-lines
  "Keeps the lines in order that wait for the library: a fair lock."
  (ReentrantLock. true))

(defn- write-now! [logger-name level throwable message]
  (let [{:keys [factory log* get-logger enabled?]} @library
        logger (get-logger @factory logger-name)]
    (when (enabled? logger level)
      (log* logger level throwable message))))

(def ^:private other-writer (atom nil))

(defn write-by!
  "From now on, lines go to `f`, which takes the arguments of [[write!]], and not to tools.logging."
  [f]
  (reset! other-writer f))

(def ^:private other-logs
  "What tools.logging prefers to java.util.logging: `find-factory` in clojure.tools.logging.impl."
  ["org/slf4j/Logger.class" "org/apache/commons/logging/Log.class" "org/apache/logging/log4j/Logger.class" "org/apache/log4j/Logger.class"])

(defn- chosen?
  "Whether the program has a log of its choice, or has tools.logging already."
  []
  (or (System/getProperty "clojure.tools.logging.factory")
      (find-ns 'clojure.tools.logging)
      (some #(.getResource (clojure.lang.RT/baseLoader) %) other-logs)))

(cond (not (Program/isInJava)) @library
      (not (chosen?))          (write-by! (requiring-resolve 'quorate.impl.log.plain/write!)))

(defn write!
  "Writes `message` and the exception `throwable`, which may be nil, if the level is on for the logger with this name."
  [logger-name level throwable message]
  (cond @other-writer       (@other-writer logger-name level throwable message)
        (realized? library) (write-now! logger-name level throwable message)
        :else               (do (.lock first-lines)
                                (try
                                  (write-now! logger-name level throwable message)
                                  (finally
                                    (.unlock first-lines))))))

(defn loading?
  "True while lines wait for tools.logging to load. Those on daemon threads are lost if the program ends first."
  []
  (or (.isLocked first-lines) (.hasQueuedThreads first-lines)))

(defn line!
  "Writes `parts` as one line, with spaces between them; the first may be an exception."
  [logger-name level & [x & more :as parts]]
  (if (instance? Throwable x)
    (write! logger-name level x (apply print-str more))
    (write! logger-name level nil (apply print-str parts))))

(defmacro error "Writes a line for the present namespace, see [[line!]]." [& parts] `(line! ~(str *ns*) :error ~@parts))
(defmacro warn  "Writes a line for the present namespace, see [[line!]]." [& parts] `(line! ~(str *ns*) :warn ~@parts))
(defmacro info  "Writes a line for the present namespace, see [[line!]]." [& parts] `(line! ~(str *ns*) :info ~@parts))
(defmacro debug "Writes a line for the present namespace, see [[line!]]." [& parts] `(line! ~(str *ns*) :debug ~@parts))
(defmacro trace "Writes a line for the present namespace, see [[line!]]." [& parts] `(line! ~(str *ns*) :trace ~@parts))

(defonce ^:private warned (atom #{}))

(defn first-time?
  "True at the first call with `text` in this process."
  [text]
  (and (not (contains? @warned text))
       (not (contains? (first (swap-vals! warned conj text)) text))))

(defmacro warn-once
  "Like [[warn]], but once in a process: for what a program may do on purpose, and often. `text` is a literal, so that the memory is bounded."
  [text]
  {:pre [(string? text)]}
  `(when (first-time? ~text) (warn ~text)))
