(ns quorate.cli.logs
  "Commands for the logs of `quorate.queues`."
  (:require [quorate.cli.arguments :as arguments]
            [quorate.cli.requests :as requests :refer [ask data]]
            [quorate.cli.tables :as tables]
            [quorate.ring.json :as json]
            [quorate.tools.answers :refer [flush! say stop warn]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(defn- target [{:keys [keyspace]} log path & {:as parameters}]
  (http/target (requests/named "/_logs" log path) (assoc parameters :keys keyspace)))

(defn- size-columns [{:keys [keyspace]}]
  ["LOG" #(tables/key-text keyspace (:name %) nil), "ENTRIES" :count, "SIZE" (comp tables/size :bytes)])

(defn list-logs [context _]
  (requests/show-pages context "/_logs" {:details true}
                       (fn [{logs :details}]
                         (concat (tables/columns (conj (size-columns context) "READERS" :readers, "LAG" :lag) logs)
                                 (tables/capped logs)))))

(defn show [context [log]]
  (let [[stats readers options] (map #(data context (target context log %)) ["/stats" "/readers" "/options"])
        found                   (merge stats readers {:name log, :options options})]
    (apply say context found
           (concat (tables/columns (size-columns context) [found])
                   (some->> (tables/columns ["READER" (some-fn :name :edn), "OFFSET" :offset, "BEHIND" :behind]
                                            (:readers found))
                            (cons ""))
                   (tables/options options)
                   (when (:unconfigured? stats)
                     ["" "The log has no stored options, so it is never trimmed; see quorate logs configure."])))))

(defn- amounts
  "The values of `--OPTION-MEASURE` by measure, or nil."
  [{:keys [options]} option measures]
  (not-empty (into {} (for [measure measures
                            :let    [flag  (str "--" option "-" measure)
                                     value (options flag)]
                            :when   value]
                        (if (re-matches #"[1-9][0-9]{0,17}" value)
                          [measure (parse-long value)]
                          (stop 2 flag " must be a positive integer, not " value "."))))))

(defn configure [{:keys [options] :as context} [log]]
  (let [given   {:keep (amounts context "keep" ["ms" "count" "bytes"])
                 :limit (amounts context "limit" ["count" "bytes"])}
        changes (if (options "--replace") given (into {} (filter val) given))
        path    (target context log "/options")]
    (ask context "PATCH" path {:body (.getBytes (json/write changes) "UTF-8")})
    (let [stored (data context path)]
      (say context stored (str "Options: " (json/write stored))))))

(defn append [context [log value]]
  (let [offset (http/text (ask context "POST" (target context log "") (arguments/upload context value)))]
    (say context {:offset (or (parse-long offset) offset)})))

(defn- print-page [context {:keys [entries missed restored]}]
  (when restored
    (warn "The cluster was restored or the log deleted after this position, so entries may be missing."))
  (when (pos? (long missed))
    (warn (str "Entries removed before they were read: " missed ".")))
  (doseq [entry entries]
    (say context entry (str (:id entry) " " (tables/payload entry))))
  (flush!))

(defn read-log [{:keys [keyspace] {follow? "--follow", after "--after"} :options, :as context} [log]]
  (loop [after after, left (long (arguments/whole context "--limit" 1 Long/MAX_VALUE))]
    (let [path       (requests/named "/_logs" log)
          parameters {:after after, :limit (min 1000 left), :keys keyspace}
          ;; "last" is resolved without waiting: after a failover it would mean a later position.
          page       (if (and follow? (not= "last" after))
                       (requests/long-poll context path parameters)
                       (data context (http/target path parameters)))
          left       (- left (count (:entries page)))]
      (print-page context page)
      (when (and (pos? left) (or follow? (seq (:entries page))))
        (recur (:next page) left)))))

(defn trim [context [log id]]
  (ask context "DELETE" (target context log "" :upto id))
  (say context {:trimmed id}))

(defn forget [{:keys [options] :as context} [log reader]]
  (ask context "DELETE" (target context log (requests/named "/readers" reader) :edn (options "--edn")))
  (say context {:forgotten reader}))

(defn delete [context [log]]
  (ask context "DELETE" (target context log "" :all true))
  (say context {:deleted log}))
