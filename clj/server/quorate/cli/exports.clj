(ns quorate.cli.exports
  "`quorate export`, which streams the entries of `quorate.tools.entries` from a cluster, its history or a backup."
  (:require [clojure.java.io :as io]
            [quorate.cli.lines :as lines]
            [quorate.cli.past-keys :as past-keys]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :as requests]
            [quorate.cli.tables :as tables]
            [quorate.spi.backup-files :as backup-files]
            [quorate.tools.answers :as answers :refer [say stop]]
            [quorate.tools.entries :as entries]
            [quorate.tools.http :as http]
            [quorate.tools.keys :as keys]
            [quorate.tools.terminal :as terminal])
  (:import (java.io FileOutputStream Writer)
           (java.nio.charset StandardCharsets)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.util Base64)))

(set! *warn-on-reflection* true)

(defn- as-base64 [entry from to]
  (assoc (dissoc entry from) to (.encodeToString (Base64/getEncoder) (.getBytes (str (entry from)) "UTF-8"))))

(defn- exported [keyspace {k "key", value "value", :as entry}]
  (cond-> (dissoc entry "revision")
    ;; Programs can write the raw key metrics, which a server accepts only in this form.
    (and k (nil? keyspace) (keys/reserved? k)) (as-base64 "key" "key_base64")
    (some-> value entries/binary?)             (as-base64 "value" "base64")
    keyspace                                   (assoc "keys" keyspace)))

(defn- live-pages [context keyspace prefix]
  (iteration #(let [target (http/target "/_keys" {:prefix prefix, :keys keyspace, :values true, :ttl true
                                                  :limit  1000, :cursor %})
                    answer (requests/ask context "GET" target {:also (when keyspace 403)})]
                (when (= 403 (:status answer))
                  (stop 1 (requests/sentence answer) " To export only raw keys, use --keys raw."))
                (requests/json-body answer))
             :kf #(% "next"), :vf #(% "keys")))

(def ^:private line-end "}\n")
(def ^:private ^:const atomic-bytes "Linux writes this much to a pipe completely or not at all." 4096)

(defn- with-lines
  "Returns `(f write-line!)`. The end of each line is held back until the next one, or until `f` has returned. So an
  export that fails or is killed stops inside a JSON object, and nobody can take it for complete."
  [^Writer out f]
  (let [held      (volatile! "")
        unflushed (volatile! 0)
        result    (f (fn [^String line]
                       (let [piece (str @held (subs line 0 (- (count line) (count line-end))))
                             size  (alength (.getBytes piece StandardCharsets/UTF_8))]
                         (when (< atomic-bytes (long (vreset! unflushed (+ (long @unflushed) size))))
                           (.flush out)
                           (vreset! unflushed size))
                         (.write out piece)
                         (vreset! held line-end))))]
    (.write out (str @held))
    (answers/flush!)
    result))

(defn- write-entries! [{:keys [keyspace options]} pages prefix write-line! report!]
  (let [counts (atom {:exported 0, :skipped 0})]
    (doseq [keyspace (if (options "--keys") [keyspace] [nil (if (seq prefix) "text" "edn")])]
      (run! (fn [page]
              (doseq [entry page
                      :let  [omitted (lines/omitted-as entry)]]
                (when-not omitted
                  (write-line! (lines/line (exported keyspace entry))))
                (swap! counts update (or omitted :exported) (fnil inc 0)))
              (answers/flush!)
              (report! (assoc (meta page) :keys (:exported @counts))))
            (pages keyspace prefix)))
    @counts))

(defn- replace-file!
  "Returns `(f writer)`. The file appears only once it is complete, and only its owner can read it."
  [path f]
  (let [file (.getCanonicalFile (io/file path))]
    (when (or (not (some-> file .getParentFile .isDirectory)) (and (.exists file) (not (.isFile file))))
      (stop 1 "--output must be a regular file in an existing directory, not " (pr-str path) "."))
    (let [part (Files/createTempFile (.getParent (.toPath file)) (.getName file) ".part" (make-array FileAttribute 0))]
      (try
        (let [result (with-open [stream (FileOutputStream. (doto (.toFile part) .deleteOnExit))
                                 out    (io/writer stream)]
                       (let [result (f out)]
                         (.flush out)
                         (.force (.getChannel stream) true)
                         result))]
          ;; Windows cannot rename it while it is open.
          (backup-files/move-into-place! (.toFile part) file)
          result)
        (finally
          (Files/deleteIfExists part))))))

(defn- export! [{{file "--output"} :options, :as context} prefix reading]
  (let [label  (when (or file (not (terminal/terminal? 1))) "Exporting")
        copy!  (fn [write-line! report!]
                 (reading (progress/wanted report!) #(write-entries! context % prefix write-line! report!)))
        write! (fn [out] (with-lines out #(progress/showing label (partial copy! %))))
        counts (if file
                 (replace-file! file write!)
                 (answers/explaining (constantly "The export is incomplete.") #(write! *out*)))]
    (run! answers/warn (lines/omissions counts))
    (let [summary (str "Exported " (tables/amount (:exported counts) "key")
                       (some->> (:revision counts) (str " as of revision ")))]
      (cond file               (say context (assoc counts :file file) (str summary " to " file "."))
            (:revision counts) (answers/warn (str summary "."))))))

(defn- export-backup!
  "Its namespaces are loaded on demand, because they bring the native library with them."
  [context prefix backup]
  (when (.isDirectory (io/file backup))
    (stop 2 "--from needs a backup file, but " (pr-str backup) " is a directory."))
  (let [[with-file reading] (locking clojure.lang.RT/REQUIRE_LOCK
                              (mapv requiring-resolve '[quorate.cli.backup-input/with-file
                                                        quorate.cli.backup-keys/reading]))]
    (with-file backup #(export! context prefix (partial reading %)))))

(defn export [{{named "--prefix", backup "--from", at "--at", output "--output"} :options, :as context} [prefix]]
  (when (some-> output backup-files/backup?)
    (stop 2 "--output would overwrite a backup; choose another file."))
  (cond (and prefix named) (stop 2 "Specify either PREFIX or --prefix PREFIX, not both.")
        (and at backup)    (stop 2 "Specify either --at or --from, not both.")
        at                 (export! context (or prefix named) (partial past-keys/reading context at))
        backup             (export-backup! context (or prefix named) backup)
        :else              (export! context (or prefix named) (fn [_ f] (f (partial live-pages context))))))
