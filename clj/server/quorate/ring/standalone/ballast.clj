(ns quorate.ring.standalone.ballast
  "Keeps a file that the standalone server deletes in order to start on a disk that another program has filled."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log])
  (:import (java.io File FileOutputStream IOException)
           (java.util Random)
           (java.util.concurrent CompletableFuture TimeUnit)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const size 8388608)
(def ^:private ^:const block-bytes 65536)
(def ^:private ^:const room-bytes "The file is written only if this much is free." (* 16 size))

(defn- file ^File [data-dir] (io/file data-dir "ballast"))

(defn release!
  "Deletes the file if the disk of `data-dir` is full. Returns a warning if it did."
  [data-dir]
  (let [ballast (file data-dir)]
    (when (and (.exists ballast) (< (.getUsableSpace ballast) size) (.delete ballast))
      (str "The disk of " data-dir " is full, so its ballast file was deleted. Free some space or delete data."))))

(defn- write!
  "The bytes are random, because some file systems compress."
  [^File ballast]
  (with-open [out (FileOutputStream. ballast)]
    (let [block (byte-array block-bytes), random (Random.)]
      (dotimes [_ (quot size block-bytes)]
        (.nextBytes random block)
        (.write out block)))))

(defn keep!
  "Writes the file, now or as soon as there is room for it."
  [data-dir]
  (let [ballast (file data-dir)]
    (when (and (< (.length ballast) size) (<= room-bytes (.getUsableSpace (io/file data-dir))))
      (try (write! ballast)
           (catch IOException e (log/warn "Cannot write the ballast file:" (ex-message e)))))
    (when (< (.length ballast) size)
      (.execute (CompletableFuture/delayedExecutor 1 TimeUnit/MINUTES) #(keep! data-dir)))))
