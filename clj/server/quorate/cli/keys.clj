(ns quorate.cli.keys
  "Commands that read and write keys. Each takes the context, see `quorate.cli.arguments`, and its arguments."
  (:require [clojure.edn :as edn]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.cursor-file :as cursor-file]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :as requests :refer [ask data]]
            [quorate.cli.tables :as tables]
            [quorate.tools.answers :as answers :refer [flush! say stop]]
            [quorate.tools.http :as http]
            [quorate.tools.keys :as keys]))

(set! *warn-on-reflection* true)

(defn- key-target [{:keys [keyspace options]} k & {:as parameters}]
  (keys/key-target keyspace k (assoc parameters :while (options "--while"))))

(defn- shown-key [{:keys [keyspace]} entry]
  (tables/key-text keyspace (:key entry) (:key-base64 entry)))

(defn- present-cursor [{:keys [keyspace] :as context} prefix]
  (-> (ask context "GET" (http/target "/_changes" {:prefix prefix, :keys keyspace, :after "now"}))
      requests/json-body
      (get "next")))

(defn- replacing-cursor
  "The cursor that is to replace the one in `file`. Only a server can tell that one from a password, say."
  [{:keys [keyspace] :as context} prefix file]
  (let [old    (cursor-file/load! file)
        cursor (present-cursor context prefix)]
    (when old
      (answers/explaining (constantly (str file " is unchanged; pass another --cursor-file, or delete it."))
                          #(ask context "GET" (http/target "/_changes" {:prefix prefix, :keys keyspace, :after old}))))
    cursor))

(defn list-keys
  "Prints all keys; with `--json` one answer of the server in each line. Then saves the cursor from before the first."
  [{{file "--cursor-file"} :options, :as context} [prefix]]
  (let [cursor (when file (replacing-cursor context prefix file))]
    (requests/show-pages context "/_keys" {:limit 1000, :prefix prefix} #(map (partial shown-key context) (:keys %)))
    (when file
      (cursor-file/save! file cursor))))

(defn get-key [{:keys [json?] :as context} [k]]
  (let [answer (ask context "GET" (key-target context k))
        value  (http/content answer)]
    (if json?
      ;; Loaded on demand: it requires tools.logging, which a server must configure first.
      (say context
           (merge {:key k, :revision (:revision answer)}
                  (if (= "application/edn" (:type answer))
                    {:edn (String. value "UTF-8")}
                    ((requiring-resolve 'quorate.ring.formats.values/as-json) value))))
      (.writeBytes System/out value))))

(defn put-key [{:keys [keyspace] :as context} [k value]]
  (when (and (arguments/edn? context) (nil? keyspace))
    (stop 2 "Raw keys hold only bytes; use --value edn with --keys text or --keys edn."))
  (let [target (key-target context k :ttl (arguments/whole context "--ttl" 1 nil))]
    (say context {:key k, :revision (:revision (ask context "PUT" target (arguments/upload context value)))})))

(defn ttl [{:keys [keyspace] :as context} [k]]
  (requests/show context (http/target (str "/_ttl/" (http/escaped k)) {:keys keyspace})
                 (fn [{:keys [ttl-ms expires-at]}]
                   [(if ttl-ms (quot (+ (long ttl-ms) 999) 1000) (or expires-at "none"))])))

(defn- empty-prefix? [keyspace prefix]
  (if (= "edn" keyspace)
    (contains? #{nil "" []} (try (edn/read-string {:eof nil, :default tagged-literal} prefix)
                                 (catch RuntimeException e (stop 2 "--prefix is not valid EDN: " (ex-message e) "."))))
    (= "" prefix)))

(defn- delete-range [{:keys [keyspace options] :as context} selection]
  (let [target  #(http/target "/_keys" (assoc selection :keys keyspace, :while (options "--while"), :cursor %))
        deleted (atom 0)
        summary #(str "Deleted " (tables/amount @deleted "key"))]
    (answers/explaining
     #(when (pos? (long @deleted)) (str (summary) " before that."))
     #(progress/showing "Deleting" (fn [report!]
                                     (loop [cursor nil]
                                       (let [result (data context "DELETE" (target cursor) nil)]
                                         (report! {:keys (swap! deleted + (:deleted result))})
                                         (when (:more result)
                                           (recur (:next result))))))))
    (say context {:deleted @deleted} (str (summary) "."))))

(def ^:private ^:const sample-size 5)

(defn- say-would-delete [context n sample]
  (apply say context {:would-delete n, :sample sample}
         (str "Would delete " (tables/amount n "key") (if (seq sample) ":" "."))
         (concat (map #(str "  " (shown-key context %)) sample) (when (< (count sample) (long n)) ["  ..."]))))

(defn- preview-range
  "It only lists the keys, which works with any server. One that ignored a parameter for dry runs would delete them."
  [{:keys [keyspace] :as context} {:keys [prefix]}]
  (let [pages (iteration #(data context (http/target "/_keys" {:prefix prefix, :keys keyspace, :limit 1000, :cursor %}))
                         :kf :next)
        add   (fn [report! [n sample] {found :keys, :as page}]
                (let [n (+ (long n) (count found))]
                  (report! {:keys n})
                  [n (into sample (map #(dissoc % :revision)) (take (- sample-size (count sample)) found)) page]))
        [n sample last-page] (progress/showing "Counting" #(reduce (partial add %) [0 []] pages))]
    (say-would-delete context n sample)
    (answers/hint context last-page)))

(defn- delete-one [context k]
  (ask context "DELETE" (key-target context k))
  (say context {:deleted k}))

(defn- preview-one [{:keys [keyspace] :as context} k]
  (ask context "GET" (keys/key-target keyspace k nil))
  (say-would-delete context 1 [{:key k}]))

(defn delete-key [{:keys [keyspace] {prefix "--prefix", all? "--all", dry? "--dry-run"} :options, :as context} [k]]
  (let [[one many] (if dry? [preview-one preview-range] [delete-one delete-range])]
    (cond (not= 1 (count (remove nil? [k prefix all?]))) (stop 2 "Specify one of KEY, --prefix PREFIX and --all.")
          k                               (one context k)
          all?                            (many context {:all true})
          (empty-prefix? keyspace prefix) (stop 2 "The prefix is empty; to delete every key, use --all.")
          :else                           (many context {:prefix prefix}))))

(defn watch
  "Prints changes, one in each line, until it is interrupted or nobody reads them. Ends with status 3 if all
  servers are cut off. A cursor is saved only after the changes before it were printed."
  [{:keys [keyspace] {file "--cursor-file"} :options, :as context} [prefix]]
  (let [selection {:prefix prefix, :keys keyspace}]
    (loop [after (if file
                   (or (cursor-file/load! file) (doto (present-cursor context prefix) (->> (cursor-file/save! file))))
                   (:next (data context (http/target "/_changes" selection))))]
      (let [{:keys [changes compacted next]} (requests/long-poll context "/_changes" (assoc selection :after after))]
        (when compacted
          (say context {:type "compacted"} "... some changes were missed"))
        (doseq [{:keys [type revision] :as change} changes]
          (say context change (str revision " " type " " (shown-key context change) " " (tables/payload change))))
        (flush!)
        (when (and file (not= after next))
          (cursor-file/save! file next))
        (recur next)))))
