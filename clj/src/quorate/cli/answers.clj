(ns quorate.cli.answers
  "What servers answer to the program `quorate`, and how a command ends without it."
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
    (stop 1 "The output is incomplete: its disk is full, or its reader has gone.")))

(defn say
  "Prints `data` as JSON with `--json`, and otherwise the `lines`."
  [{:keys [json?]} data & lines]
  (run! println (if json? [(json/write data)] lines)))

(defn- sentence
  "The server's sentence, with this program's options. The JDK drops the body of a 401 after a request with a body (`HttpURLConnection.setFixedLengthStreamingMode`)."
  [{:keys [status] :as answer}]
  (or (not-empty (str/replace (str/trim (http/text answer)) "?force=true" "--force"))
      (if (= 401 status) "This needs a valid token in QUORATE_TOKEN." (str "The server answered with status " status "."))))

(defn ask
  "The answer of the server if its status is below 300, or `:also` of the `options`; otherwise ends the command with the server's sentence."
  [{:keys [server]} method path & [options]]
  (let [{:keys [status] :as answer} (http/ask server method path options)]
    (cond (nil? status)  (stop 3 "No server answers at " server ": " (:error answer) ".")
          (= (:also options) status) answer
          (= 503 status) (stop 3 (sentence answer))
          (<= 300 (long status)) (stop 1 (sentence answer))
          :else          answer)))

(defn whole
  "The body of `answer`, as bytes. The JDK takes a connection that breaks for its end."
  ^bytes [{:keys [^InputStream body length]}]
  (let [octets (.readAllBytes body)]
    (when (and length (not= length (alength octets)))
      (stop 3 "The connection broke before the answer was complete; try again."))
    octets))

(defn data
  "What the server knows, as Clojure data."
  [context path]
  (let [answer (ask context "GET" path {:headers {"Accept" "application/edn"}})]
    (when-not (= "application/edn" (:type answer))
      (stop 1 "What answers at " (:server context) " is no Quorate server of this release; check --server."))
    (edn/read-string {:default (fn [_ x] x)} (String. (whole answer) StandardCharsets/UTF_8))))

(defn show
  "Prints what the server says as JSON with `--json`, and otherwise as `(lines data)`."
  [context path lines]
  (let [found (data context path)]
    (apply say context found (lines found))))
