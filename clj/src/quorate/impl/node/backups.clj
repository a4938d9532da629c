(ns quorate.impl.node.backups
  "Online backups: snapshots that include every write acknowledged before the request."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions])
  (:import (java.io File)
           (java.nio.channels FileChannel)
           (java.nio.charset StandardCharsets)
           (java.nio.file NoSuchFileException OpenOption StandardOpenOption)
           (java.util.concurrent CompletableFuture)
           (java.util.function Function)))

(set! *warn-on-reflection* true)

(def ^:private attempts-max "Maximum attempts to open the newest snapshot." 8)

(defn- open-newest
  "Opens the newest snapshot, retrying if it is replaced concurrently."
  ^FileChannel [rt]
  (loop [attempts attempts-max]
    (let [path  (String. (node/control rt wire/op-snapshot-path (byte-array 0)) StandardCharsets/UTF_8)
          found (try (FileChannel/open (.toPath (File. path)) (into-array OpenOption [StandardOpenOption/READ]))
                     (catch NoSuchFileException e
                       (when (= 1 attempts) (throw e))))]
      (or found (recur (dec (long attempts)))))))

(defn- open-written
  "Opens the backup file named in `payload`. Closing the channel deletes the file."
  [payload]
  (let [in    (wire/buffer payload)
        index (.getLong in)
        path  (.toPath (File. ^String (wire/take-text in (.remaining in))))]
    {:index index,
     :channel (FileChannel/open path
                                (into-array OpenOption [StandardOpenOption/READ StandardOpenOption/DELETE_ON_CLOSE]))}))

(defn- check-agreed!
  "Throws ex-info `:raft/unavailable` if this server is known to have diverged."
  [rt]
  (let [{:keys [name diverged]} (node/status rt)]
    (when (some #(= name (:server %)) diverged)
      (throw (errors/error :raft/unavailable
                           (str "The state of " name
                                " differs from the majority's; take the backup from another server."))))))

(defn open!
  "A CompletableFuture of `{:index n :channel c}`, a snapshot of the whole cluster, open for reading. The caller closes
  it. Throws like [[check-agreed!]]."
  ^CompletableFuture [rt timeout-ms]
  (node/member rt "take a backup" "Take it on a member, or with `quorate backup`.")
  (when (get-in rt [:config :state-machine])
    (throw (errors/error :raft/no-snapshots "A :state-machine manages its own snapshots; back those up instead.")))
  (check-agreed! rt)
  (if (partitions/partitioned? rt)
    (node/request! rt wire/backup :backup (byte-array 0) (node/check-timeout timeout-ms) open-written)
    (-> ^CompletableFuture (node/barrier! rt {:timeout-ms timeout-ms})
        (.thenCompose (reify Function (apply [_ _] (node/snapshot! rt timeout-ms))))
        (.thenApply (reify Function (apply [_ index] {:index index, :channel (open-newest rt)}))))))
