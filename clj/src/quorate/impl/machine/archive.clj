(ns quorate.impl.machine.archive
  "The data directory of a stopped node: checked, shown, and made the beginning of a new cluster. The engine does the work; the layouts are those of
  `native/engine/src/session.rs`."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.machine.session :as session])
  (:import (java.io File)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- path-bytes ^bytes [path]
  (wire/utf-8 (.getAbsolutePath (io/file path))))

(defn using
  "`(f handle)`, with a session for the data directory `dir`, which no node can use meanwhile."
  [dir f]
  (let [handle (session/open {:engine :archive, :data-dir (.getAbsolutePath (io/file dir))})]
    (try
      (f handle)
      (finally
        (session/close! handle)))))

(defn- delete-tree! [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn verify
  "Checks all files. Returns `[{:part :ok? :found} ..]`, with a sentence in `:found`."
  [dir]
  (let [scratch (.toFile (Files/createTempDirectory "quorate" (make-array FileAttribute 0)))]
    (try
      (let [in (wire/buffer (using dir #(session/control % wire/op-verify (path-bytes scratch))))]
        (vec (repeatedly (.getInt in) (fn [] {:ok? (= 1 (.get in)), :part (wire/take-string in), :found (wire/take-string in)}))))
      (finally
        (delete-tree! scratch)))))

(defn log-text!
  "Calls `(f text)` with the log entries with the indexes `from` to `to`, both included, as lines; more than once if there are many."
  [dir from to f]
  (using dir (fn [handle]
               (loop [from (long from)]
                 (let [in   (wire/buffer (session/control handle wire/op-describe (-> (wire/sink) (wire/u64! from) (wire/u64! to) wire/built)))
                       next (.getLong in)]
                   (f (wire/take-text in (.remaining in)))
                   (when (pos? next)
                     (recur next)))))))

(defn recover!
  "What a cluster that is founded from `dir` begins with: `{:server :last-entry :committed-entry :time-ms :groups}`. With `really?`, the node that is started there
  next founds it, at `revision` unless that is nil."
  [dir really? revision]
  (let [body (cond-> (wire/u8! (wire/sink) (if really? 1 0)) revision (wire/u64! revision))
        in   (wire/buffer (using dir #(session/control % wire/op-recover (wire/built body))))]
    {:server (wire/take-string in), :last-entry (.getLong in), :committed-entry (.getLong in), :time-ms (.getLong in)
     :groups (vec (repeatedly (.getInt in) #(wire/take-string in)))}))

(defn restore!
  "Makes the directory `dir` one from which a new cluster is founded, with the state in the file `backup`. Returns its index."
  [backup dir revision]
  (let [body (cond-> (wire/raw! (wire/sink) (path-bytes backup)) revision (-> (wire/u8! 0) (wire/u64! revision)))]
    (.getLong (wire/buffer (using dir #(session/control % wire/op-restore (wire/built body)))))))

(defn confirm-copy!
  "Marks `dir` as an up-to-date copy. Returns false if it is not a copy."
  [dir]
  (= 1 (.get (wire/buffer (using dir #(session/control % wire/op-confirm-copy (byte-array 0)))))))
