(ns quorate.ring.standalone.audit-outputs
  "The handlers of java.util.logging as outputs of the audit log. A handler throws nothing if its disk is full, and
  keeps writing to a file that was deleted. An output is a function that publishes a LogRecord, and returns the reason
  if it was lost. Only the audit log's thread calls it."
  (:require [clojure.string :as str])
  (:import (java.io File IOException)
           (java.nio.file Files LinkOption)
           (java.nio.file.attribute BasicFileAttributes)
           (java.util.logging ErrorManager FileHandler Handler LogManager LogRecord Logger)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- property [suffix default]
  (str/trim (or (.getProperty (LogManager/getLogManager) (str "java.util.logging.FileHandler." suffix)) default)))

(defn- number ^long [suffix default]
  (long (or (parse-long (property suffix "")) default)))

(defn- pattern ^String []
  (property "pattern" "%h/java%u.log"))

(defn- opener
  "A function that opens a handler like `handler`. The properties are read now, because a stopping JVM clears them."
  [^Handler handler]
  (let [pattern (pattern)
        limit   (max 0 (number "limit" 0))
        files   (max 1 (number "count" 1))]
    #(doto (FileHandler. pattern (long limit) (int files) (boolean true))
       (.setEncoding (.getEncoding handler))
       (.setFormatter (.getFormatter handler))
       (.setFilter (.getFilter handler))
       (.setLevel (.getLevel handler)))))

(defn- current-file
  "The file that a FileHandler writes, by the rules in its documentation; it does not tell."
  ^File []
  (let [pattern  (pattern)
        rotates? (< 1 (number "count" 1))]
    (File. (str (str/replace pattern #"%[thgu%]" {"%t" (System/getProperty "java.io.tmpdir")
                                                  "%h" (System/getProperty "user.home"), "%g" "0", "%u" "0", "%%" "%"})
                (when (and rotates? (not (str/includes? pattern "%g"))) ".0")))))

(defn- inode
  "What identifies `file`; nil if it is missing, and on Windows, where an open file cannot be deleted."
  [^File file]
  (try (.fileKey (Files/readAttributes (.toPath file) BasicFileAttributes ^"[Ljava.nio.file.LinkOption;"
                                       (make-array LinkOption 0)))
       (catch IOException _ nil)))

(defn- watched-file [handler]
  (when (= FileHandler (class handler))
    (let [file (current-file)]
      (when (inode file) file))))

(defn- deleted [file]
  (IOException. (str file " was deleted")))

(defn- checked [^Handler handler]
  (let [failure    (atom nil)
        first-only (.getErrorManager handler)]
    (.setErrorManager handler (proxy [ErrorManager] []
                                (error [message thrown code]
                                  (reset! failure (or thrown (Exception. (str message))))
                                  (.error first-only message thrown code))))
    (fn [^LogRecord record]
      (.publish handler record)
      (first (reset-vals! failure nil)))))

(defn- warn [& sentence]
  (.warning (Logger/getLogger "quorate.ring.standalone.logging") ^String (apply str sentence)))

(defn- opened [handler file]
  {:handler handler, :publish (checked handler), :inode (inode file)})

(defn- reopened
  "The state after another attempt to open `file`. It warns only once of a series of failures."
  [{:keys [^Handler handler]} open file]
  (some-> handler .close)
  (try (let [state (opened (open) file)]
         (warn "The audit log " file " was deleted or moved, so a new one was opened.")
         state)
       (catch IOException e
         (when handler
           (warn "The audit log " file " was deleted or moved, and cannot be opened again: " e
                 ". Its lines are dropped until you restore its directory."))
         {:publish (constantly e)})))

(defn own
  "The output for a handler that only the audit log uses. It opens a new file if its own was deleted or replaced."
  [handler]
  (if-let [file (watched-file handler)]
    (let [open  (opener handler)
          state (volatile! (opened handler file))]
      (fn [record]
        (when-not (some-> (:inode @state) (= (inode file)))
          (vswap! state reopened open file))
        (let [failure ((:publish @state) record)]
          ;; The handler may have rotated its files.
          (when (:handler @state)
            (vswap! state assoc :inode (inode file)))
          (or failure (when-not (:inode @state) (deleted file))))))
    (checked handler)))

(defn shared
  "The output for a handler of the root logger, which cannot be replaced."
  [^Handler handler]
  (let [file (watched-file handler)]
    (fn [^LogRecord record]
      (.publish handler record)
      (when (and file (not (inode file)))
        (deleted file)))))
