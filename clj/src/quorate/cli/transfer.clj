(ns quorate.cli.transfer
  "`quorate export` and `quorate import`, which stream the entries of `quorate.tools.entries`."
  (:require [clojure.java.io :as io]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :as requests]
            [quorate.cli.tables :as tables]
            [quorate.ring.json :as json]
            [quorate.tools.answers :as answers :refer [say stop]]
            [quorate.tools.chunks :as chunks]
            [quorate.tools.entries :as entries]
            [quorate.tools.formats :as formats]
            [quorate.tools.http :as http]
            [quorate.tools.input :as input]
            [quorate.tools.keys :as keys]
            [quorate.tools.separator :as separator]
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
  (cond-> (dissoc entry "revision")
    ;; Programs can write the raw key metrics, which a server accepts only in this form.
    (and k (nil? keyspace) (keys/reserved? k))      (as-base64 "key" "key_base64")
    ;; Binary data that happens to be UTF-8 would grow sixfold as a JSON string.
    (some->> value (re-find #"[\p{Cc}&&[^\t\r\n]]"))  (as-base64 "value" "base64")
    keyspace                                          (assoc "keys" keyspace)))

(defn- pages [context keyspace prefix]
  (iteration #(let [target (http/target "/_keys" {:prefix prefix, :keys keyspace, :values true, :ttl true
                                                  :limit  1000, :cursor %})
                    answer (requests/ask context "GET" target {:also (when keyspace 403)})]
                (when (= 403 (:status answer))
                  (stop 1 (requests/sentence answer) " To export only raw keys, use --keys raw."))
                (requests/json-body answer))
             :kf #(% "next"), :vf #(% "keys")))

(defn- write-entries! [{:keys [keyspace options] :as context} prefix ^Writer out report!]
  (let [counts (atom {:exported 0, :skipped 0})]
    (doseq [keyspace (if (options "--keys") [keyspace] [nil (if (seq prefix) "text" "edn")])]
      (run! (fn [page]
              (doseq [{:strs [ephemeral] :as entry} page]
                (when-not ephemeral
                  (.write out (line (exported keyspace entry))))
                (swap! counts update (if ephemeral :skipped :exported) inc))
              (answers/flush!)
              (report! {:keys (:exported @counts)}))
            (pages context keyspace prefix)))
    @counts))

(defn- replace-file!
  "Returns `(f writer)`. The file appears only once it is complete, and only its owner can read it."
  [path f]
  (let [file (.getCanonicalFile (io/file path))]
    (when (or (not (some-> file .getParentFile .isDirectory)) (and (.exists file) (not (.isFile file))))
      (stop 1 "--output must be a regular file in an existing directory, not " (pr-str path) "."))
    (let [part (Files/createTempFile (.getParent (.toPath file)) (.getName file) ".part" (make-array FileAttribute 0))]
      (try
        (with-open [stream (FileOutputStream. (doto (.toFile part) .deleteOnExit))
                    out    (io/writer stream)]
          (let [result (f out)]
            (.flush out)
            (.force (.getChannel stream) true)
            (Files/move part (.toPath file) (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE]))
            result))
        (finally
          (Files/deleteIfExists part))))))

(defn- warn-of-skipped [{:keys [skipped]}]
  (when (pos? (long skipped))
    (answers/warn (str "Skipped " (tables/amount skipped "ephemeral key") "."))))

(defn export [{{file "--output"} :options, :as context} [prefix]]
  (let [write! (fn [out] (progress/showing (when (or file (not (terminal/terminal? 1))) "Exporting")
                                           #(write-entries! context prefix out %)))
        counts (if file
                 (replace-file! file write!)
                 (answers/explaining (constantly "The export is incomplete.") #(write! *out*)))]
    (warn-of-skipped counts)
    (when file
      (say context (assoc counts :file file)
           (str "Exported " (tables/amount (:exported counts) "key") " to " file ".")))))

;; --- import

(def ^:private ^:const batch-entries 1000)
(def ^:private ^:const batch-bytes 1000000)
(def ^:private ^:const linger-ms "How long a partial batch waits for a slow pipe." 200)

(defn- format-options [{:keys [options keyspace] :as context}]
  {:format       (arguments/choice context "--format" ["jsonl" "csv"])
   :separator    (when-let [text (options "--separator")]
                   (or (separator/of-text text) (stop 2 "--separator must not be empty.")))
   :key-column   (options "--key-column")
   :value-column (options "--value-column")
   :skip         (arguments/whole context "--skip" 0 0)
   :keyspace     keyspace
   :structured?  true})

(defn- each-record!
  "Calls `f` with each record of `file`, or of standard input, and `on-pause` while a pipe keeps it waiting. An invalid
  record ends the command."
  [context ^String file label f & [on-pause]]
  (with-open [^InputStream stream (if file (FileInputStream. file) System/in)]
    (let [[counted bytes-read] (input/counting (cond-> stream on-pause (chunks/on-pause linger-ms on-pause)))
          total                (when file (.length (io/file file)))
          {:keys [next-record]} (formats/open @(input/text counted) (format-options context))]
      (progress/showing label (fn [report!]
                                (loop [n 1]
                                  (when-let [{:keys [number problem] :as record} (next-record)]
                                    (when problem
                                      (stop 1 "Line " number " " problem "."))
                                    (report! {:done (bytes-read), :total total, :keys n})
                                    (f record)
                                    (recur (inc n)))))))))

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
  (if (and (nil? more) (entry "key") (< batch-bytes (count octets)))
    (put! context entry)
    (let [answer (post context records)]
      (cond (not= 413 (:status answer)) (requests/json-body answer)
            more                        (run! #(write-batch! context %) (split-at (quot (count records) 2) records))
            (entry "key")               (put! context entry)
            :else                       (stop 1 (requests/sentence answer))))))

(def ^:private empty-batch {:records [], :size 0})

(defn- flush-batch! [context counts {:keys [records]}]
  (when (seq records)
    (answers/explaining #(str "This concerns the batch from line " (:number (first records)) " to line "
                              (:number (peek records)) ", which may be partly written.")
                        #(write-batch! context records))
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

(defn- import! [context file]
  (let [counts   (atom {:imported 0, :skipped 0})
        summary  #(str "Imported " (tables/amount (:imported @counts) "key"))
        regular? (some-> file io/file .isFile)
        batch    (volatile! empty-batch)
        add!     #(vreset! batch (add-record! context counts @batch %))
        flush!   #(vreset! batch (flush-batch! context counts @batch))]
    (when regular?
      (answers/explaining (constantly "Nothing was imported.")
                          #(each-record! context file "Checking" (constantly nil))))
    (answers/explaining #(str (summary) " before that.")
                        #(do (each-record! context file "Importing" add! (when-not regular? flush!))
                             (flush!)))
    (warn-of-skipped @counts)
    (say context @counts (str (summary) "."))))

(defn import-keys [{:keys [options] :as context} [file]]
  (let [file (when-not (= "-" file) file)]
    (if (options "--dry-run")
      (each-record! context file nil (fn [{:keys [entry]}] (print (line entry)) (answers/flush!)))
      (import! context file))))
