(ns quorate.impl.machine.archive
  "Offline operations on a stopped node's data directory: verify, inspect, recover and restore; and reading a backup.
  The engine implements them; see `native/session/src/session.rs` for the wire formats."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.machine.progress :as progress])
  (:import (java.io File)
           (java.nio ByteBuffer)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.time Instant)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- path-bytes ^bytes [path]
  (wire/utf-8 (.getAbsolutePath (io/file path))))

(defn using
  "Calls `(f handle)` with a session that holds the lock on the data directory `dir`."
  [dir f]
  (let [handle (engine/open {:engine :archive, :data-dir (.getAbsolutePath (io/file dir))})]
    (try
      (f handle)
      (finally
        (engine/close! handle)))))

(defn- delete-tree! [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn- with-scratch
  "Calls `f` with a private, temporary directory: in `folder`, unless that is nil."
  [folder f]
  (let [parent  (.toPath (io/file (or folder (System/getProperty "java.io.tmpdir"))))
        scratch (.toFile (Files/createTempDirectory parent "quorate" (make-array FileAttribute 0)))]
    (try
      (f scratch)
      (finally
        (delete-tree! scratch)))))

(defn verify
  "Verifies all files. Returns `[{:part :ok? :found} ..]`, where `:found` describes the result. Temporary files go
  into `folder`, if there is one."
  [dir progress-fn & [folder]]
  (with-scratch folder
    (fn [scratch]
      (let [in (wire/buffer (using dir #(progress/control % abi/op-verify (path-bytes scratch) progress-fn)))]
        (vec (repeatedly (.getInt in)
                         (fn [] {:ok? (= 1 (.get in)), :part (wire/take-string in), :found (wire/take-string in)})))))))

(defn- take-expiry [in]
  (let [{:keys [expires-at] :as expiry} (codec/decode (wire/take-blob in))]
    (cond-> expiry expires-at (assoc :expires-at (Instant/ofEpochMilli expires-at)))))

(defn take-page
  "`{:entries :more?}` for the page of an export that fills the rest of `in`."
  [^ByteBuffer in coder]
  (let [more? (kv-op/flag in)]
    (loop [entries []]
      (if (.hasRemaining in)
        (recur (conj entries {:key    (kv-op/key-of coder (wire/take-blob in))
                              :value  (wire/take-blob in)
                              :expiry (take-expiry in)}))
        {:entries entries, :more? more?}))))

(defn- backup-page [handle coder answer]
  (assoc (take-page (wire/buffer answer) coder) :progress (progress/current handle)))

(defn- backup-pages [handle scratch progress-fn typed? prefix]
  (let [coder (if typed? kv-op/encoded kv-op/raw)
        start (-> (wire/sink) (wire/blob! (path-bytes scratch)) (wire/blob! (kv-op/prefix-bytes coder prefix)))]
    (iteration #(backup-page handle coder (if %
                                            (engine/control handle abi/op-export (byte-array 0))
                                            (progress/control handle abi/op-export (wire/built start) progress-fn)))
               :kf #(when (:more? %) :more))))

(defn read-backup
  "Returns `(f scan)` for the backup `file` of a key-value store. `(scan typed? prefix)` is a reducible of pages,
  `{:entries [{:key :value :expiry} ..] :progress}`, in key order; a new scan ends the one before it. Keys and values
  are bytes, as in `quorate.spi/byte-view`.

  The first page checks the whole file, calling `:progress-fn` meanwhile. Temporary files go into `:folder`."
  [file {:keys [progress-fn folder]} f]
  (with-scratch folder (fn [scratch] (using file #(f (partial backup-pages % scratch progress-fn))))))

(defn layout
  "The `:replicas`, `:split-at` and `:raw-split-at` that the store in the file `backup` was created with, or nil."
  [backup]
  (let [answer                        (using backup #(engine/control % abi/op-parameters (byte-array 0)))
        {:keys [replicas split-keys]} (codec/read-text answer)
        {raw true, typed false}       (group-by split-keys/raw? split-keys)]
    (when replicas
      {:replicas replicas, :split-at (mapv split-keys/readable typed), :raw-split-at (mapv split-keys/readable raw)})))

(defn log-text!
  "Calls `(f text)` for each page of log entries from `from` to `to` inclusive, formatted as lines."
  [dir from to f]
  (using dir (fn [handle]
               (loop [from (long from)]
                 (let [in   (wire/buffer (engine/control handle abi/op-describe
                                                         (-> (wire/sink) (wire/u64! from) (wire/u64! to) wire/built)))
                       next (.getLong in)]
                   (f (wire/take-text in (.remaining in)))
                   (when (pos? next)
                     (recur next)))))))

(defn- take-all [^ByteBuffer in take-one]
  (vec (repeatedly (.getInt in) #(take-one in))))

(defn- take-partitions [in]
  (let [number  #(long (.getShort ^ByteBuffer %))
        present (take-all in number)
        missing (take-all in (fn [in] {:partition (number in), :servers (take-all in wire/take-string)}))]
    (when (or (seq present) (seq missing))
      {:partitions present, :missing-partitions missing, :warning (wire/take-string in)})))

(defn recover!
  "Describes what can be recovered from `dir`, as `quorate.backup/survey` does. With `force?`, the next node started
  there bootstraps a new cluster. The options are those of `quorate.backup/recover!`."
  [dir force? {:keys [revision partial? lose-moved-keys?]}]
  (let [bits (bit-or (if force? 1 0) (if (true? partial?) 2 0) (if (true? lose-moved-keys?) 4 0))
        body (cond-> (wire/u8! (wire/sink) bits) revision (wire/u64! revision))
        in   (wire/buffer (using dir #(engine/control % abi/op-recover (wire/built body))))]
    (merge {:server  (wire/take-string in), :last-entry (.getLong in), :committed-entry (.getLong in)
            :time-ms (.getLong in), :groups (take-all in wire/take-string)}
           (take-partitions in))))

(defn restore!
  "Prepares `dir` to bootstrap a new cluster from the file `backup`. Returns the backup's index."
  [backup dir revision progress-fn]
  (let [body (cond-> (wire/raw! (wire/sink) (path-bytes backup)) revision (-> (wire/u8! 0) (wire/u64! revision)))]
    (.getLong (wire/buffer (using dir #(progress/control % abi/op-restore (wire/built body) progress-fn))))))

(defn confirm-copy!
  "Marks `dir` as an up-to-date copy. Returns false if it is not a copy."
  [dir]
  (= 1 (.get (wire/buffer (using dir #(engine/control % abi/op-confirm-copy (byte-array 0)))))))
