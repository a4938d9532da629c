(ns quorate.ring.api.partition-recovery
  "`/_partitions/N/recover`: lists the surviving replicas of a partition, and recovers it."
  (:require [clojure.java.io :as io]
            [quorate.ring.futures :refer [then]]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.view-store :as view-store]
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

(defn- options [node query]
  (let [{:strs [survivor backup revision] :as given}
        (request/parameters query ["force" "survivor" "backup" "empty" "revision"])]
    (when-not (request/flag "force" (given "force"))
      (request/refuse 409 "Recovery can lose acknowledged writes. List the survivors with GET, then add force=true."))
    (cond-> {:timeout-ms recovery-ms}
      survivor                               (assoc :server survivor)
      backup                                 (assoc :backup (backup-file node backup))
      (request/flag "empty" (given "empty")) (assoc :empty? true)
      revision (assoc :revision (request/whole "revision" revision 1 Long/MAX_VALUE nil)))))

(defn handlers
  "The route's handlers by method. `(number)` returns the partition's number, or rejects the request."
  [store number query]
  (let [node    (view-store/node store)
        respond (fn [n force? opts] (then (spi/recover-partition! node n force? opts) #(response/json 200 %)))]
    {:get  {:answer #(do (request/no-query query) (respond (number) false {:timeout-ms survey-ms}))}
     :post {:answer #(respond (number) true (options node query))}}))
