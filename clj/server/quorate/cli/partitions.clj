(ns quorate.cli.partitions
  "Commands that split and recover partitions."
  (:require [clojure.string :as str]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :refer [ask data]]
            [quorate.cli.tables :as tables]
            [quorate.tools.answers :refer [say stop]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(def ^:private split-path "/_partitions/split")
(def ^:private ^:const poll-ms 300)
(def ^:private recovery-ms "How long a server waits for a recovery." 600000)

(defn- await-split
  "Polls until no split is running. Repeating the request instead would restart a cancelled split."
  [context report!]
  (when-let [{:keys [phase copied-bytes total-bytes]} (:split (data context "/_cluster"))]
    (report! {:phase (name phase), :done copied-bytes, :total total-bytes})
    (Thread/sleep poll-ms)
    (recur context report!)))

(defn- split! [{:keys [force?] :as context} k target]
  (let [path (http/target split-path
                          (assoc target :force force?, :replicas (arguments/whole context "--replicas" 1 nil)))]
    (progress/showing
     "Splitting"
     (fn [report!]
       (when (= 202 (:status (ask context "POST" path {:repeat? true})))
         (await-split context report!)
         (when-not (:exists (data context (http/target split-path target)))
           (stop 1 "The split was cancelled, failed, or timed out behind another; see quorate explain, and retry.")))))
    (say context {:split k} (str "A partition now starts at " k "."))))

(defn- cancel [context]
  (let [{:keys [cancelled] :as result} (data context "DELETE" split-path nil)]
    (say context result (if cancelled "The split is cancelled." "No split is in progress."))))

(defn split
  "Splits at a key, previews that, or cancels the running split."
  [{:keys [force? keyspace options] :as context} [k]]
  (cond
    (not= (nil? k) (contains? options "--cancel")) (stop 2 "Specify either a key or --cancel.")
    (and (nil? k) (options "--dry-run"))           (stop 2 "--dry-run needs a key.")
    (nil? k)                                       (cancel context)

    :else
    (let [target {:at (if (= "text" keyspace) (pr-str k) k), :edn (when keyspace true)}
          {:keys [differences] :as preview} (data context (http/target split-path target))
          lines  (map #(str "- " %) differences)]
      (cond (options "--dry-run")        (apply say context preview "The store can be split at this key." lines)
            (or force? (empty? lines))   (split! context k target)
            :else (stop 1 (str/join "\n" lines) "\nNothing was changed. To split anyway, rerun with --force.")))))

(defn- survivor-lines [{:keys [survivors unreachable]}]
  (concat (if (seq survivors)
            (tables/table (into [["SURVIVOR" "TERM" "LAST ENTRY" "REVISION" "KEYS" "OUTDATED"]]
                                (for [one survivors]
                                  (conj (mapv #(str (one %)) [:server :term :last-entry :revision :keys])
                                        (if (:outdated? one) "yes" "no")))))
            ["No reachable server has a replica."])
          (when (seq unreachable) [(str "Unreachable: " (str/join ", " unreachable))])))

(defn- advice [{:keys [leader survivors]}]
  (cond leader                        (str leader " leads this partition, so it needs no recovery.")
        (every? :outdated? survivors) "If its servers are lost for good, rerun with --force and --from FILE or --empty."
        :else                         "If its quorum is lost for good, rerun with --force to use the first survivor."))

(defn recover
  "Lists the survivors of `--partition`, and recovers it with `--force`."
  [{:keys [force? options] :as context}]
  (when (= "-" (options "--from"))
    (stop 2 "The server reads this backup itself: save it in the server's data directory, and give --from its name."))
  (let [number (arguments/whole context "--partition" 1 nil)
        path   (str "/_partitions/" number "/recover")
        source {:force true, :survivor (options "--survivor"), :backup (options "--from"), :empty (options "--empty")
                :revision (options "--revision")}
        found  (data context (if force? "POST" "GET") (cond-> path force? (http/target source)) {:slow-ms recovery-ms})]
    (apply say context (assoc found :recovered (boolean force?))
           (if force?
             [(str "Partition " number " is recovered.") (:warning found)]
             (concat (survivor-lines found) (when-not (:leader found) [(:warning found)]) [(advice found)])))))
