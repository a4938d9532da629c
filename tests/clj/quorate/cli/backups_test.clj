(ns quorate.cli.backups-test
  "Backups through pipes and with retention, and the record of the last one."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [quorate.backup :as backup]
            [quorate.cli.backup-retention :as retention]
            [quorate.cli.support :refer [failure objects output run]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.ring.json :as json]
            [quorate.spi :as spi]
            [quorate.test :as qt]
            [quorate.tools.terminal :as terminal])
  (:import (java.io ByteArrayInputStream ByteArrayOutputStream Closeable File InputStream PrintStream RandomAccessFile)
           (java.lang ProcessBuilder$Redirect)
           (java.net InetAddress ServerSocket)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.time Instant)
           (java.util Arrays)
           (java.util.concurrent TimeUnit)
           (java.util.zip GZIPOutputStream)))

(set! *warn-on-reflection* true)

;; The tests may be run from a terminal.
(use-fixtures :each #(with-redefs [terminal/terminal? (constantly false)] (%)))

(defn- writing-to [^PrintStream out f]
  (let [before System/out]
    (try (System/setOut out) (f) (finally (System/setOut before)))))

(defn- streamed
  "`[status bytes errors]` of `quorate backup -`."
  [servers]
  (let [out                  (ByteArrayOutputStream.)
        [status text errors] (writing-to (PrintStream. out) #(run servers "backup" "-"))]
    (is (= "" text))
    [status (.toByteArray out) errors]))

(defn- piped
  "`[status output errors]` of an offline command that reads `input`, bytes or a stream."
  [input & words]
  (let [before System/in]
    (try (System/setIn (if (bytes? input) (ByteArrayInputStream. input) input))
         (apply run "127.0.0.1:1" words)
         (finally (System/setIn before)))))

(defn- last-backup [node] (:last-backup-ms (raft/status node)))

(defn- names [directory] (set (.list (io/file directory))))

(defn- open-store ^Closeable [directory config]
  (kv/open (merge {:this-server "r", :servers ["r"], :log-directory (str directory), :log-level :error
                   :default-command-timeout 60000}
                  config)))

(deftest a-backup-goes-through-pipes
  (doseq [config [{:storage :sled} {:storage :fjall, :replicas 1, :split-at [:m]}]]
    (clusters/with-directory
     (fn [directory]
       (api/with-server [store {:keys [url]} config]
         (kv/put!! store :z (byte-array 600000))
         (let [began                        (System/currentTimeMillis)
               [status ^bytes whole errors] (streamed url)
               taken                        (last-backup store)
               target                       (io/file directory "new" "data")]
           (is (= [0 (str "Saved the backup to standard output, " (alength whole) " bytes.\n")] [status errors]))
           (is (<= began taken (System/currentTimeMillis)))
           (is (re-matches #"ok +backup +index .*\nIt was taken at 20\S+Z, \w+ ago.\n"
                           (second (piped whole "verify" "-"))))
           (is (str/includes? (second (piped whole "verify" "-" "--json"))
                              (str "\"taken_at\":\"" (Instant/ofEpochMilli taken))))
           (testing "a bad stream leaves nothing behind"
             (doseq [input [(byte-array 0) (Arrays/copyOf whole (dec (alength whole)))
                            (doto (aclone whole) (aset 400000 (byte 1))) (.getBytes "Saved the backup to -, 9 bytes.")]
                     words [["verify" "-"] ["restore" "-" target]]
                     :let  [[status _ errors] (apply piped input words)]]
               (is (and (= 1 status) (str/includes? errors "incomplete or damaged")) errors))
             (is (empty? (names directory))))
           (let [[status text errors] (piped whole "restore" "-" target)]
             (is (= [0 (contains? config :replicas)] [status (str/includes? text "partitioned")]) errors))
           (is (= #{"new"} (names directory)))
           (testing "a directory with data is refused before anything is read"
             (let [input (ByteArrayInputStream. whole)]
               (is (str/includes? (last (piped input "restore" "-" target)) "has data already"))
               (is (= (alength whole) (.available input)))))
           (with-open [restored (open-store target config)]
             (is (= 600000 (count (:value @(kv/get restored :z)))))
             (is (nil? (last-backup restored)))
             (is (= 409 (api/status (api/serve restored)
                                    (str "POST /_backup?id=" (:cluster-id (raft/status store)) "-" taken)))))))))))

(defn- gzipped
  "`parts` as one member each, as from several runs of gzip."
  ^bytes [& parts]
  (let [out (ByteArrayOutputStream.)]
    (doseq [^bytes part parts]
      (with-open [zip (GZIPOutputStream. out)] (.write zip part)))
    (.toByteArray out)))

(deftest a-gzipped-backup-is-read
  (clusters/with-directory
   (fn [directory]
     (api/with-server [store {:keys [url]} {:replicas 1}]
       (kv/put!! store :k "kept")
       (let [[_ ^bytes whole] (streamed url)
             file             (io/file directory "monday.backup.gz")]
         (io/copy (gzipped (Arrays/copyOf whole 100) (Arrays/copyOfRange whole 100 (alength whole))) file)
         (is (re-find #"^ok +backup.*\nIt was taken at" (output url "verify" file)))
         (is (= [true] (map :ok? (backup/verify file))))
         (is (= (Instant/ofEpochMilli (last-backup store)) (backup/taken-at file)))
         (is (str/includes? (output url "export" "--from" file) "kept"))
         (output url "restore" file (io/file directory "by-command"))
         (backup/restore! file (io/file directory "by-function"))
         (doseq [restored ["by-command" "by-function"]]
           (with-open [other (open-store (io/file directory restored) {:replicas 1})]
             (is (= "kept" (:value (kv/get!! other :k))))))
         (is (re-find #"unpack it" (:message (clusters/failure (backup/recover-partition! store 1 {:backup file})))))
         (io/copy (Arrays/copyOf (gzipped whole) 50) file)
         (is (= [false] (map :ok? (backup/verify file))))
         (is (= :raft/corrupt (clusters/error-of (backup/restore! file (io/file directory "cut")))))
         (is (= #{"monday.backup.gz" "by-command" "by-function"} (names directory))))))))

(deftest a-backup-and-a-token-are-read-from-named-pipes
  (clusters/with-directory
   (fn [directory]
     (api/with-server [_ {:keys [url]} nil {:admin-token api/admin}]
       (let [pipe (fn [file-name content]
                    (let [file (io/file directory file-name)]
                      (is (= 0 (:exit (shell/sh "mkfifo" (str file)))))
                      (doto (Thread. #(io/copy content file)) (.setDaemon true) .start)
                      file))
             file (io/file directory "backup")]
         (output url "backup" file "--token-file" (pipe "token" api/admin))
         (is (re-find #"^ok +backup" (output url "verify" (pipe "stream" (Files/readAllBytes (.toPath file)))))))))))

(deftest an-unfinished-download-is-deleted-when-the-command-is-stopped
  (clusters/with-directory
   (fn [directory]
     (with-open [listener (ServerSocket. 0 1 (InetAddress/getByName "127.0.0.1"))]
       (.setSoTimeout listener 120000)
       (let [command (clusters/java-command "-cp" (System/getProperty "java.class.path") "quorate.cli.Main"
                                            "--server" (str "127.0.0.1:" (.getLocalPort listener))
                                            "backup" (str (io/file directory "b")))
             process (.start (doto (ProcessBuilder. ^java.util.List command)
                               (.redirectErrorStream true)
                               (.redirectOutput ProcessBuilder$Redirect/DISCARD)))]
         (try
           ;; Stands in for a server whose link stalls.
           (with-open [socket (.accept listener)]
             (io/copy (str "HTTP/1.1 200 OK\r\nContent-Length: 9000000\r\n\r\n" (.repeat "x" 1000000))
                      (.getOutputStream socket))
             (is (eventually 120 #(some (fn [^File file] (pos? (.length file))) (.listFiles (io/file directory)))))
             (.destroy process)
             (is (= [true #{}] [(.waitFor process 120 TimeUnit/SECONDS) (names directory)])))
           (finally (.destroyForcibly process))))))))

(deftest mistakes-are-refused-before-any-server-is-asked
  (are [pattern words] (re-find pattern (apply failure "127.0.0.1:1" words))
    #"^2 --keep needs a directory" ["backup" "-" "--keep" 2]
    #"^2 --keep must be"           ["backup" "." "--keep" 0]
    #"^1 .* is not a directory"    ["backup" "project.clj" "--keep" 2]
    #"^2 .*data directory"         ["recover" "--partition" 1 "--force" "--from" "-"])
  (with-redefs [terminal/terminal? (constantly true)]
    (doseq [words [["backup" "-"] ["verify" "-"] ["restore" "-" "unused"]]]
      (is (re-find #"^2 Standard \w+ is a terminal" (apply failure "127.0.0.1:1" words))))))

(defn- with-faulty-downloads
  "Calls `f` while servers send `(change bytes)` in place of a backup, under the original length."
  [change f]
  (let [content spi/backup-content]
    (with-redefs [spi/backup-content (fn [opened]
                                       (update (content opened) :stream
                                               #(with-open [^InputStream in %]
                                                  (ByteArrayInputStream. (change (.readAllBytes in))))))]
      (f))))

(defn- cut [^bytes whole] (Arrays/copyOf whole (- (alength whole) 100)))
(defn- damage [^bytes whole] (doto whole (aset 400000 (byte 1))))

(deftest only-a-complete-backup-counts-and-then-on-every-server
  (with-open [cluster (qt/cluster 2 api/patient)]
    (let [[a b :as nodes] (map #(qt/node cluster %) ["a" "b"])
          [at-a at-b]     (map api/serve nodes)
          metric          #(second (re-find #"(?m)^quorate_last_backup_timestamp_seconds (\d+)$" (raft/metrics %)))]
      (kv/put!! a :k (byte-array 600000))
      (testing "a cut stream is not continued from another server"
        (let [[status out errors] (with-faulty-downloads cut #(streamed (map :url [at-a at-b])))]
          (is (and (= 3 status) (< (count out) 600000) (str/includes? errors "interrupted")) errors)))
      (is (= 1 (first (with-faulty-downloads damage #(streamed (:url at-a))))))
      (is (re-find #"^1 .*pipe was closed" (writing-to (doto (PrintStream. (ByteArrayOutputStream.)) .close)
                                                       #(failure (:url at-a) "backup" "-"))))
      (let [[id] (get (:headers (api/call at-a "GET /_backup")) "backup-id")]
        (are [status query] (= status (api/status at-a (str "POST /_backup" query)))
          400 "", 400 "?id=1", 400 (str "?id=" (str/replace id #"-.*" "-99999999999999")))
        (is (= [nil nil "0"] [(last-backup a) (last-backup b) (metric b)]))
        (is (not (str/includes? (output (:url at-b) "status") "Last backup")))
        (is (= 204 (api/status at-a (str "POST /_backup?id=" id)))))
      (let [earlier (last-backup a)
            file    (io/file (:directory cluster) "backup")]
        (is (eventually #(= [earlier (str (quot earlier 1000))] [(last-backup b) (metric b)])))
        (is (= earlier (:last_backup_ms (api/data at-b "GET /_cluster"))))
        (is (re-find #"\nLast backup: 20\S+Z, \w+ ago\." (output (:url at-b) "status")))
        (testing "an unchanged snapshot gets the time of each backup"
          (backup/save! b file)
          (is (< earlier (last-backup b)))
          (is (= (Instant/ofEpochMilli (last-backup b)) (backup/taken-at file))))
        (testing "a backup that cannot be recorded still succeeds"
          (with-redefs [spi/record-backup! (fn [_ _] (throw (ex-info "Closed." {:error :raft/shutdown})))]
            (is (re-find #"^0 Warning: the backup is complete" (failure (:url at-a) "backup" file)))))))))

(deftest a-file-of-an-earlier-release-has-no-time
  (clusters/with-directory
   (fn [directory]
     (with-open [zip (java.util.zip.ZipFile. "tests/released/ee33839b/data.zip")]
       (doseq [entry (enumeration-seq (.entries zip))
               :when (str/ends-with? (str entry) ".backup")]
         (is (re-find #"^ok .*\nIt does not record when it was taken"
                      (second (piped (.getInputStream zip entry) "verify" "-"))))
         (backup/restore! (.getInputStream zip entry) (io/file directory (.getName (io/file (str entry)))))))
     (is (= #{"data.backup" "partitions.backup" "split.backup"} (names directory))))))

(deftest retention-deletes-only-its-own-older-backups-and-only-after-a-good-one
  (clusters/with-directory
   (fn [directory]
     (api/with-server [store {:keys [url]}]
       (kv/put!! store :k (byte-array 600000))
       (let [id      (:cluster-id (raft/status store))
             named   #(retention/new-file directory %1 (Instant/parse (str %2 "-01-01T00:00:00Z")))
             create  #(doto (io/file (str %1 %2)) (spit "x"))
             others  [(create directory "/monday.backup") (create (named "00000000" 2001) "")
                      (create (named id 2002) ".gz") (create (named id 2999) "") (doto ^File (named id 2003) .mkdir)
                      (.toFile (Files/createSymbolicLink (.toPath ^File (named id 2004)) (.toPath (io/file "missing"))
                                                         (make-array FileAttribute 0)))
                      (create (named id 2005) "1.part")]
             _       (.setLastModified ^File (create (named id 2006) "1.part") 1000)
             backup! #(first (objects url "backup" directory "--keep" 2))
             with    (fn [& saved] (set (map #(.getName (io/file %)) (concat others (map :file saved)))))
             [one two three] (vec (repeatedly 3 backup!))]
         (is (= [[] [] [(:file one)]] (map :deleted [one two three])))
         (is (= (with two three) (names directory)))
         (doseq [change [cut damage]]
           (is (pos? (first (with-faulty-downloads change #(run url "backup" directory "--keep" 1))))))
         (is (= (with two three) (names directory)))
         (is (= [true] (map :ok? (backup/verify (:file two)))))
         (testing "a truncated backup does not displace a good one"
           (doseq [size [(- (long (:bytes three)) 1) 300000 0]]
             (with-open [file (RandomAccessFile. ^String (:file three) "rw")]
               (.setLength file size))
             (let [[status text errors] (run url "--json" "backup" directory "--keep" 2)]
               (is (and (= 0 status) (str/includes? errors (str (:file three) " is truncated"))) errors)
               (is (.delete (io/file (get (json/read text) "file"))))
               (is (= (with two three) (names directory)))))))))))
