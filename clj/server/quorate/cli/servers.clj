(ns quorate.cli.servers
  "Commands that ask a running server. Each takes the context, see `quorate.cli`, and its arguments."
  (:require [clojure.string :as str]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.failover :as failover]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :refer [ask data show]]
            [quorate.cli.tables :as tables]
            [quorate.tools.answers :refer [flush! say status-of stop warn]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

;; --- members

(def ^:private poll-ms "The polling interval." 200)

(def ^:private election-seconds "How long `status` waits for a leader." 3)

(defn- await-health
  "Returns `[answer]` as soon as a server is healthy, or `[nil failure]` after `seconds`."
  [context seconds]
  (let [deadline (+ (System/nanoTime) (* 1000000000 (long seconds)))]
    (loop []
      (let [[answer failure :as result] (try [(ask context "GET" "/_health")]
                                             (catch clojure.lang.ExceptionInfo e [nil e]))]
        (if (or answer (= 2 (status-of failure)) (< deadline (System/nanoTime)))
          result
          (do (Thread/sleep (long poll-ms))
              (recur)))))))

(defn health
  "Prints ok and any warnings, after up to `--wait` seconds; otherwise ends with the reason."
  [context []]
  (let [[answer failure] (await-health context (arguments/whole context "--wait" 0 0))
        warnings         (re-seq #"(?m)^warning: .*" (http/text (or answer (throw failure))))]
    (apply say context (cond-> {:healthy true} warnings (assoc :warnings warnings)) "ok" warnings)))

(defn- evidently-available?
  "Whether a majority of the voters, including the leader, report that leader, and every partition has one."
  [{:keys [leader members partitions]}]
  (let [own       (:status (first members))
        voters    (map :name (filter :voter (:members own)))
        following (set (for [{:keys [name status]} members :when (= leader (:leader status))] name))]
    (and (following leader) (< (count voters) (* 2 (count (filter following voters))))
         (every? :leader partitions) (not (:writes-refused own)))))

(defn- blocked-majority
  "A sentence if stalls or a lack of space leave the cluster or a partition without a majority that accepts writes.
  `/_health` misses that, because it only reads."
  [{:keys [members partitions]}]
  (let [reachable (into {} (for [{:keys [name reachable status]} members :when reachable] [name status]))
        blocked?  (fn [servers unfit?]
                    (let [up (map reachable (filter #(contains? reachable %) servers))]
                      (and (some unfit? up) (<= (* 2 (count (remove unfit? up))) (count servers)))))
        voters    (distinct (map :name (filter :voter (:members (:status (first members))))))
        blocked   (fn [unfit?]
                    (seq (for [{number :partition, :keys [servers joining leaving]} partitions
                               :when (blocked? (concat (remove (set joining) servers) leaving) #(unfit? % number))]
                           number)))
        stalled?  (fn [status number] (some #{number} (:stalled-partitions status)))
        stalled   (blocked stalled?)
        full      (blocked #(or (:out-of-space %1) (stalled? %1 %2)))
        advice    ". Writes that add data are refused; delete data, or raise the quota or the disk's size."]
    (cond (blocked? voters :stalled) "Too many voters have a stalled or failing disk."
          stalled (str "Too many replicas of these partitions are stalled or failing: " (str/join ", " stalled) ".")
          full    (str "Too many replicas of these partitions are out of space: " (str/join ", " full) advice)

          (and (empty? partitions) (blocked? voters (some-fn :out-of-space :stalled)))
          (str "Too many voters are out of space" advice))))

(defn status
  "Prints the cluster's status. Members may just be slow to report, so in case of doubt `/_health` decides."
  [context []]
  (let [found            (data context "/_cluster")
        [answer failure] (when-not (evidently-available? found)
                           (await-health (failover/only context @(:current context)) election-seconds))
        found            (if answer (data context "/_cluster") found)
        reason           (if failure (ex-message failure) (blocked-majority found))]
    (apply say context (assoc found :available (nil? reason)) (tables/cluster found))
    (when reason
      (stop 3 "No majority is available for writes. " reason))))

(defn explain [context []]
  (show context "/_explain" tables/events))

(defn- member-path [server & more]
  (apply str "/_members/" (http/escaped server) more))

(def ^:private join-ms "How long a server waits for a replacement to join." 60000)

(defn- await-change
  "Repeats a request while its change is in progress. A removed member ends with 404."
  [context method path]
  (let [answer (ask context method path {:slow-ms join-ms})]
    (when (= 202 (:status answer))
      (warn (str/trim (http/text answer)))
      (while (= 202 (:status (ask context method path {:also 404, :repeat? true, :slow-ms join-ms})))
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

;; --- storage

(defn- compact-server [context server]
  (let [context (failover/only context server)
        {:keys [error bytes-before bytes-after] :as result}
        (progress/showing "Compacting" (fn [report!]
                                         (loop [state (data context "POST" "/_compact" {:repeat? true})]
                                           (if (:running state)
                                             (do (report! (dissoc state :keys))
                                                 (Thread/sleep (long poll-ms))
                                                 (recur (data context "/_compact")))
                                             state))))]
    (when (or error (nil? bytes-after))
      (stop 1 (or error "The server restarted meanwhile; try again.")))
    (say context (assoc result :server server)
         (str "Compacted " server " from " (tables/size bytes-before) " to " (tables/size bytes-after) "."))))

(defn compact
  "Compacts each listed server in turn, even if some fail."
  [{:keys [servers] :as context} []]
  (let [statuses (mapv #(try (compact-server context %)
                             0
                             (catch clojure.lang.ExceptionInfo e
                               (warn (str "Compacting " % " failed. " (ex-message e)))
                               (or (status-of e) (throw e))))
                       servers)]
    (flush!)
    (stop (reduce max statuses))))
