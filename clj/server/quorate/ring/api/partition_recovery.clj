(ns quorate.ring.api.partition-recovery
  "`/_partitions/N/recover`: lists the surviving replicas of a partition, and recovers it."
  (:require [clojure.java.io :as io]
            [quorate.impl.futures :refer [then]]
            [quorate.ring.api.partitions :as partitions]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(def ^:private survey-ms "Long enough to give up on unreachable servers." 30000)
(def ^:private recovery-ms 600000)

(defn- backup-file
  "Callers must not make the server read files outside its data directory."
  [node file-name]
  (let [file (when (re-matches #"\w[\w.-]{0,200}" file-name) (io/file (:data-dir (spi/settings node)) file-name))]
    (when-not (and file (.isFile file))
      (request/refuse 400 "Copy the backup into this server's data directory, and specify its file name alone."))
    (str file)))

(defn- options [node {:keys [route query-string]}]
  (let [{:strs [survivor backup revision] :as given} (request/parameters query-string (:query-names route))]
    (when-not (request/flag "force" (given "force"))
      (request/refuse 409 "Recovery can lose acknowledged writes. List the survivors with GET, then add force=true."))
    (cond-> {:timeout-ms recovery-ms}
      survivor                               (assoc :server survivor)
      backup                                 (assoc :backup (backup-file node backup))
      (request/flag "empty" (given "empty")) (assoc :empty? true)
      revision (assoc :revision (request/whole "revision" revision 1 Long/MAX_VALUE nil)))))

(defn with-node
  "`context` with its store's `:node`."
  [{:keys [store] :as context} _]
  (assoc context :node (:kv store)))

(defn- number [{:keys [store]} {:keys [path-params]}]
  (:partition (partitions/described store (:number path-params))))

(defn survivors
  "A future of the response with a partition's surviving replicas."
  [{:keys [node] :as context} request]
  (then (spi/recover-partition! node (number context request) false {:timeout-ms survey-ms}) #(response/json 200 %)))

(defn recover!
  "Like [[survivors]], and recovers the partition. An unknown one is reported before any mistake in the query."
  [{:keys [node] :as context} request]
  (then (spi/recover-partition! node (number context request) true (options node request)) #(response/json 200 %)))
