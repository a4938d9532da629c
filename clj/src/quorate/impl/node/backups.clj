(ns quorate.impl.node.backups
  "The state of a running cluster as a file: a snapshot that has everything acknowledged before."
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

(def ^:private attempts-max "How often the newest snapshot may be replaced before it is open." 8)

(defn- newest
  "The newest snapshot, open: a newer one may take its place meanwhile."
  ^FileChannel [rt]
  (loop [attempts attempts-max]
    (let [path  (String. (node/control rt wire/op-snapshot-path (byte-array 0)) StandardCharsets/UTF_8)
          found (try (FileChannel/open (.toPath (File. path)) (into-array OpenOption [StandardOpenOption/READ]))
                     (catch NoSuchFileException e
                       (when (= 1 attempts) (throw e))))]
      (or found (recur (dec (long attempts)))))))

(defn- written
  "The backup that the engine names in `payload`, open. Its file is gone once that is closed."
  [payload]
  (let [in    (wire/buffer payload)
        index (.getLong in)
        path  (.toPath (File. ^String (wire/take-text in (.remaining in))))]
    {:index index, :channel (FileChannel/open path (into-array OpenOption [StandardOpenOption/READ StandardOpenOption/DELETE_ON_CLOSE]))}))

(defn- check-agreed!
  "Throws ex-info `:raft/unavailable` if this server's state is known to be wrong."
  [rt]
  (let [{:keys [name diverged]} (node/status rt)]
    (when (some #(= name (:server %)) diverged)
      (throw (errors/error :raft/unavailable (str "The state of " name " differs from the majority's; take the backup from another server."))))))

(defn open!
  "A CompletableFuture of `{:index n :channel c}`, a snapshot of the whole cluster, open for reading. The caller closes it. Throws like [[check-agreed!]]."
  ^CompletableFuture [rt timeout-ms]
  (when (get-in rt [:config :state-machine])
    (throw (errors/error :raft/no-snapshots "A :state-machine keeps its own snapshots: back up those.")))
  (check-agreed! rt)
  (if (partitions/partitioned? rt)
    (node/request! rt wire/backup :backup (byte-array 0) (node/check-timeout timeout-ms) written)
    (-> ^CompletableFuture (node/barrier! rt {:timeout-ms timeout-ms})
        (.thenCompose (reify Function (apply [_ _] (node/snapshot! rt timeout-ms))))
        (.thenApply (reify Function (apply [_ index] {:index index, :channel (newest rt)}))))))
