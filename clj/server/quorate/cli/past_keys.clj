(ns quorate.cli.past-keys
  "Lists the keys as they were at an earlier time or revision, through `GET /_history`."
  (:require [quorate.cli.requests :as requests]
            [quorate.tools.answers :refer [stop warn]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(defn- local-problem
  "What keeps this server from answering, if another may do better: it lacks that history, or its files are damaged."
  [{:keys [status] :as answer}]
  (when (#{410 500} status)
    (requests/sentence answer)))

(defn- ask
  "The first answer without a [[local-problem]]. Servers that have one are removed from the atom `servers`."
  [{:keys [current] :as context} servers target]
  (let [{:keys [server] :as answer} (requests/ask (assoc context :servers @servers) "GET" target
                                                  {:also #{403 410 500}})]
    (if-let [problem (local-problem answer)]
      (let [line (str (when (next (:servers context)) (str server ": ")) problem)]
        (when (empty? (swap! servers #(filterv (complement #{server}) %)))
          (stop 1 line))
        (warn line)
        (reset! current nil)
        (recur context servers target))
      answer)))

(defn- page
  "The page for the query `parameters`, once the server has rebuilt the state. The atom `at` follows the server's name
  for that state, so that a relative time is resolved only once, and every page has the same revision."
  [context {:keys [at servers report!] :as export} parameters]
  (let [{:keys [status] :as answer} (ask context servers (http/target "/_history" (assoc parameters :at @at)))
        _ (when (<= 400 (long status))
            (stop 1 (requests/sentence answer)
                  (when (and (= 403 status) (:keys parameters)) " To export only raw keys, use --keys raw.")))
        {:strs [phase done total revision] :as body} (requests/json-body answer)]
    (reset! at (or revision (body "at")))
    (if revision
      body
      (do (when report!
            (report! {:phase phase, :done done, :total total, :entries? (not= "snapshot" phase)}))
          (recur context export parameters)))))

(defn reading
  "Returns the map `(f pages)` with the `:revision` that `at` means; see `quorate.cli.backup-keys/reading`."
  [context at report! f]
  (let [export {:at (atom at), :servers (atom (vec (:servers context))), :report! report!}
        result (f (fn [keyspace prefix]
                    (iteration #(page context export {:prefix prefix, :keys keyspace, :cursor %})
                               :kf #(% "next"), :vf #(% "keys"))))]
    (assoc result :revision @(:at export))))
