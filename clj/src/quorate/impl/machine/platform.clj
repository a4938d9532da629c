(ns quorate.impl.machine.platform
  "What differs between operating systems."
  (:import (java.io File)
           (java.nio.channels FileChannel)
           (java.nio.file OpenOption StandardOpenOption)))

(set! *warn-on-reflection* true)

(defn windows?
  "Whether this JVM runs on Windows."
  []
  (.startsWith (System/getProperty "os.name" "") "Windows"))

(defn force!
  "Forces `file`, or the entries of a directory, to the disk. Throws IOException.

  Windows cannot do that for a directory, and for a file it needs write access."
  [^File file]
  (when-not (and (windows?) (.isDirectory file))
    (let [access (if (windows?) StandardOpenOption/WRITE StandardOpenOption/READ)]
      (with-open [channel (FileChannel/open (.toPath file) (into-array OpenOption [access]))]
        (.force channel true)))))
