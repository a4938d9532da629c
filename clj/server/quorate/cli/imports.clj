(ns quorate.cli.imports
  "`quorate import`, which writes the entries of `quorate.tools.entries` in batches."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.lines :as lines]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :as requests]
            [quorate.cli.tables :as tables]
            [quorate.common.chunks :as chunks]
            [quorate.common.input :as input]
            [quorate.ring.json :as json]
            [quorate.tools.answers :as answers :refer [say stop]]
            [quorate.tools.dumps :as dumps]
            [quorate.tools.entries :as entries]
            [quorate.tools.formats :as formats]
            [quorate.tools.http :as http]
            [quorate.tools.keys :as keys]
            [quorate.tools.separator :as separator]
            [quorate.tools.servers :as servers])
  (:import (clojure.lang ExceptionInfo)
           (java.io ByteArrayOutputStream FileInputStream FileOutputStream InputStream)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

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

(defn- open ^InputStream [^String file]
  (if file (FileInputStream. file) System/in))

(defn- with-input
  "Calls `f` with what `formats/open` makes of `file`, or of standard input, and its `:progress` function. Calls
  `on-pause`, unless it is nil, while a pipe keeps it waiting."
  [file options on-pause f]
  (with-open [stream (open file)]
    (let [[counted bytes-read] (input/counting (cond-> stream on-pause (chunks/on-pause linger-ms on-pause)))
          total                (when file (.length (io/file file)))]
      (f (assoc (formats/open (input/utf-8 counted) options)
                :progress (fn [n] {:done (bytes-read), :total total, :keys n}))))))

(defn- each-record!
  "Calls `f` with each record of the input, and returns the findings if it is a dump. An invalid record ends the
  command, and so does input without keys, which is what a failed program leaves in a pipe."
  [context label f {:keys [next-record dump stream progress]}]
  (let [no-keys #(stop 1 "The input has no keys; check the command that wrote it.")]
    (progress/showing label (fn [report!]
                              (if dump
                                (let [findings (dumps/read! dump stream (dump-options context)
                                                            #(do (report! (progress (:number %)))
                                                                 (f (assoc % :unit "entry"))))]
                                  (if (zero? (long (:read findings))) (no-keys) findings))
                                (loop [n 1]
                                  (if-let [{:keys [number problem] :as record} (next-record)]
                                    (do (when problem
                                          (stop 1 "Line " number " " problem "."))
                                        (report! (progress n))
                                        (f record)
                                        (recur (inc n)))
                                    (when (= 1 n)
                                      (no-keys)))))))))

(defn- with-copy
  "Calls `f` with the path of a private, temporary copy of the rest of `stream`."
  [stream f]
  (let [folder (io/file (or (servers/variable "TMPDIR") (System/getProperty "java.io.tmpdir")))
        file   (.toFile (Files/createTempFile (.toPath folder) "quorate" ".json" (make-array FileAttribute 0)))]
    (try (with-open [out (FileOutputStream. (doto file .deleteOnExit))]
           (progress/showing "Reading" (fn [report!]
                                         (io/copy (first (input/counting stream #(report! {:done %}))) out
                                                  :buffer-size 65536))))
         (f (str file))
         (finally (.delete file)))))

(defn- ends-with-line-end? [file]
  (with-open [in (open file)]
    (let [text (input/utf-8 in)]
      (contains? #{10 13} (some-> (last (take-while some? (repeatedly #(chunks/read-some text)))) last long)))))

(defn- check-edn! [{:keys [number entry]}]
  (when-let [problem (entries/edn-problem entry)]
    (stop 1 "Line " number " " problem ".")))

(defn- check-strictly!
  "Ends the command unless all of `file` can be imported, and it shows no sign of being cut."
  [file read!]
  (let [counts   (atom {})
        findings (read! "Checking" #(do (check-edn! %)
                                        (swap! counts update (or (lines/omitted-as (:entry %)) :keys) (fnil inc 0))))
        problems (concat (lines/omissions @counts) (some-> findings dumps/gaps))]
    (cond (seq problems)
          (stop 1 (str/join "\n" problems) "\nTo import the other keys, omit --strict.")

          (not (or findings (ends-with-line-end? file)))
          (stop 1 "The last line has no line end, so the input may be truncated. If it is complete, add one."))))

(defn- read-input
  "Returns `(f read!)`. `(read! label each)` calls `each` with the records of `file`, or of standard input, and returns
  the findings if it is a dump.

  A dump or an export is validated first, and so is any regular file if `check?`. Only their end shows whether these
  are whole, so one from a pipe is saved for that. With --strict, so is any input."
  [context file {:keys [check? on-pause] :as how} f]
  (let [options  (format-options context)
        strict?  (get (:options context) "--strict")
        regular? (some-> file io/file .isFile)
        checked  (fn [file options]
                   (let [read! (fn [label each] (with-input file options nil #(each-record! context label each %)))]
                     (answers/explaining (constantly "Nothing was imported.")
                                         #(if strict? (check-strictly! file read!) (read! "Checking" check-edn!)))
                     (f read!)))]
    (if (and strict? (not regular?))
      (with-open [stream (open file)]
        (with-copy stream #(read-input context % how f)))
      (with-input file options (when-not regular? on-pause)
        (fn [{:keys [dump stream] :as opened}]
          (when (and (not= "etcd" dump) (some (:options context) ["--lease-ttl" "--empty-values"]))
            (stop 2 "--lease-ttl and --empty-values apply only to a dump from etcd."))
          (cond (and regular? (or stream check? strict?)) (checked file options)
                stream (with-copy stream #(checked % (assoc options :format (or dump "jsonl"), :skip 0)))
                :else  (f #(each-record! context %1 %2 opened))))))))

(defn- position [{:keys [unit number] :or {unit "line"}}]
  (str unit " " number))

(defn- renumbered
  "The server's `message` about a line of the batch `records`, with that line's position in the input."
  [message records]
  (str/replace-first message #"^Line (\d{1,9})(?=: )"
                     (fn [[whole n]] (or (some-> (nth records (dec (long (parse-long n))) nil) position str/capitalize)
                                         whole))))

(defn- post [context records]
  (let [body (ByteArrayOutputStream.)]
    (run! #(.writeBytes body (:octets %)) records)
    (try (requests/ask context "POST" (http/target "/_keys" {:keys (get (:entry (first records)) "keys")})
                       {:body (.toByteArray body), :type "application/x-ndjson", :repeat? true, :also 413})
         (catch ExceptionInfo e
           (stop (or (answers/status-of e) (throw e)) (renumbered (ex-message e) records))))))

(defn- put! [context entry]
  (let [{:keys [target] :as request} (entries/put-request entry)]
    (requests/ask context "PUT" target (assoc request :repeat? true))
    0))

(defn- write-batch!
  "Returns how many of the `records` had expired by the server's clock. A value that is too large as JSON may still fit
  into a PUT."
  [context [{:keys [entry octets]} & more :as records]]
  (if (and (nil? more) (< batch-bytes (count octets)) (some-> (entry "key") keys/fits-path?))
    (put! context entry)
    (let [answer (post context records)]
      (cond (not= 413 (:status answer)) (get (requests/json-body answer) "expired" 0)
            more                        (transduce (map #(write-batch! context %)) +
                                                   (split-at (quot (count records) 2) records))
            (entry "key")               (put! context entry)
            :else                       (stop 1 (renumbered (requests/sentence answer) records))))))

(def ^:private empty-batch {:records [], :size 0})

(defn- flush-batch! [context counts {:keys [records]}]
  (when (seq records)
    (let [expired (long (answers/explaining #(str "This concerns the batch from " (position (first records)) " to "
                                                  (position (peek records)) ", which may be partly written.")
                                            #(write-batch! context records)))]
      (swap! counts update :imported + (- (count records) expired))
      (when (pos? expired)
        (swap! counts update :expired (fnil + 0) expired))))
  empty-batch)

(defn- add-record! [context counts {:keys [records size] :as batch} {:keys [entry] :as record}]
  (if-let [omitted (lines/omitted-as entry)]
    (do (swap! counts update omitted (fnil inc 0))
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
    (run! answers/warn (lines/omissions @counts))
    (run! answers/warn (some-> findings dumps/report))
    (say context (cond-> @counts
                   findings (assoc :skipped (:skipped findings), :not-carried-over (dumps/counts findings)))
         (str (summary) "."))
    (check-complete! findings)
    (when (and (:expired @counts) (get (:options context) "--strict"))
      (stop 1 "Some keys expired after the input was checked; the others were imported."))))

(defn- preview! [context file]
  (let [counts   (atom {})
        show!    (fn [{:keys [entry]}]
                   (when-let [omitted (lines/omitted-as entry)]
                     (swap! counts update omitted (fnil inc 0)))
                   (print (lines/line entry))
                   (answers/flush!))
        findings (read-input context file nil #(% nil show!))]
    (run! answers/warn (lines/omissions @counts))
    (run! answers/warn (some-> findings dumps/report))
    (check-complete! findings)))

(defn import-keys [{:keys [options] :as context} [file]]
  ((if (options "--dry-run") preview! import!) context (when-not (= "-" file) file)))
