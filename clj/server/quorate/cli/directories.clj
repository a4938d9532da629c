(ns quorate.cli.directories
  "Commands that read a backup, or the data directory of a stopped server. They need the native library, so they start
  more slowly than the others."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.backup :as backup]
            [quorate.cli.backup-input :as backup-input]
            [quorate.cli.progress :as progress]
            [quorate.cli.tables :as tables]
            [quorate.common.controls :as controls]
            [quorate.common.text :as text]
            [quorate.raft :as raft]
            [quorate.replay :as replay]
            [quorate.ring.config.split-keys :as split-keys]
            [quorate.spi :as spi]
            [quorate.spi.directories :as directories]
            [quorate.tools.answers :refer [refusing say stop]])
  (:import (java.io File)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(defn- taken-line [^Instant taken]
  (if taken
    (str "It was taken at " (tables/time-and-age (.toEpochMilli taken)) ".")
    "It does not record when it was taken; releases before 0.5.0 did not."))

(def ^:private disputed-warning
  "The backup is disputed: the members' states differed, and no majority showed that this one was right.")

(defn- verify-path [context ^String path]
  (let [parts   (refusing (progress/showing "Verifying" #(backup/verify path {:progress-fn (progress/wanted %)})))
        backup? (and (.isFile (File. path)) (every? :ok? parts))
        taken   (when backup? (refusing (backup/taken-at path)))
        doubt?  (and backup? (refusing (backup/disputed? path)))]
    (apply say context (cond-> parts
                         backup? (assoc-in [0 :taken-at] (some-> taken str))
                         doubt?  (assoc-in [0 :disputed] true))
           (concat (for [{:keys [part ok? found]} parts]
                     (text/fmt "%-6s %-9s %s" (if ok? "ok" "WRONG") part found))
                   (when backup? [(taken-line taken)])
                   (when doubt? [disputed-warning])))
    (when-not (every? :ok? parts)
      (stop 1 "Corruption was found."))))

(defn verify [context [path]]
  (backup-input/with-file path #(verify-path context %)))

(defn- index [option value default]
  (cond (nil? value)                       default
        (re-matches #"[0-9]{1,18}" value)  (parse-long value)
        :else                              (stop 2 option " must be an index, not " value ".")))

(defn log [{:keys [options]} [directory]]
  (refusing (directories/log-text! directory (index "--from" (options "--from") 0)
                                   (index "--to" (options "--to") Long/MAX_VALUE) (comp print controls/safe-lines))))

(def ^:private bootstrap-advice
  (str "Start a server on this directory to bootstrap a new cluster. "
       "Then start the others with empty directories and JOIN=true."))

(defn- token-warning [since]
  (str "Tokens revoked since " since " are valid again, and tokens created since are gone; "
       "check quorate tokens before you admit clients."))

(defn- layout-advice
  "Flags can express only the split keys of the HTTP server; an application may have others."
  [{:keys [replicas split-at raw-split-at] :as layout}]
  (if (and (empty? split-at) (every? string? raw-split-at))
    (str "The store is partitioned. Start every server with: --replicas " replicas
         (some->> (not-empty raw-split-at) split-keys/text (str " --split-at ")))
    (str "The store is partitioned. Open every node with: "
         (pr-str (update layout :raw-split-at (partial mapv #(if (bytes? %) (list 'byte-array (vec %)) %)))))))

(defn- chosen-revision [{:keys [options]}]
  (when-let [revision (index "--revision" (get options "--revision") nil)]
    {:revision revision}))

(defn- restore-file [context opts directory file]
  (let [restore! #(backup/restore! file directory (assoc opts :progress-fn (progress/wanted %)))
        restored (refusing (progress/showing "Restoring" restore!))
        notes    (remove nil? [(when (refusing (backup/disputed? file)) disputed-warning)
                               bootstrap-advice
                               (some-> (refusing (spi/backup-layout file)) layout-advice)
                               (token-warning "the backup")])]
    (apply say context (assoc restored :notes notes)
           (str "Restored the backup into " directory ", at index " (:index restored) ".") notes)))

(defn restore [context [path directory]]
  (backup-input/with-file path directory (partial restore-file context (chosen-revision context) directory)))

(defn- missing-advice [{number :partition, :keys [servers]}]
  (str "Partition " number " is missing" (some->> (seq servers) (str/join ", ") (str "; it was on "))
       ". Without a copy of group-partition-" number ", recovery needs --partial, and then recover --partition "
       number "."))

(defn- findings [directory {:keys [server last-entry committed-entry time-ms groups partitions missing-partitions]}]
  (cond-> [(str directory " has the data of the server " server ", up to log entry " last-entry
                (when (pos? (long time-ms)) (str ", written " (Instant/ofEpochMilli time-ms))) ".")
           "Any later writes existed only on the lost servers and are missing."]
    (< (long committed-entry) (long last-entry))
    (conj (str "The entries after " committed-entry " may never have been acknowledged; they are kept."))
    (seq groups)
    (conj (str "These groups are also recovered: " (str/join ", " groups) "."))
    (seq partitions)
    (conj (str "It has these partitions: " (str/join ", " partitions) "."))
    (seq missing-partitions)
    (into (map missing-advice) missing-partitions)))

(def ^:private old-quorum-warning
  "The lost servers must stay off until their data is erased: together they can still form a quorum.")

(defn recover [{:keys [force? options] :as context} [directory]]
  (let [opts  (assoc (chosen-revision context)
                     :partial? (contains? options "--partial")
                     :lose-moved-keys? (contains? options "--lose-moved-keys"))
        found (refusing (if force? (backup/recover! directory opts) (backup/survey directory)))
        notes [(token-warning "this server's last entry")
               (if force?
                 bootstrap-advice
                 "If the majority is lost for good and no other survivor has a later entry, rerun with --force.")]]
    (apply say context (assoc found :recovered (boolean force?), :notes notes)
           (concat (findings directory found) [(:warning found old-quorum-warning)] notes))))

(defn confirm-copy [{:keys [force?] :as context} [directory]]
  (cond
    (not force?)
    (say context {:confirmed false}
         (str "Confirming states that " directory " was copied while its server was stopped,")
         "and that the original has not been started since. Otherwise acknowledged writes can be lost."
         "Nothing was changed. If both are true, stop the server and repeat this with --force.")

    (refusing (backup/confirm-copy! directory))
    (say context {:confirmed true}
         (str directory " is confirmed. Start its server there, and never start the original again."))

    :else
    (say context {:confirmed false} (str directory " is not a copy, so it needs no confirmation."))))

(defn- initial-state
  "The option for `raft/state-at`, if it was given. A default would be taken for the state that the cluster began with."
  [options]
  (try (some->> (options "--initial-state") edn/read-string (hash-map :initial-state))
       (catch RuntimeException e (stop 2 "--initial-state is not valid EDN: " (ex-message e) "."))))

(defn- function [text]
  (or (when (qualified-symbol? (symbol text))
        (try (requiring-resolve (symbol text)) (catch java.io.FileNotFoundException _ nil)))
      (stop 2 "Function " text " not found; name it like my.ns/reducer and add its code to CLASSPATH.")))

(defn replay
  "For a recording, whether the reducer does the same as when it was recorded; for a directory, the state that it makes
  of the entries."
  [{:keys [options]} [path reducer]]
  (let [f       (function reducer)
        migrate (some-> (options "--migrate") function)]
    (when (and (.isFile (File. ^String path)) (some options ["--to" "--initial-state"]))
      (stop 2 "--to and --initial-state apply only to data directories; a recording is replayed in full."))
    (if (.isDirectory (File. ^String path))
      (refusing (prn (raft/state-at path (or (index "--to" (options "--to") nil) (directories/last-index path))
                                    (merge {:reducer f, :migrate migrate} (initial-state options)))))
      (let [{:keys [ok?] :as result} (refusing (replay/run path f {:migrate migrate}))]
        (prn result)
        (when-not ok?
          (stop 1 "The reducer's results differ from the recording."))))))
