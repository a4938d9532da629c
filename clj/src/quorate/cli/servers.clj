(ns quorate.cli.servers
  "Commands that ask a running server. Each takes the context, see `quorate.cli`, and its arguments."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.cli.answers :refer [ask data flush! say show stop whole]]
            [quorate.cli.http :as http]
            [quorate.cli.tables :as tables]
            [quorate.ring.json :as json]))

(set! *warn-on-reflection* true)

;; --- keys

(defn- key-path [k]
  (when (or (contains? #{"" "metrics"} k) (str/starts-with? k "_"))
    (stop 1 "Invalid key " (pr-str k) ": the empty key, metrics and keys that start with _ are reserved."))
  (str "/" (http/escaped k)))

(defn list-keys
  "Prints all keys; with `--json` one answer of the server in each line."
  [context [prefix]]
  (loop [cursor nil]
    (let [page (data context (str "/_keys?limit=1000&prefix=" (http/escaped (or prefix ""))
                                  (when cursor (str "&cursor=" cursor))))]
      (apply say context page (map #(tables/stored (:key %) (:key-base64 %)) (:keys page)))
      (flush!)
      (when-let [next (:next page)]
        (recur next)))))

(defn get-key [{:keys [json?] :as context} [k]]
  (let [answer (ask context "GET" (key-path k))
        value  (whole answer)]
    (if json?
      ;; Loaded on demand: it requires tools.logging, which a server must configure first.
      (say context
           (merge {:key k, :revision (:revision answer)} ((requiring-resolve 'quorate.ring.values/as-json) value)))
      (.writeBytes System/out value))))

(def ^:private value-bytes-max "The largest value that any server accepts." (* 8 1024 1024))

(defn- standard-input ^bytes []
  (let [octets (.readNBytes System/in (inc (int value-bytes-max)))]
    (when (< (long value-bytes-max) (alength octets))
      (stop 1 "The value has more than " value-bytes-max " bytes; store it in parts."))
    octets))

(defn put-key [context [k value]]
  (let [answer (ask context "PUT" (key-path k)
                    {:body (if (contains? #{nil "-"} value) (standard-input) (.getBytes ^String value "UTF-8"))})]
    (say context {:key k, :revision (:revision answer)})))

(defn delete-key [context [k]]
  (ask context "DELETE" (key-path k))
  (say context {:deleted k}))

(defn watch
  "Prints changes, one in each line, until it is interrupted or nobody reads them. Ends with status 3 if the
  server is cut off."
  [context [prefix]]
  (let [path (str "/_changes?prefix=" (http/escaped (or prefix "")))]
    (loop [after (:next (data context path))]
      (let [{:keys [changes compacted next]} (data context (str path "&wait=20&after=" after))]
        (when compacted
          (say context {:type "compacted"} "... some changes were missed"))
        (doseq [{:keys [type key key-base64 value base64 revision] :as change} changes]
          (say context change
               (str revision " " type " " (tables/stored key key-base64) " " (tables/stored value base64))))
        (flush!)
        (recur next)))))

;; --- members

(def ^:private poll-ms "The polling interval." 200)

(defn health
  "Prints ok and any warnings, after up to `--wait` seconds; otherwise ends with the reason."
  [{:keys [options] :as context} []]
  (let [seconds  (if-let [wait (options "--wait")]
                   (or (some-> (re-matches #"[0-9]{1,9}" wait) parse-long)
                       (stop 2 "--wait must be a number of seconds, not " wait "."))
                   0)
        deadline (+ (System/nanoTime) (* 1000000000 (long seconds)))]
    (loop []
      (let [[lines failed] (try [(str/split-lines (http/text (ask context "GET" "/_health")))]
                                (catch clojure.lang.ExceptionInfo e [nil e]))
            warnings       (seq (filter #(str/starts-with? % "warning: ") lines))
            result         (cond-> {:healthy true} warnings (assoc :warnings warnings))]
        (cond (nil? failed)                      (apply say context result "ok" warnings)
              (< deadline (System/nanoTime))     (throw failed)
              :else                              (do (Thread/sleep (long poll-ms))
                                                     (recur)))))))

(defn status [context []]
  (show context "/_cluster" tables/cluster))

(defn explain [context []]
  (show context "/_explain" tables/events))

(defn- member-path [server & more]
  (apply str "/_members/" (http/escaped server) more))

(defn- shell-word [text]
  (if (re-matches #"[\w.,:=/%-]+" text) text (str "'" (str/replace text "'" "'\\''") "'")))

(defn add-member
  "Servers join by themselves: prints how."
  [context [server]]
  (let [{:keys [members replicas split-at operations-only?]} (data context "/_cluster")
        ;; CLUSTER accepts no path prefix.
        members (filter #(re-matches #"https?://[^/]+" (str (:url %))) members)
        _       (when (or operations-only? (empty? members))
                  (stop 1 "This cluster is embedded in an application; start another instance of it with :join? true."))
        command (str "quorate serve --name " (shell-word server) " --join true --cluster "
                     (shell-word (str/join ","
                                           (map #(str (:name %) "=" (:url %)) (remove #(= server (:name %)) members))))
                     (some->> replicas (str " --replicas "))
                     (some->> (not-empty split-at) shell-word (str " --split-at ")))]
    (say context {:command command} "Run this on the new machine, with an empty directory:" (str "  " command))))

(defn- await-change
  "Repeats a request while its change is in progress. A removed member ends with 404."
  [context method path]
  (let [answer (ask context method path)]
    (when (= 202 (:status answer))
      (binding [*out* *err*]
        (println (str/trim (http/text answer))))
      (while (= 202 (:status (doto (ask context method path {:also 404}) whole)))
        (Thread/sleep (long poll-ms))))))

(defn remove-member [{:keys [force?] :as context} [server]]
  (await-change context "DELETE" (member-path server (when force? "?force=true")))
  (say context {:removed server} (str server " is no longer a member.")))

(defn replace-member [{:keys [force?] :as context} [server by]]
  (await-change context "POST" (member-path server "/replace?by=" (http/escaped by) (when force? "&force=true")))
  (say context {:removed server, :by by} (str by " replaced " server ".")))

(defn lead [context [server]]
  (ask context "POST" (member-path server "/lead"))
  (say context {:leader server} (str server " leads.")))

;; --- partitions

(defn- partition-number [text]
  (or (parse-long text) (stop 2 "Expected a partition number, not " text "; see quorate status.")))

(defn move [context [number & servers]]
  (let [number  (partition-number number)
        servers (mapcat #(str/split % #",") servers)]
    (await-change context "POST" (str "/_partitions/" number "/move?to=" (http/escaped (str/join "," servers))))
    (say context {:partition number, :servers servers}
         (str "Partition " number " is pinned to " (str/join ", " servers) "."))))

(defn unpin [context [number]]
  (let [number (partition-number number)]
    (ask context "POST" (str "/_partitions/" number "/unpin"))
    (say context {:unpinned number} (str "Partition " number " is unpinned."))))
