(ns quorate.cli.queue-names
  "Warns if a command was probably meant for another queue. Queues are created on first use, so it still succeeds."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.cli.requests :as requests]
            [quorate.common.text :refer [lower]]
            [quorate.tools.answers :as answers]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(def ^:private shown-max 5)
(def ^:private compared-chars-max "Bounds the work for each name." 64)

(defn- parsed
  "The server refuses a name that is not EDN, with a better message."
  [text]
  (try
    (edn/read-string {:default tagged-literal} text)
    (catch RuntimeException _ text)))

(defn- listed [context keyspace]
  (into [] cat (iteration #(requests/data context (http/target "/_queues" {:keys keyspace, :cursor %}))
                          :vf :queues, :kf :next)))

(defn- visible-names
  "The names that the token may list, or nil if it may list none. Without the right to EDN keys, it sees the strings."
  [context]
  (some (fn [list-names]
          (try
            (list-names)
            (catch clojure.lang.ExceptionInfo e
              (when-not (= 1 (answers/status-of e))
                (throw e)))))
        [#(mapv parsed (listed context "edn")) #(listed context nil)]))

(defn- letters [queue]
  (str/replace (lower (str queue)) #"[^\p{L}\p{N}]" ""))

(defn- variants
  "Two names share one of these if a character was added, dropped, replaced or swapped."
  [queue]
  (let [text (str/join (take compared-chars-max (letters queue)))]
    (into #{text} (map #(str (subs text 0 %) (subs text (inc (long %))))) (range (count text)))))

(defn- shown [queue]
  (str (pr-str queue) (when-not (string? queue) " (with --keys edn)")))

(defn- warning [queue names]
  (let [others  (remove #(= queue %) names)
        twins   (filter #(= (letters queue) (letters %)) others)
        similar (distinct (concat twins (filter (let [own (variants queue)] #(some own (variants %))) others)))
        mention #(when (seq %) (str " Did you mean " (str/join " or " (map shown (take shown-max %))) "?"))]
    (cond
      (= (count others) (count names))
      (str "Warning: there was no queue " (pr-str queue) " that you may read."
           (or (mention similar) " quorate queues list --keys edn shows them all."))

      (seq twins)
      (str "Warning: several queues have a name like " (pr-str queue) "." (mention twins)))))

(defn checking
  "Returns `(command!)`, and then warns if the queue `text` did not exist before, or has a namesake of another type. The
  check never keeps the command from running."
  [{:keys [keyspace] :as context} text command!]
  (let [line   (try
                 (some->> (visible-names context) (warning (if (= "edn" keyspace) (parsed text) text)))
                 (catch clojure.lang.ExceptionInfo e
                   (str "Warning: could not check that the queue exists. " (ex-message e))))
        result (command!)]
    (some-> line answers/warn)
    result))
