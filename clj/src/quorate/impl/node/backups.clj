(ns quorate.impl.node.backups
  "Online backups: snapshots that include every write acknowledged before the request. Online recovery of a
  partition."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.futures :as futures]
            [quorate.impl.machine.backup-format :as backup-format]
            [quorate.impl.machine.gzip :as gzip]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.node.snapshots :as snapshots]
            [quorate.impl.per-node :refer [defstate]])
  (:import (clojure.lang ExceptionInfo)
           (java.io File)
           (java.nio ByteBuffer)
           (java.nio.channels Channels FileChannel ReadableByteChannel)
           (java.nio.charset StandardCharsets)
           (java.nio.file NoSuchFileException OpenOption StandardOpenOption)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private attempts-max "Maximum attempts to open the newest snapshot." 8)

(defstate ^:private log-deleted?
  "An atom of whether the engine has reported that."
  [_]
  (atom false))

(defn log-deleted!
  "Notes that the log of `rt` was deleted while it ran."
  [rt]
  (reset! (log-deleted? rt) true))

(defn last-resort?
  "True if `rt` has lost its log and has no leader. It will never pass a barrier again, but may hold the last copy."
  [rt]
  (and @(log-deleted? rt) (nil? (:leader (node/status rt)))))

(defn- open-newest
  "Opens the newest snapshot, retrying if it is replaced concurrently."
  ^FileChannel [rt]
  (loop [attempts attempts-max]
    (let [path  (String. (node/control rt abi/op-snapshot-path (byte-array 0)) StandardCharsets/UTF_8)
          found (try (FileChannel/open (.toPath (File. path)) (into-array OpenOption [StandardOpenOption/READ]))
                     (catch NoSuchFileException e
                       (when (= 1 attempts) (throw e))))]
      (or found (recur (dec (long attempts)))))))

(defn- streaming-channel
  "Reads the backup `id` while the engine takes it."
  [rt id]
  (let [piece  (volatile! (ByteBuffer/allocate 0))
        offset (volatile! 0)
        open?  (atom true)
        fetch  #(node/control rt abi/op-read-backup (wire/built (-> (wire/sink) (wire/u64! id) (wire/u64! %))))]
    (reify ReadableByteChannel
      (read [_ out]
        (when (and @piece (not (.hasRemaining ^ByteBuffer @piece)))
          (let [^bytes more (fetch @offset)]
            (vreset! offset (+ (long @offset) (alength more)))
            (vreset! piece (when (pos? (alength more)) (ByteBuffer/wrap more)))))
        (if-let [^ByteBuffer in @piece]
          (let [n (Math/min (.remaining in) (.remaining out))]
            (.put out (.array in) (.position in) n)
            (.position in (int (+ (.position in) n)))
            n)
          (int -1)))
      (isOpen [_] @open?)
      (close [_]
        (when (and (compare-and-set! open? true false) @piece)
          (try (fetch -1)
               (catch ExceptionInfo e
                 (when-not (= :raft/shutdown (:error (ex-data e)))
                   (throw e)))))))))

(defn- open-written
  "Opens the stream or the file named in `payload`, or returns nil for none. Closing the channel deletes the file."
  [rt payload]
  (let [in (wire/buffer payload)]
    (when (.hasRemaining in)
      (let [index (.getLong in)]
        {:index   index
         :channel (if (zero? (.get in (.position in)))
                    (streaming-channel rt (.getLong in (int (inc (.position in)))))
                    (FileChannel/open (.toPath (File. ^String (wire/take-text in (.remaining in))))
                                      (into-array OpenOption [StandardOpenOption/READ
                                                              StandardOpenOption/DELETE_ON_CLOSE])))}))))

(defn- listed-as-diverged? [rt]
  (let [{:keys [name diverged]} (node/status rt)]
    (boolean (some #(= name (:server %)) diverged))))

(defn- disputed?
  "Whether the state of `rt`, or of one of its groups, differs from other members'. The engine refuses the backup if a
  majority shows that it is wrong. Otherwise no server has a better one. A [[last-resort?]] may be behind the others."
  [rt]
  (boolean (some (some-fn listed-as-diverged? last-resort?)
                 (cons rt (map :quorate.raft/runtime (vals @(:groups rt)))))))

(defn- open-snapshot! [rt timeout-ms]
  (let [from-engine  #(node/request! rt abi/kind-backup :backup (byte-array [1]) (node/check-timeout timeout-ms)
                                     (partial open-written rt))
        own-snapshot #(futures/then (snapshots/take! rt timeout-ms)
                                    (fn [index] {:index index, :channel (open-newest rt)}))]
    (if (partitions/partitioned? rt)
      (from-engine)
      (-> (if (last-resort? rt) (futures/done nil) (node/barrier! rt {:timeout-ms timeout-ms}))
          ;; The engine streams the backup if there are named groups, or if the disk has no room for a snapshot.
          (futures/then (fn [_] (from-engine)))
          (futures/then #(or % (own-snapshot)))
          ;; The store may have been split meanwhile, and then it refuses snapshots.
          (futures/handle (fn [backup failure]
                            (cond (nil? failure) backup

                                  (and (= :raft/invalid (:error (ex-data failure))) (:partitions (node/status rt)))
                                  (from-engine)

                                  :else (throw failure))))))))

(defn open!
  "A CompletableFuture of `{:index :channel :cluster-id :time-ms :disputed?}`: a snapshot of the whole cluster and its
  named groups, open for reading, with every write that was acknowledged before that time. The caller closes it."
  ^CompletableFuture [rt timeout-ms]
  (node/member rt "take a backup" "Take it on a member, or with `quorate backup`.")
  (when (get-in rt [:config :state-machine])
    (throw (errors/error :raft/no-snapshots "A :state-machine manages its own snapshots; back those up instead.")))
  (let [time-ms (System/currentTimeMillis)]
    (futures/then (snapshots/once-allowed rt (node/check-timeout timeout-ms) #(open-snapshot! rt %))
                  #(assoc % :time-ms time-ms, :cluster-id (:cluster-id (node/status rt)), :disputed? (disputed? rt)))))

(defn content
  "`{:stream :bytes}`, the backup for a result of [[open!]]. The stream takes over the channel. Without `:time-ms`, it
  is the channel's bytes unchanged. `:bytes` is nil unless the channel is a file."
  [{:keys [^ReadableByteChannel channel time-ms disputed?]}]
  (try
    (let [stream (Channels/newInputStream channel)
          size   (when (instance? FileChannel channel) (.size ^FileChannel channel))]
      (if time-ms
        (update (backup-format/stamped stream (or size 0) time-ms disputed?) :bytes #(when size %))
        {:stream stream, :bytes size}))
    (catch Throwable e
      (.close channel)
      (throw e))))

(defn record!
  "Tells the cluster that its backup of `time-ms` has been stored. Blocks, but needs no quorum."
  [rt time-ms]
  (node/control rt abi/op-record-backup (wire/built (wire/u64! (wire/sink) time-ms))))

(defn- invalid! [& message]
  (throw (errors/error :raft/invalid (apply str message))))

(defn- source
  "The engine's number for the source that `opts` choose, and its server or file."
  [{:keys [server backup] start-empty? :empty?}]
  (cond
    (not (contains? #{nil true false} start-empty?))
    (invalid! ":empty? must be true or false, not " (pr-str start-empty?) ".")

    (next (filter identity [server backup start-empty?]))
    (invalid! "A partition is recovered from one source: pass only one of :server, :backup and :empty?.")

    (some-> backup str gzip/packed?)
    (invalid! "The backup is compressed; unpack it with gunzip first.")

    server       [2 (if (keyword? server) (subs (str server) 1) (str server))]
    backup       [3 (.getAbsolutePath (io/file (str backup)))]
    start-empty? [4 ""]
    :else        [1 ""]))

(defn- take-survivor [rt ^ByteBuffer in]
  {:server (node/server rt (wire/take-string in)), :term (.getLong in), :last-entry (.getLong in)
   :revision (.getLong in), :keys (.getLong in), :outdated? (= 1 (.get in))})

(defn- survivors [rt number payload]
  (let [in (wire/buffer payload)]
    {:partition   number
     :leader      (some->> (not-empty (wire/take-string in)) (node/server rt))
     :survivors   (vec (repeatedly (.getInt in) #(take-survivor rt in)))
     :unreachable (vec (repeatedly (.getInt in) #(node/server rt (wire/take-string in))))
     :warning     (wire/take-string in)}))

(defn recover-partition!
  "A CompletableFuture of the survivors of partition `number`. With `force?`, it also recovers the partition; see
  `quorate.backup/recover-partition!`."
  ^CompletableFuture [rt number force? {:keys [revision timeout-ms] :as opts}]
  (node/member rt "recover a partition")
  (when-not (and (int? number) (<= 1 (long number) 0xffff))
    (invalid! "A partition is identified by its number in kv/partitions, not " (pr-str number) "."))
  (let [[kind text] (source opts)
        body        (-> (wire/sink) (wire/u16! number) (wire/u8! (if force? kind 0)) (wire/blob! (wire/utf-8 text)))]
    (node/request! rt abi/kind-recover-partition :recover-partition
                   (wire/built (cond-> body revision (wire/u64! revision)))
                   (node/check-timeout (or timeout-ms 600000)) #(survivors rt number %))))
