(ns quorate.cli.servers
  "Commands that ask a running server. Each takes the context, see `quorate.cli`, and its arguments."
  (:require [clojure.string :as str]
            [quorate.cli.answers :refer [ask data say show stop whole]]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.http :as http]
            [quorate.cli.tables :as tables]))

(set! *warn-on-reflection* true)

;; --- members

(def ^:private poll-ms "The polling interval." 200)

(defn health
  "Prints ok and any warnings, after up to `--wait` seconds; otherwise ends with the reason."
  [context []]
  (let [seconds  (arguments/whole context "--wait" 0 0)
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
