(ns quorate.tools.answers
  "Output and exit statuses of the `quorate` command."
  (:require [clojure.string :as str]
            [quorate.common.controls :as controls]
            [quorate.ring.json :as json]))

(set! *warn-on-reflection* true)

(defn stop
  "Ends the command with this exit status and a sentence."
  [status & sentence]
  (throw (ex-info (apply str sentence) {::status status})))

(defn status-of
  "The exit status with which `thrown` ends the command, or nil if it is a defect."
  [thrown]
  (::status (ex-data thrown)))

(defn explaining
  "Returns `(f)`. If that ends the command, adds `(note)` to the message, unless it is nil."
  [note f]
  (try (f)
       (catch clojure.lang.ExceptionInfo e
         (stop (or (status-of e) (throw e)) (ex-message e) (some->> (note) (str "\n"))))))

(defmacro refusing
  "Runs `body`; an engine error ends the command."
  [& body]
  `(try ~@body
        (catch clojure.lang.ExceptionInfo e#
          (if (:error (ex-data e#))
            (stop 1 (ex-message e#))
            (throw e#)))))

(defn flush!
  "Ends the command if what it has printed did not arrive; a PrintStream throws nothing."
  []
  (flush)
  (when (.checkError System/out)
    (stop 1 "The output is incomplete: the disk is full or the pipe was closed.")))

(defn say
  "Prints `data` as JSON with `--json`, and otherwise the `lines`."
  [{:keys [json?]} data & lines]
  (run! (comp println controls/safe-lines) (if json? [(json/write data)] lines)))

(defn warn
  "Prints a line to standard error."
  [line]
  (flush)
  (binding [*out* *err*]
    (println (controls/safe-lines line))
    (flush)))

(defn with-options
  "A server's message in terms of this program's options."
  [text]
  (-> text
      (str/replace "?force=true" "--force")
      (str/replace "?keys=" "--keys ")
      (str/replace "send Authorization: Bearer TOKEN" "set QUORATE_TOKEN to a valid token")))

(defn hint
  "Prints the `:hint` of an empty listing to standard error. JSON output already includes it."
  [{:keys [json?]} listing]
  (when-not json?
    (some-> (:hint listing) with-options warn)))
