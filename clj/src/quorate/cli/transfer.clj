(ns quorate.cli.transfer
  "`quorate export` and `quorate import`, which stream the entries of `quorate.tools.entries`."
  (:require [clojure.java.io :as io]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.past-keys :as past-keys]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :as requests]
            [quorate.cli.tables :as tables]
            [quorate.ring.json :as json]
            [quorate.tools.answers :as answers :refer [say stop]]
            [quorate.tools.chunks :as chunks]
            [quorate.tools.dumps :as dumps]
            [quorate.tools.entries :as entries]
            [quorate.tools.formats :as formats]
            [quorate.tools.http :as http]
            [quorate.tools.input :as input]
            [quorate.tools.keys :as keys]
            [quorate.tools.separator :as separator]
            [quorate.tools.servers :as servers]
            [quorate.tools.terminal :as terminal])
  (:import (java.io ByteArrayOutputStream FileInputStream FileOutputStream InputStream Writer)
           (java.nio.file CopyOption Files StandardCopyOption)
           (java.nio.file.attribute FileAttribute)
           (java.util Base64)))

(set! *warn-on-reflection* true)

;; --- export

(defn- line ^String [entry]
  (str (terminal/safe-line (json/write entry)) "\n"))

(defn- as-base64 [entry from to]
  (assoc (dissoc entry from) to (.encodeToString (Base64/getEncoder) (.getBytes (str (entry from)) "UTF-8"))))

(defn- exported [keyspace {k "key", value "value", :as entry}]
  (cond-> (dissoc entry "revision" "expired")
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

(defn- write-entries! [{:keys [keyspace options]} pages prefix ^Writer out report!]
  (let [counts (atom {:exported 0, :skipped 0})]
    (doseq [keyspace (if (options "--keys") [keyspace] [nil (if (seq prefix) "text" "edn")])]
      (run! (fn [page]
              (doseq [{:strs [ephemeral expired] :as entry} page
                      :let [fate (cond ephemeral :skipped, expired :expired, :else :exported)]]
                (when (= :exported fate)
                  (.write out (line (exported keyspace entry))))
                (swap! counts update fate (fnil inc 0)))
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
          (Files/move part (.toPath file) (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE]))
          result)
        (finally
          (Files/deleteIfExists part))))))

(defn- warn-of-skipped [{:keys [skipped expired]}]
  (when (pos? (long skipped))
    (answers/warn (str "Skipped " (tables/amount skipped "ephemeral key") ".")))
  (when expired
    (answers/warn (str "Skipped " (tables/amount expired "key") " whose expiry time has passed."))))

(defn- export! [{{file "--output"} :options, :as context} prefix reading]
  (let [write! (fn [out]
                 (progress/showing (when (or file (not (terminal/terminal? 1))) "Exporting")
                                   (fn [report!]
                                     (reading (progress/wanted report!)
                                              #(write-entries! context % prefix out report!)))))
        counts (if file
                 (replace-file! file write!)
                 (answers/explaining (constantly "The export is incomplete.") #(write! *out*)))]
    (warn-of-skipped counts)
    (let [summary (str "Exported " (tables/amount (:exported counts) "key")
                       (some->> (:revision counts) (str " as of revision ")))]
      (cond file               (say context (assoc counts :file file) (str summary " to " file "."))
            (:revision counts) (answers/warn (str summary "."))))))

(defn- export-backup!
  "Its namespaces are loaded on demand, because they bring the native library with them."
  [{{output "--output"} :options, :as context} prefix backup]
  (when (.isDirectory (io/file backup))
    (stop 2 "--from needs a backup file, but " (pr-str backup) " is a directory."))
  (let [[backup? with-file reading] (locking clojure.lang.RT/REQUIRE_LOCK
                                      (mapv requiring-resolve '[quorate.spi.directories/backup?
                                                                quorate.cli.backup-input/with-file
                                                                quorate.cli.backup-keys/reading]))]
    (when (some-> output backup?)
      (stop 2 "--output would overwrite a backup; choose another file."))
    (with-file backup #(export! context prefix (partial reading %)))))

(defn export [{{named "--prefix", backup "--from", at "--at"} :options, :as context} [prefix]]
  (cond (and prefix named) (stop 2 "Specify either PREFIX or --prefix PREFIX, not both.")
        (and at backup)    (stop 2 "Specify either --at or --from, not both.")
        at                 (export! context (or prefix named) (partial past-keys/reading context at))
        backup             (export-backup! context (or prefix named) backup)
        :else              (export! context (or prefix named) (fn [_ f] (f (partial live-pages context))))))

;; --- import

(def ^:private ^:const batch-entries 1000)
(def ^:private ^:const batch-bytes 1000000)
(def ^:private ^:const linger-ms "How long a partial batch waits for a slow pipe." 200)

(defn- format-options [{:keys [options keyspace] :as context}]
  {:format       (arguments/choice context "--format" ["jsonl" "csv" "etcd" "consul"])
   :separator    (when-let [text (options "--separator")]
                   (or (separator/of-text text) (stop 2 "--separator must not be empty.")))
   :key-column   (options "--key-column")
   :value-column (options "--value-column")
   :skip         (arguments/whole context "--skip" 0 0)
   :keyspace     keyspace
   :structured?  true})

(defn- dump-options [{:keys [options keyspace] :as context}]
  (when (= "edn" keyspace)
    (stop 2 "The keys of a dump are not EDN; use --keys raw or --keys text."))
  {:keyspace      keyspace
   :lease-ttl     (arguments/whole context "--lease-ttl" 1 nil)
   :empty-values? (options "--empty-values")})

(defn- with-input
  "Calls `f` with what `formats/open` makes of `file`, or of standard input, and its `:progress` function. Calls
  `on-pause`, unless it is nil, while a pipe keeps it waiting."
  [^String file options on-pause f]
  (with-open [^InputStream stream (if file (FileInputStream. file) System/in)]
    (let [[counted bytes-read] (input/counting (cond-> stream on-pause (chunks/on-pause linger-ms on-pause)))
          total                (when file (.length (io/file file)))]
      (f (assoc (formats/open @(input/text counted) options)
                :progress (fn [n] {:done (bytes-read), :total total, :keys n}))))))

(defn- each-record!
  "Calls `f` with each record of the input, and returns the findings if it is a dump. An invalid record ends the
  command."
  [context label f {:keys [next-record dump stream progress]}]
  (progress/showing label (fn [report!]
                            (if dump
                              (dumps/read! dump stream (dump-options context)
                                           #(do (report! (progress (:number %)))
                                                (f (assoc % :unit "entry"))))
                              (loop [n 1]
                                (when-let [{:keys [number problem] :as record} (next-record)]
                                  (when problem
                                    (stop 1 "Line " number " " problem "."))
                                  (report! (progress n))
                                  (f record)
                                  (recur (inc n))))))))

(defn- with-copy
  "Calls `f` with the path of a private, temporary copy of the rest of the input."
  [{:keys [stream]} f]
  (let [folder (io/file (or (servers/variable "TMPDIR") (System/getProperty "java.io.tmpdir")))
        file   (.toFile (Files/createTempFile (.toPath folder) "quorate" ".json" (make-array FileAttribute 0)))]
    (try (with-open [out (FileOutputStream. (doto file .deleteOnExit))]
           (progress/showing "Reading" (fn [report!]
                                         (io/copy (first (input/counting stream #(report! {:done %}))) out
                                                  :buffer-size 65536))))
         (f (str file))
         (finally (.delete file)))))

(defn- read-input
  "Returns `(f read!)`. `(read! label each)` calls `each` with the records of `file`, or of standard input, and returns
  the findings if it is a dump.

  A dump is validated first, and so is a regular file if `check?`. Only its end shows whether a dump is whole and has
  values, so one from a pipe is saved for that."
  [context file {:keys [check? on-pause]} f]
  (let [options  (format-options context)
        regular? (some-> file io/file .isFile)
        checked  (fn [file options]
                   (let [read! (fn [label each] (with-input file options nil #(each-record! context label each %)))]
                     (answers/explaining (constantly "Nothing was imported.") #(read! "Checking" (constantly nil)))
                     (f read!)))]
    (with-input file options (when-not regular? on-pause)
      (fn [{:keys [dump] :as opened}]
        (when (and (not= "etcd" dump) (some (:options context) ["--lease-ttl" "--empty-values"]))
          (stop 2 "--lease-ttl and --empty-values apply only to a dump from etcd."))
        (cond (and regular? (or dump check?)) (checked file options)
              dump                            (with-copy opened #(checked % {:format dump}))
              :else                           (f #(each-record! context %1 %2 opened)))))))

(defn- post [context records]
  (let [body (ByteArrayOutputStream.)]
    (run! #(.writeBytes body (:octets %)) records)
    (requests/ask context "POST" (http/target "/_keys" {:keys (get (:entry (first records)) "keys")})
                  {:body (.toByteArray body), :type "application/x-ndjson", :repeat? true, :also 413})))

(defn- put! [context entry]
  (let [{:keys [target] :as request} (entries/put-request entry)]
    (requests/ask context "PUT" target (assoc request :repeat? true))))

(defn- write-batch!
  "A value that is too large as JSON may still fit into a PUT."
  [context [{:keys [entry octets]} & more :as records]]
  (if (and (nil? more) (< batch-bytes (count octets)) (some-> (entry "key") keys/fits-path?))
    (put! context entry)
    (let [answer (post context records)]
      (cond (not= 413 (:status answer)) (requests/json-body answer)
            more                        (run! #(write-batch! context %) (split-at (quot (count records) 2) records))
            (entry "key")               (put! context entry)
            :else                       (stop 1 (requests/sentence answer))))))

(def ^:private empty-batch {:records [], :size 0})

(defn- flush-batch! [context counts {:keys [records]}]
  (when (seq records)
    (let [position (fn [{:keys [unit number] :or {unit "line"}}] (str unit " " number))]
      (answers/explaining #(str "This concerns the batch from " (position (first records)) " to "
                                (position (peek records)) ", which may be partly written.")
                          #(write-batch! context records)))
    (swap! counts update :imported + (count records)))
  empty-batch)

(defn- add-record! [context counts {:keys [records size] :as batch} {:keys [entry] :as record}]
  (if (entry "ephemeral")
    (do (swap! counts update :skipped inc)
        batch)
    (let [octets (.getBytes (str (json/write (dissoc entry "keys")) "\n") "UTF-8")
          fits?  (and (< (count records) batch-entries) (<= (+ (long size) (alength octets)) batch-bytes)
                      (= (entry "keys") (get (:entry (peek records)) "keys")))]
      (-> (if fits? batch (flush-batch! context counts batch))
          (update :records conj (assoc record :octets octets))
          (update :size + (alength octets))))))

(defn- check-complete!
  "A script must not retire the old store while it has the only copy of a key."
  [findings]
  (let [n (dumps/left-behind findings)]
    (when (pos? n)
      (stop 1 (tables/amount n "permanent key") " of the dump cannot be imported; the others are not affected."))))

(defn- import! [context file]
  (let [counts   (atom {:imported 0, :skipped 0})
        summary  #(str "Imported " (tables/amount (:imported @counts) "key"))
        batch    (volatile! empty-batch)
        add!     #(vreset! batch (add-record! context counts @batch %))
        flush!   #(vreset! batch (flush-batch! context counts @batch))
        write!   (fn [read!]
                   (answers/explaining #(str (summary) " before that.")
                                       #(let [findings (read! "Importing" add!)]
                                          (flush!)
                                          findings)))
        findings (read-input context file {:check? true, :on-pause flush!} write!)]
    (warn-of-skipped @counts)
    (run! answers/warn (some-> findings dumps/report))
    (say context (cond-> @counts
                   findings (assoc :skipped (:skipped findings), :not-carried-over (dumps/counts findings)))
         (str (summary) "."))
    (check-complete! findings)))

(defn- preview! [context file]
  (let [show!    (fn [{:keys [entry]}] (print (line entry)) (answers/flush!))
        findings (read-input context file nil #(% nil show!))]
    (run! answers/warn (some-> findings dumps/report))
    (check-complete! findings)))

(defn import-keys [{:keys [options] :as context} [file]]
  ((if (options "--dry-run") preview! import!) context (when-not (= "-" file) file)))
