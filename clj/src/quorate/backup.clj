(ns quorate.backup
  "Backups of a running cluster, and new clusters from a backup or from what a disaster left over.

      (backup/save! node \"monday.backup\")             ; the state of the whole cluster, from any node
      (backup/restore! \"monday.backup\" \"data/a\")       ; then start a node there: it founds a new cluster

      (backup/recover! \"data/b\")                       ; the majority is gone for good, and this directory is left

  The node that is started next in such a directory founds a new cluster, alone, under whatever name and address it is given. The others join it with empty
  directories and `:join? true`; a store with partitions needs its former `:replicas` and `:split-at`. Later releases read the backups of earlier ones.

  The new cluster's revisions skip ahead, to a number derived from that node's clock, so that none is used twice.

  The groups of `quorate.raft/start-group` are not in their node's backup: save each by itself, and restore it into `group-NAME` in the node's directory."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.config.options :as options]
            [quorate.impl.machine.archive :as archive]
            [quorate.impl.machine.backup-files :as backup-files]
            [quorate.impl.node.backups :as backups]
            [quorate.impl.node.partitions :as partitions])
  (:import (java.io OutputStream)
           (java.nio.channels Channels FileChannel)))

(set! *warn-on-reflection* true)

(def ^:private groups-warning
  "Logged once per process."
  (delay (log/warn "A node's backup does not include its groups; back up each of (quorate.raft/groups node) too.")))

(defn- left-out [rt]
  (when-let [groups (keys @(:groups rt))]
    @groups-warning
    {:groups-left-out (vec groups)}))

(defn save!
  "Writes the state of the cluster to `target`, a file or an OutputStream. It has every write that was acknowledged before the call, and nothing half-way.
  Blocks, while the node goes on. A file appears when its checksums hold and it is on the disk. Returns `{:index :bytes}`, and `:groups-left-out` with their names if groups run
  beside the node.

  A store with partitions is saved one partition after the other, first to a file in the node's data directory.

  `opts`: `:timeout-ms`, for the snapshot (60000; with partitions 600000 for all of them). Throws ex-info `:raft/no-snapshots` for a
  `:state-machine`, which keeps its own snapshots; `:raft/unavailable` if this node is `:diverged`; and like `quorate.raft/sync` and `quorate.raft/snapshot!`."
  ([node target] (save! node target nil))
  ([node target opts]
   (let [opts (options/check! `save! #{:timeout-ms} opts)
         rt   (or (:quorate.raft/runtime node) (throw (errors/error :raft/invalid "The backup is that of a running node.")))
         {:keys [index ^FileChannel channel]} @(backups/open! rt (:timeout-ms opts (if (partitions/partitioned? rt) 600000 60000)))]
     (with-open [channel channel]
       (if (instance? OutputStream target)
         (io/copy (Channels/newInputStream channel) target)
         (backup-files/write! (Channels/newInputStream channel) target))
       (merge {:index index, :bytes (.size channel)} (left-out rt))))))

(defn restore!
  "Puts the state in the file `backup` into the directory `dir`, which may exist but not have data. Returns `{:index n}`. Throws ex-info `:raft/corrupt` if the
  backup is damaged, `:raft/invalid` if there is data in `dir`; then nothing changed.

  `opts`: `:revision`, after which the new cluster continues, for a machine whose clock is wrong. It must be above every
  revision that was ever used. Throws `:raft/invalid` if it, or the clock, is behind the backup or too close to 2^53."
  ([backup dir] (restore! backup dir nil))
  ([backup dir opts]
   {:index (archive/restore! backup dir (:revision (options/check! `restore! #{:revision} opts)))}))

(defn survey
  "What a new cluster would begin with that is founded from the data directory `dir` of a stopped server:

      :server           whose it is
      :last-entry       the last entry of its log; later ones are lost
      :time-ms          when the last writes in it were sent, in ms since 1970
      :committed-entry  up to where it knows that the majority had the entries. The rest stays, too; some of it may not have been acknowledged
      :groups           the names of the groups in it; each goes on with what this server has of it"
  [dir]
  (archive/recover! dir false nil))

(defn recover!
  "Has the node that is started next in the data directory `dir` found a new cluster, because the majority of its former one is gone for good. Returns what
  [[survey]] returns. Take the server with the highest `:last-entry`. The former cluster must not come back: its servers refuse the new one's.

  That node replaces its log by a snapshot. `opts`: `:revision`, as for [[restore!]]."
  ([dir] (recover! dir nil))
  ([dir opts]
   (archive/recover! dir true (:revision (options/check! `recover! #{:revision} opts)))))

(defn confirm-copy!
  "States that the data directory `dir` was copied while its server was stopped, and that the original has not been
  started since. A server that could not prove this by itself then resumes as the same member, with its groups and
  partitions. If the statement is false, acknowledged writes can be lost.

  Returns true, or false if `dir` is not a copy. Throws ex-info `:raft/locked` while a server uses `dir`,
  `:raft/invalid` if it is not a data directory."
  [dir]
  (archive/confirm-copy! dir))

(defn verify
  "Checks all files in the data directory `dir` of a stopped server, or a backup, and changes nothing. Returns `[{:part :ok? :found} ..]`, with a sentence in `:found`."
  [dir]
  (mapv #(cond-> % (and (:ok? %) (= "backup" (:part %))) (update :found split-keys/in-words)) (archive/verify dir)))
