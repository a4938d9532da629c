(ns quorate.impl.machine.gzip
  "Reads backups that were compressed with gzip."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.errors :as errors])
  (:import (java.io EOFException InputStream PushbackInputStream)
           (java.util Arrays)
           (java.util.zip GZIPInputStream ZipException)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^"[B" magic (byte-array [0x1f 0x8b]))
(def ^:private ^:const buffer-bytes 65536)

(defn packed?
  "Whether `path` is a readable, regular file that begins like gzip's output."
  [path]
  (let [file (io/file path)]
    (and (.isFile file) (.canRead file)
         (with-open [in (io/input-stream file)]
           (Arrays/equals magic (.readNBytes in (alength magic)))))))

(defn- borrowed
  "`in`, which stays open. It always claims to have more, or Java would end a pipe after the first of several members."
  ^PushbackInputStream [^InputStream in]
  (proxy [PushbackInputStream] [in (alength magic)]
    (available [] 1)
    (close [])))

(defn unpacking
  "Returns `(f stream)` for the contents of `in`, which may be gzipped, and stays open. Throws ex-info `:raft/corrupt`
  if they cannot be decompressed."
  [in f]
  (let [in    (borrowed in)
        start (.readNBytes in (alength magic))]
    (.unread in start)
    (if (Arrays/equals magic start)
      (let [damaged #(errors/error :raft/corrupt
                                   (str "The backup is incomplete or damaged: it cannot be decompressed ("
                                        (or (ex-message %) "it ends too early") "). Use another backup."))]
        (try (with-open [unpacked (GZIPInputStream. in buffer-bytes)]
               (f unpacked))
             (catch EOFException e (throw (damaged e)))
             (catch ZipException e (throw (damaged e)))))
      (f in))))
