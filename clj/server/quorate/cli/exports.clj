(ns quorate.cli.exports
  "`quorate export`, which streams the entries of `quorate.tools.entries` from a cluster, its history or a backup."
  (:require [clojure.java.io :as io]
            [quorate.cli.lines :as lines]
            [quorate.cli.past-keys :as past-keys]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :as requests]
            [quorate.cli.tables :as tables]
            [quorate.ring.formats.export-marks :as marks]
            [quorate.spi.backup-files :as backup-files]
            [quorate.tools.answers :as answers :refer [say stop]]
            [quorate.tools.entries :as entries]
            [quorate.tools.http :as http]
            [quorate.tools.keys :as keys]
            [quorate.tools.output-files :as output-files]
            [quorate.tools.terminal :as terminal])
  (:import (java.io Writer)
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

(defn- with-marks
  "Returns `(f write-line!)`. The end marker follows only once `f` has returned, so nobody can take an export that
  failed or was killed for complete. One that fails before its first key prints nothing."
  [^Writer out f]
  (let [begun  (delay (.write out (str marks/header "\n")))
        write! (fn [^String line]
                 @begun
                 (.write out line))
        result (f write!)]
    (write! (str marks/end "\n"))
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

(defn- worth-keeping?
  "Whether the file at `path` has more than an export without keys."
  [path]
  (let [size    (.length (io/file path))
        nothing (str marks/header "\n" marks/end "\n")]
    (and (pos? size) (not (and (= size (count nothing)) (= nothing (slurp (io/file path))))))))

(defn- replace-file! [path f]
  (when-not (output-files/replaceable? path)
    (stop 1 "--output must be a regular file in an existing directory, not " (pr-str path) "."))
  (output-files/replace! path {:private? true}
                         #(let [counts (f %)]
                            (when (and (zero? (long (:exported counts))) (worth-keeping? path))
                              (stop 1 "No keys were found, so " path " is unchanged. Check the prefix and --keys; to "
                                    "save an empty export, delete the file first."))
                            counts)))

(defn- export! [{{file "--output"} :options, :as context} prefix reading]
  (let [label   (when (or file (not (terminal/terminal? 1))) "Exporting")
        copy!   (fn [write-line! report!]
                  (reading (progress/wanted report!) #(write-entries! context % prefix write-line! report!)))
        write!  (fn [out]
                  (let [counts (with-marks out #(progress/showing label (partial copy! %)))]
                    (run! answers/warn (lines/omissions counts))
                    counts))
        counts  (if file
                  (replace-file! file write!)
                  (answers/explaining (constantly "The export is incomplete.") #(write! *out*)))
        summary (str "Exported " (tables/amount (:exported counts) "key")
                     (some->> (:revision counts) (str " as of revision ")))]
    (cond file               (say context (assoc counts :file file) (str summary " to " file "."))
          (:revision counts) (answers/warn (str summary ".")))))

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
