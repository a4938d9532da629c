(ns quorate.cli.requests
  "Requests to the cluster that end the command if they fail."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.cli.failover :as failover]
            [quorate.ring.json :as json]
            [quorate.tools.answers :as answers :refer [say stop]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(defn sentence
  "What went wrong with an answer, in terms of this program's options."
  [{:keys [server status error header type] :as answer}]
  (cond error                      (str "No server answers at " server ": " error ".")
        (<= 300 (long status) 399) (str server " redirects to " (header "Location") "; correct --server.")

        (or (= "text/html" type) (str/blank? (http/text answer)))
        (str "The server responded with status " status "; check --server and any proxy.")

        :else (answers/with-options (str/trim (http/text answer)))))

(defn- give-up [{:keys [servers]} failures repeat?]
  (let [{:keys [status unsent?]} (peek failures)]
    (stop 3 (str/join "\n" (for [{:keys [server status] :as failure} failures]
                             (str (when (and status (next servers)) (str server ": ")) (sentence failure))))
          ;; A 503 says by itself whether the write may take effect.
          (when-not (or repeat? unsent? (= 503 status))
            "\nThe request may have taken effect, so it was not repeated; check before you retry."))))

(defn ask
  "The answer if its status is below 300, or in `:also` of the `options`, a status or a set; see
  `failover/send!` for the others. By default only a GET is repeated."
  [context method path & [options]]
  (let [{:keys [also] :as options}           (merge {:repeat? (= "GET" method)} options)
        {:keys [status failures] :as answer} (failover/send! context method path options)]
    (cond failures                                       (give-up context failures (:repeat? options))
          (if (set? also) (also status) (= also status)) answer
          (<= 300 (long status))                         (stop 1 (sentence answer))
          :else                                          answer)))

(defn- text-of-type [expected {:keys [server type] :as answer}]
  (when-not (= expected type)
    (stop 1 "The server at " server " is not a compatible Quorate server; check --server."))
  (http/text answer))

(defn json-body
  "The JSON in an answer, with string keys."
  [answer]
  (json/read (text-of-type "application/json" answer)))

(defn data
  "Like [[ask]], but returns the response as Clojure data."
  ([context path] (data context "GET" path nil))
  ([context method path options]
   (->> (ask context method path (assoc options :headers {"Accept" "application/edn"}))
        (text-of-type "application/edn")
        (edn/read-string {:default (fn [_ x] x)}))))

(def ^:private long-poll-seconds 20)

(defn long-poll
  "Like [[data]], but the server waits for news."
  [context path parameters]
  (data context "GET" (http/target path (assoc parameters :wait long-poll-seconds))
        {:slow-ms (* 1000 (long long-poll-seconds))}))

(defn show
  "Prints what the server says as JSON with `--json`, and otherwise as `(lines data)`."
  [context path lines]
  (let [found (data context path)]
    (apply say context found (lines found))))

(defn show-pages
  "Like [[show]] for each page of a listing."
  [{:keys [keyspace] :as context} path parameters lines]
  (loop [cursor nil]
    (let [page (data context (http/target path (assoc parameters :keys keyspace, :cursor cursor)))]
      (apply say context page (lines page))
      (answers/hint context page)
      (answers/flush!)
      (when-let [next (:next page)]
        (recur next)))))

(defn named
  "The path of the queue, log or lock `object-name` below `root`."
  [root object-name & more]
  (when (str/blank? object-name)
    (stop 2 "The name is empty; check that your shell variable is set."))
  (apply str root "/" (http/escaped object-name) more))
