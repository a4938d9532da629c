(ns quorate.cli.answers
  "Server responses, output and exit statuses of the `quorate` command."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.cli.http :as http]
            [quorate.ring.json :as json])
  (:import (java.io InputStream)
           (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(defn stop
  "Ends the command with this exit status and a sentence."
  [status & sentence]
  (throw (ex-info (apply str sentence) {::status status})))

(defn status-of
  "The exit status with which `thrown` ends the command, or nil if it is a defect."
  [thrown]
  (::status (ex-data thrown)))

(defn flush!
  "Ends the command if what it has printed did not arrive; a PrintStream throws nothing."
  []
  (flush)
  (when (.checkError System/out)
    (stop 1 "The output is incomplete: the disk is full or the pipe was closed.")))

(defn say
  "Prints `data` as JSON with `--json`, and otherwise the `lines`."
  [{:keys [json?]} data & lines]
  (run! println (if json? [(json/write data)] lines)))

(defn warn
  "Prints a line to standard error."
  [line]
  (flush)
  (binding [*out* *err*]
    (println line)
    (flush)))

(defn- with-options [text]
  (-> text (str/replace "?force=true" "--force") (str/replace "?keys=" "--keys ")))

(defn hint
  "Prints the `:hint` of an empty listing to standard error. JSON output already includes it."
  [{:keys [json?]} listing]
  (when-not json?
    (some-> (:hint listing) with-options warn)))

(defn sentence
  "The server's sentence, with this program's options. The JDK drops the body of a 401 after a request with a body
  (`HttpURLConnection.setFixedLengthStreamingMode`)."
  [{:keys [status] :as answer}]
  (or (not-empty (with-options (str/trim (http/text answer))))
      (if (= 401 status)
        "Authentication required: set QUORATE_TOKEN to a valid token."
        (str "The server responded with status " status "."))))

(defn ask
  "The answer of the server if its status is below 300, or `:also` of the `options`; otherwise ends the command with the
  server's sentence."
  [{:keys [server]} method path & [options]]
  (let [{:keys [status] :as answer} (http/ask server method path options)]
    (cond (nil? status)  (stop 3 "No server answers at " server ": " (:error answer) ".")
          (= (:also options) status) answer
          (= 503 status) (stop 3 (sentence answer))
          (<= 300 (long status)) (stop 1 (sentence answer))
          :else          answer)))

(defn whole
  "The body of `answer`, as bytes. The JDK reports a broken connection as the end of the body."
  ^bytes [{:keys [^InputStream body length]}]
  (let [octets (.readAllBytes body)]
    (when (and length (not= length (alength octets)))
      (stop 3 "The connection closed before the response was complete; try again."))
    octets))

(defn data
  "Fetches `path` as Clojure data."
  [context path]
  (let [answer (ask context "GET" path {:headers {"Accept" "application/edn"}})]
    (when-not (= "application/edn" (:type answer))
      (stop 1 "The server at " (:server context) " is not a compatible Quorate server; check --server."))
    (edn/read-string {:default (fn [_ x] x)} (String. (whole answer) StandardCharsets/UTF_8))))

(defn show
  "Prints what the server says as JSON with `--json`, and otherwise as `(lines data)`."
  [context path lines]
  (let [found (data context path)]
    (apply say context found (lines found))))
