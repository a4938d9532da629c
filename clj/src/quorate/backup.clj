(ns quorate.backup
  "Online backup, restore and disaster recovery.

      (backup/save! node \"monday.backup\")          ; the whole cluster's state, from any node
      (backup/restore! \"monday.backup\" \"data/a\")   ; a node started there bootstraps a new cluster
      (backup/recover! \"data/b\")                   ; quorum is lost for good, but this directory survived
      (backup/recover-partition! store 3)          ; only one partition has lost its quorum

  The next node started in a restored or recovered directory bootstraps a new single-node cluster, under any name and
  address. The others join it with empty directories and `:join? true`. A store that was created with `:replicas` or
  `:split-at` needs them again. Newer releases can read older backups. The new cluster's revisions jump to a number
  derived from that node's clock, so no revision is reused.

  A node's backup includes the groups that `quorate.raft/start-group` has started on it. A group's own backup is
  restored into `group-NAME` in the node's directory.

  [[save!]], [[restore!]] and [[verify]] take the option `:progress-fn`. It is called on the caller's thread, about ten
  times a second, with `{:phase :done :total}`: the name of the current phase and its bytes. A total of 0 is unknown."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.config.options :as options]
            [quorate.impl.machine.archive :as archive]
            [quorate.impl.machine.backup-files :as backup-files]
            [quorate.impl.machine.backup-format :as backup-format]
            [quorate.impl.machine.gzip :as gzip]
            [quorate.impl.machine.progress :as progress]
            [quorate.impl.machine.snapshot-check :as snapshot-check]
            [quorate.impl.node.backups :as backups]
            [quorate.impl.node.partitions :as partitions])
  (:import (clojure.lang ExceptionInfo)
           (java.io InputStream OutputStream)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(defn- runtime [node what]
  (or (:quorate.raft/runtime node)
      (throw (errors/error :raft/invalid (str what " needs a running node or store as its first argument.")))))

(defn- named
  "`path`, unless it is empty, as from an unset variable: that would mean the working directory."
  [path]
  (when (= "" (str path))
    (throw (errors/error :raft/invalid "The path is empty; name a file or directory, or write . for the current one.")))
  path)

(defn- open-snapshot [rt timeout-ms progress-fn]
  (let [several? (or (partitions/partitioned? rt) (seq (some-> (:groups rt) deref)))
        opened   (backups/open! rt (or timeout-ms (if several? 600000 60000)))]
    (when progress-fn
      (progress/follow! (:handle rt) opened progress-fn))
    @opened))

(defn- record!
  "The backup is good even if this fails, for example because the node has closed meanwhile."
  [rt time-ms]
  (try (backups/record! rt time-ms)
       (catch ExceptionInfo e
         (log/warn "The backup is complete, but the cluster's status will not show it:" (ex-message e)))))

(defn save!
  "Writes a consistent backup of the cluster to `target`, a file or an OutputStream. It includes every write
  acknowledged before the call. Blocks the caller; the node keeps serving. A file appears only after it has been
  verified and synced. Once the backup is complete, all members report its time as `:last-backup-ms` in their status.

  Returns `{:index :bytes}`, plus `:disputed? true` if the backup is [[disputed?]]. A partitioned store is saved as of
  one moment, which pauses its writes briefly, through a temporary file in the node's data directory. A store whose disk
  has no room for that, or for a snapshot, is streamed instead. The node's groups are saved one after another; if one
  cannot be, or has data here but does not run, the backup fails and names it.

  `opts`: `:timeout-ms` for the snapshots (default 60000, or 600000 with partitions or groups).

  Throws ex-info `:raft/no-snapshots` for a `:state-machine`, which manages its own snapshots, `:raft/unavailable` if
  this node's state differs from the majority's, `:raft/corrupt` if its snapshot is damaged, and the errors of
  `quorate.raft/sync` and `quorate.raft/snapshot!`."
  ([node target] (save! node target nil))
  ([node target opts]
   (let [opts (options/check! `save! #{:timeout-ms :progress-fn} opts)
         rt   (runtime node "A backup")
         _    (when-not (instance? OutputStream target) (named target))
         f    (progress/guarded (:progress-fn opts))
         {:keys [index time-ms disputed?] :as opened} (open-snapshot rt (:timeout-ms opts) f)
         {:keys [stream bytes]}                       (backups/content opened)
         size (with-open [^InputStream stream stream]
                (if (instance? OutputStream target)
                  (backup-files/copy! stream target {:progress-fn f, :total bytes})
                  (do (backup-files/write! stream target {:progress-fn f, :total bytes})
                      (.length (io/file target)))))]
     (record! rt time-ms)
     (when disputed?
       (log/warn "The backup is disputed: the members' states differ, and no majority shows which is right."
                 "It has this server's; keep your earlier backups."))
     (cond-> {:index index, :bytes size} disputed? (assoc :disputed? true)))))

(defn restore!
  "Restores `backup`, a file or an InputStream, into `dir`, which may exist but must not contain data. Returns
  `{:index n}`. Changes nothing and throws ex-info `:raft/corrupt` if the backup is damaged, or `:raft/invalid` if `dir`
  contains data. Each group in the backup is restored too, and continues once it is started there. A stream stays open.
  It is first copied to a temporary file in `dir`, and so is a gzipped backup.

  `opts`: `:revision`, the revision the new cluster continues from, for machines with a wrong clock. It must exceed
  every revision ever used. Throws `:raft/invalid` if it (or the clock) is behind the backup or too close to 2^53."
  ([backup dir] (restore! backup dir nil))
  ([backup dir opts]
   (let [{:keys [revision progress-fn]} (options/check! `restore! #{:revision :progress-fn} opts)
         f (progress/guarded progress-fn)]
     {:index (backup-files/with-plain-file backup {:restore-into (named dir), :progress-fn f}
                                           #(archive/restore! % dir revision f))})))

(defn- stamp [backup]
  (with-open [in (io/input-stream (io/file backup))]
    (gzip/unpacking in backup-format/stamp)))

(defn taken-at
  "The Instant at which the file `backup` was taken: it has every write acknowledged before then. Nil if the file does
  not record that, as before release 0.5.0. Reads only its header; throws ex-info `:raft/corrupt` if that is damaged."
  [backup]
  (some-> (:time-ms (stamp backup)) Instant/ofEpochMilli))

(defn disputed?
  "Whether the file `backup` was taken while the members' states differed, and no majority showed which was right. It
  then has the state of the server that took it, which may be wrong. Reads and throws like [[taken-at]]."
  [backup]
  (boolean (:disputed? (stamp backup))))

(defn survey
  "A dry run of [[recover!]]. Describes what a cluster bootstrapped from the stopped server's `dir` would contain:

      :server            the server that owns the directory
      :last-entry        the last entry in its log; later entries are lost
      :time-ms           when its last writes were submitted, in epoch milliseconds
      :committed-entry   the last entry it knows to be committed; later ones are kept, acknowledged or not
      :groups            the names of its groups, each of which is recovered from this server's copy

  For a partitioned store also:

      :partitions           the numbers of those in `dir`
      :missing-partitions   `{:partition :servers}` for each of the others
      :warning              what a recovery risks, including the loss of keys that a split moved"
  [dir]
  (archive/recover! (named dir) false nil))

(defn recover!
  "Recovers from permanent loss of quorum: the next node started in `dir` replaces its log with a snapshot and
  bootstraps a new cluster. Returns the same as [[survey]]. Choose the server with the highest `:last-entry`. Do not
  restart the old cluster; its servers can still form a quorum. `opts`: `:revision`, as for [[restore!]].

  Throws ex-info `:raft/invalid` if `dir` lacks partitions: first copy their `group-partition-N` directories into it
  from other stopped survivors. With `:partial? true` they stay unavailable until [[recover-partition!]] instead. Also
  throws if `dir` missed part of a split and would lose the keys that it moved, unless `:lose-moved-keys?` is true. A
  transaction across partitions may remain applied in only some of them."
  ([dir] (recover! dir nil))
  ([dir opts]
   (archive/recover! (named dir) true (options/check! `recover! #{:revision :partial? :lose-moved-keys?} opts))))

(defn survey-partition
  "A dry run of [[recover-partition!]]. Describes what is left of partition `number`:

      :partition     its number
      :leader        its leader, or nil; with one, it needs no recovery
      :survivors     `{:server :term :last-entry :revision :keys :outdated?}` for each reachable replica, best first;
                     an outdated one was set aside by an earlier recovery
      :unreachable   those of its servers that did not answer
      :warning       what a recovery risks

  `opts`: `:timeout-ms`. Throws ex-info `:raft/invalid` for an unknown partition or a client, and `:raft/unavailable` if
  the cluster itself has no quorum."
  ([store number] (survey-partition store number nil))
  ([store number opts]
   @(backups/recover-partition! (runtime store "A recovery") number false
                                (options/check! `survey-partition #{:timeout-ms} opts))))

(defn recover-partition!
  "Recovers partition `number` from permanent loss of quorum, while the rest of the store keeps serving. Blocks until it
  has a leader, and returns what [[survey-partition]] found before. Its revisions jump ahead, its watches get
  `:compacted`, and the ephemeral keys of clients expire.

  Acknowledged writes can be lost, and a transaction across partitions may remain applied in only some of them. The
  lost servers must stay off: until they reach the cluster, they can form a quorum of the old partition.

  The data comes from the best survivor, unless `opts` has one of:

      :server   the survivor to use
      :backup   a backup file of this store, which this server reads
      :empty?   true to continue without the partition's keys

  Other `opts`: `:revision`, as for [[restore!]], and `:timeout-ms` (600000). Throws like [[survey-partition]], and
  ex-info `:raft/invalid` if the partition has a leader or no such survivor, `:raft/corrupt` for a damaged backup, and
  `:raft/command-timeout`, after which the recovery may continue."
  ([store number] (recover-partition! store number nil))
  ([store number opts]
   (let [opts (options/check! `recover-partition! #{:server :backup :empty? :revision :timeout-ms} opts)]
     @(backups/recover-partition! (runtime store "A recovery") number true opts))))

(defn confirm-copy!
  "States that the data directory `dir` was copied while its server was stopped, and that the original has not been
  started since. A server that could not prove this by itself then resumes as the same member, with its groups and
  partitions. If the statement is false, acknowledged writes can be lost.

  Returns true, or false if `dir` is not a copy. Throws ex-info `:raft/locked` while a server uses `dir`,
  `:raft/invalid` if it is not a data directory."
  [dir]
  (archive/confirm-copy! (named dir)))

(defn- verify-plain [path progress-fn]
  (let [parts (archive/verify path progress-fn)]
    (into (mapv #(cond-> % (and (:ok? %) (= "backup" (:part %))) (update :found split-keys/in-words)) parts)
          (snapshot-check/failures path parts))))

(defn verify
  "Verifies a backup, or all files in a stopped server's data directory, without modifying them. Returns
  `[{:part :ok? :found} ..]`, where `:found` describes the result. The parts of a group begin with its name and a slash.
  A gzipped backup is unpacked to a temporary file.

  The newest snapshot of a reducer is also parsed. If it cannot be loaded, as with equal keys in a map, there is a
  failed part \"contents\". That check does not cover your record classes and `:readers`."
  ([dir] (verify dir nil))
  ([dir opts]
   (let [f (progress/guarded (:progress-fn (options/check! `verify #{:progress-fn} opts)))]
     (try (backup-files/with-plain-file dir {:progress-fn f} #(verify-plain % f))
          (catch ExceptionInfo e
            (if (and (= :raft/corrupt (:error (ex-data e))) (gzip/packed? dir))
              [{:part "backup", :ok? false, :found (ex-message e)}]
              (throw e)))))))
