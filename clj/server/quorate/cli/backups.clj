(ns quorate.cli.backups
  "`quorate backup`: downloads a backup to a file, a directory or standard output, and has the cluster record it."
  (:require [clojure.java.io :as io]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.backup-retention :as retention]
            [quorate.cli.failover :as failover]
            [quorate.cli.progress :as progress]
            [quorate.cli.requests :as requests]
            [quorate.spi.backup-files :as backup-files]
            [quorate.spi.directories :as directories]
            [quorate.tools.answers :as answers :refer [refusing say stop]]
            [quorate.tools.http :as http]
            [quorate.tools.terminal :as terminal])
  (:import (clojure.lang ExceptionInfo)
           (java.io IOException OutputStream)
           (java.time Instant)
           (org.apache.commons.io.input TaggedInputStream)))

(set! *warn-on-reflection* true)

(def ^:private backup-ms "Longer than a server waits for its snapshot." 1260000)

(defn- report-snapshot!
  "Reports the progress of the server's snapshot until the download has `begun`."
  [{:keys [current] :as context} report! begun]
  (while (not (deref begun 500 false))
    (let [answer (some-> (some->> @current (failover/only context)) (failover/send! "GET" "/_progress" nil))]
      (when (and (= 200 (:status answer)) (not (realized? begun)))
        (report! (update-keys (requests/json-body answer) keyword))))))

(defn- download!
  "The server's answer, whose `:body` is the result of `(store! stream options)`."
  [context report! store!]
  (let [begun (promise)]
    (when report!
      (future (report-snapshot! context report! begun)))
    (try (requests/ask context "GET" "/_backup" {:slow-ms   backup-ms
                                                 :read-body (fn [stream length]
                                                              (deliver begun true)
                                                              (store! stream {:progress-fn report!, :total length}))})
         (finally (deliver begun true)))))

(defn- record!
  "Only this side knows that the backup has arrived. It is good even if the cluster does not learn of it."
  [context id]
  (try (requests/ask context "POST" (http/target "/_backup" {:id id}) {:repeat? true})
       (catch ExceptionInfo e
         (when-not (answers/status-of e)
           (throw e))
         (answers/warn (str "Warning: the backup is complete, but the cluster's status will not show it. "
                            (ex-message e))))))

(defn- take-backup!
  "`{:stored :disputed?}`, with the result of `store!`; see [[download!]]."
  [context store!]
  (let [{:keys [header body]} (progress/showing "Backing up" #(download! context (progress/wanted %) store!))
        disputed?             (some? (header "Backup-Disputed"))]
    (record! context (header "Backup-Id"))
    (when disputed?
      (answers/warn (str "Warning: the backup is disputed. The members' states differ, and no majority shows which is "
                         "right; see quorate status. Keep your earlier backups.")))
    {:stored body, :disputed? disputed?}))

(defn- summary [file bytes disputed?]
  (cond-> {:file file, :bytes bytes} disputed? (assoc :disputed true)))

(defn- write-file!
  "Only a failure of the connection is a reason to try another server."
  [file stream options]
  (let [tagged (TaggedInputStream. stream)]
    (try (refusing (directories/write-backup! tagged file (assoc options :short-lived? true)))
         (catch IOException e
           (.throwIfCauseOf tagged e)
           (stop 1 "Writing " file " failed: " (ex-message e) " (" (.getSimpleName (class e)) ").")))))

(defn- to-file! [context file]
  (when (and (.isFile (io/file file)) (pos? (.length (io/file file))) (not (backup-files/backup? file)))
    (stop 2 file " is not a backup, or is unreadable, so it is not replaced; choose another file, or delete it first."))
  (let [{:keys [disputed?]} (take-backup! context (partial write-file! file))]
    (summary file (.length (io/file file)) disputed?)))

(defn- saved-line [{:keys [file bytes]}]
  (str "Saved the backup to " file ", " bytes " bytes."))

(defn- cluster-id [context]
  (let [id (:cluster-id (:status (first (:members (requests/data context "/_cluster")))))]
    (or (some->> id str (re-matches #"[0-9a-f]+"))
        (stop 3 "The server has not joined a cluster yet; see quorate status."))))

(defn- usable? [file]
  (or (try (directories/whole-backup? file)
           (catch IOException _ false))
      (answers/warn (str "Warning: " file " is truncated or unreadable, so it does not count as a backup."))))

(defn- to-directory! [context directory n]
  (when-not (.isDirectory (io/file directory))
    (stop 1 directory " is not a directory; --keep needs an existing one."))
  (let [id      (cluster-id context)
        _       (retention/delete-abandoned! directory id)
        file    (retention/new-file directory id (Instant/now))
        saved   (to-file! context (str file))
        delete! #(try (retention/delete-older! file id n usable?)
                      (catch IOException e
                        (stop 1 "Deleting an old backup failed: " e ".")))
        ;; The older ones may be the last with the right state.
        deleted (mapv str (when-not (:disputed saved)
                            (answers/explaining (constantly (saved-line saved)) delete!)))]
    (apply say context (assoc saved :deleted deleted) (saved-line saved) (map #(str "Deleted " % ".") deleted))))

(defn- standard-output
  "Unlike `System/out`, it ends the command at the first failure."
  []
  (proxy [OutputStream] []
    (write [octets offset length]
      (.write System/out ^bytes octets (int offset) (int length))
      (answers/flush!))))

(defn- write-output!
  "What has been written cannot be taken back, so no other server is tried."
  [stream options]
  (try (refusing (directories/copy-backup! stream (standard-output) options))
       (catch IOException e
         (stop 3 "The download was interrupted: " (ex-message e) ". Discard the output, and try again."))))

(defn- to-output! [context]
  (when (terminal/terminal? 1)
    (stop 2 "Standard output is a terminal; pipe the backup into another command, or name a file."))
  (let [{:keys [stored disputed?]} (take-backup! context write-output!)
        saved                      (summary "-" stored disputed?)]
    (binding [*out* *err*]
      (say context saved (saved-line (assoc saved :file "standard output")))
      (flush))))

(defn backup
  "Saves a backup as the file `target`, with `--keep` in that directory, or for `-` on standard output."
  [context [target]]
  (let [n (arguments/whole context "--keep" 1 nil)]
    (cond (= "-" target) (if n (stop 2 "--keep needs a directory, not standard output.") (to-output! context))
          (= "" target)  (stop 2 "The path is empty; name a file or directory, or write . for the current one.")
          n              (to-directory! context target n)
          :else          (let [saved (to-file! context target)]
                           (say context saved (saved-line saved))))))
