(ns quorate.cli.tables
  "Formats server responses for a terminal."
  (:require [clojure.string :as str]
            [quorate.common.controls :refer [safe-line]]
            [quorate.common.text :as text]
            [quorate.ring.json :as json]
            [quorate.tools.terminal :refer [shell-command]])
  (:import (java.time Duration Instant)
           (java.time.temporal ChronoUnit)))

(set! *warn-on-reflection* true)

(defn table
  "Rows of texts as lines, with columns of equal width."
  [rows]
  (let [rows   (map #(map safe-line %) rows)
        widths (apply map (fn [& column] (apply max (map count column))) rows)]
    (for [row rows]
      (str/trimr (str/join "  "
                           (map (fn [width cell] (text/fmt (str "%-" (max 1 (long width)) "s") cell)) widths row))))))

(defn stored
  "A key or value, given as `text` or `base64`, for one line. It is quoted as in JSON if it could control a terminal or
  is ambiguous."
  [text base64]
  (cond base64      (str "base64:" base64)
        (nil? text) nil
        (or (re-find #"^\"|^base64:" text) (not= text (safe-line text))) (safe-line (json/write text))
        :else       text))

(defn key-text
  "[[stored]] for a key or name in `keyspace`. EDN is not quoted again, so that it can be passed to another command."
  [keyspace text base64]
  (if (and text (= "edn" keyspace)) (safe-line text) (stored text base64)))

(defn payload
  "The value of a key, job or log entry, for one line."
  [{:keys [value base64 edn undecodable]}]
  (cond edn         (safe-line edn)
        undecodable (safe-line (str "undecodable: " undecodable))
        :else       (stored value base64)))

(defn excerpt
  "The beginning of `text`, which may be nil."
  [text]
  (some-> text (str/replace #"(?s)^(.{57}).{4,}" "$1...")))

(defn columns
  "A [[table]] of `items`, or nil if there are none. `spec` alternates titles and functions of an item."
  [spec items]
  (when (seq items)
    (table (cons (take-nth 2 spec)
                 (for [item items]
                   (for [f (take-nth 2 (rest spec)), :let [cell (f item)]]
                     (if (keyword? cell) (name cell) (or cell "-"))))))))

(defn capped
  "A footnote if the server stopped counting for any of `items`."
  [items]
  (when (some (some-fn :capped :capped?) items)
    ["The server stopped counting early, so some figures are lower bounds."]))

(defn options
  "The lines for the options of a queue or log."
  [found]
  (when (seq found)
    ["" (str "Options: " (json/write found))]))

(defn amount
  "`n` with a regular `noun`."
  [n noun]
  (text/fmt "%,d %s%s" n noun (if (= 1 n) "" "s")))

(defn size
  "A number of bytes, with a unit."
  [n]
  (loop [n (double n), [unit & larger] ["B" "KiB" "MiB" "GiB" "TiB"]]
    (if (and larger (<= 1024.0 n))
      (recur (/ n 1024.0) larger)
      (text/fmt (if (= "B" unit) "%.0f %s" "%.1f %s") n unit))))

(defn duration
  "Milliseconds as hours, minutes and seconds, such as 1h30m."
  [ms]
  (text/lower (subs (str (Duration/ofSeconds (quot (long ms) 1000))) 2)))

(defn time-and-age
  "The time `ms` in UTC, and how long ago that was."
  [ms]
  (str (.truncatedTo (Instant/ofEpochMilli ms) ChronoUnit/SECONDS) ", "
       (duration (max 0 (- (System/currentTimeMillis) (long ms)))) " ago"))

(defn- ms [us]
  (if us (text/fmt "%.1f ms" (/ (double us) 1000.0)) "-"))

(defn- sync-us
  "The time of recent log syncs, or the age of the pending one if that is longer."
  [{:keys [recent-us pending-us]}]
  (when recent-us (max (long recent-us) (long pending-us))))

(defn- row
  "`last-entry` is that of the leader's log, or nil; `known` are the members as the server that was asked has them."
  [leader last-entry known {:keys [name url reachable version status]}]
  (let [{:keys [role term index peers disk fsync applied-log-index]} status
        voter? (:voter (first (filter #(= name (:name %)) known)))
        trips  (keep :round-trip-us peers)]
    [name (or url "-")
     (cond (not reachable) "no answer", (= name leader) "leader", role (clojure.core/name role) :else "-")
     (case voter? true "yes", false "no", "-") (str (or term "-")) (str (or index "-"))
     (if (and last-entry applied-log-index) (str (max 0 (- (long last-entry) (long applied-log-index)))) "-")
     (if disk (text/fmt "%.1f GiB" (/ (double (:free-bytes disk)) (* 1024.0 1024 1024))) "-")
     (ms (sync-us fsync)) (ms (when (seq trips) (reduce max trips))) (or version "-")]))

(defn members
  "The content of `/_cluster` as a table, and the problems below it."
  [{:keys [leader members foreign]}]
  (concat
   (table (into [["SERVER" "URL" "ROLE" "VOTES" "TERM" "INDEX" "BEHIND" "DISK FREE" "LOG SYNC" "ROUND TRIP" "VERSION"]]
                (let [last-entry (some #(when (= leader (:name %)) (:last-log-index (:status %))) members)]
                  (map #(row leader last-entry (:members (:status (first members))) %)))
                members))
   (for [{:keys [name url cluster-id]} foreign]
     (str "\nThe server " name (some->> url (str " at ")) " belongs to another cluster, " cluster-id "."))
   (for [{:keys [name status]} members
         problem [(text/distinct-sentences [(:problem status) (:waiting-for status)])]
         :when (seq problem)]
     (str "\n" name ": " problem))
   (for [{:keys [name status]} members
         {:keys [server group sent-bytes total-bytes]} (:snapshot-transfers status)]
     (str "\n" name " is sending a snapshot" (some->> group (str " of ")) " to " server ": " (size sent-bytes) " of "
          (size total-bytes) "."))))

(defn- moves [{:keys [joining leaving pinned?]}]
  (concat (map #(str % " joins") joining) (map #(str % " leaves") leaving) (when pinned? ["pinned"])))

(defn- partition-row [{:keys [from to servers leader] :as one}]
  [(str (:partition one)) (if from (json/write from) "-") (if to (json/write to) "-") (str/join "," servers)
   (or leader "none") (if leader (str (:keys one)) "-")
   (if (and leader (:bytes one)) (size (:bytes one)) "-") (str/join ", " (moves one))])

(defn- share-row [{:keys [partitions draining]} server]
  [server
   (str (count (filter #(some #{server} (concat (:servers %) (:leaving %))) partitions)))
   (str (count (filter #(= server (:leader %)) partitions)))
   (if (some #{server} draining) "yes" "no")])

(defn- partition-problems
  "One line for each problem of a server, however many partitions have it."
  [partitions]
  (for [[[server problem] all] (->> (for [one partitions, found (:problems one)]
                                      (assoc found :partition (:partition one)))
                                    (group-by (juxt :server :problem))
                                    (sort-by key))]
    (str "\n" server ", partition " (str/join ", " (map :partition all)) ": " problem)))

(defn- split-line [{:keys [phase copied-bytes total-bytes problem] k :key}]
  (str "\nSplitting at " (json/write k) ": " (name phase) ", " (size copied-bytes) " of about " (size total-bytes) "."
       (some->> problem (str " "))))

(defn- unconfigured
  "The lines about logs without stored options: their `:count`, and the `:edn` and any `:name` of some `:logs`."
  [{n :count, :keys [logs]}]
  (concat [(str "\nNever trimmed: " (amount n "log") " from Quorate 0.3.0 without stored options. These commands")
           "remove what all readers have consumed; add --keep-ms, --keep-count or --keep-bytes to retain entries:"]
          (for [{:keys [name edn]} logs
                :let [plain? (and name (re-find #"^[^\s-]" name) (= name (safe-line name)))]]
            (str "  quorate logs configure " (shell-command (if plain? [name] [(safe-line edn) "--keys" "edn"]))))
          (when (< (count logs) (long n))
            ["Run this again afterwards, with a token that may read all logs, to see the others."])))

(defn- zone-lines [{:keys [voters advice]}]
  (concat [""]
          (table (into [["ZONE" "VOTERS"]]
                       (for [[zone all] (sort-by key (group-by :zone voters))]
                         [(or zone "-") (str/join "," (map :name all))])))
          [(str "\n" (or advice "The cluster survives the loss of any one zone."))]))

(defn- history-lines [members]
  (for [{:keys [name], {{:keys [oldest-revision oldest-ms exportable]} :history} :status} members
        :when oldest-ms]
    (str "History on " (safe-line name) ": since revision " oldest-revision ", "
         (time-and-age (+ (long oldest-ms) 999)) (when (false? exportable) ", but no room to export it") ".")))

(defn- storage-lines
  "One line for each advice about the storage engine, however many servers give it."
  [members]
  (for [[advice all] (dissoc (group-by (comp :advice :storage :status) members) nil)]
    (str "\n" (safe-line (str/join ", " (map :name all))) ": " (safe-line advice))))

(defn cluster
  "[[members]], and the advice, zones, partitions, unconfigured logs, history and last backup if there are any."
  [{:keys [zones partitions split unsplittable unconfigured-logs last-backup-ms] :as content}]
  (cond-> (concat (members content) (storage-lines (:members content)))
    last-backup-ms    (concat [(str "\nLast backup: " (time-and-age last-backup-ms) ".")])
    :always           (concat (some->> (seq (history-lines (:members content))) (cons "")))
    zones             (concat (zone-lines zones))
    unconfigured-logs (concat (unconfigured unconfigured-logs))
    partitions (concat [""] (table (into [["SERVER" "REPLICAS" "LEADS" "DRAINING"]] (map #(share-row content (:name %)))
                                         (:members content)))
                       [""] (table (into [["PARTITION" "FROM" "BEFORE" "SERVERS" "LEADER" "KEYS" "SIZE" "MOVES"]]
                                         (map partition-row) partitions))
                       (partition-problems partitions))
    split        (concat [(split-line split)])
    unsplittable (concat (map #(str "\nPartition " (:partition %) " exceeds SPLIT_BYTES. " (:reason %)) unsplittable))))

(defn events
  "The content of `/_explain` as lines."
  [{:keys [events]}]
  (for [{:keys [time-ms term text]} events]
    (str (.truncatedTo (Instant/ofEpochMilli time-ms) ChronoUnit/SECONDS) "  term " term "  " (safe-line text))))
