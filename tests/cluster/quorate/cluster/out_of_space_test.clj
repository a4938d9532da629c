(ns quorate.cluster.out-of-space-test
  "Fills three real servers, and follows the manual's way out. Each gets a small file system if this user may mount one,
  and a quota otherwise."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.program :refer [quorate]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.skips :as skips])
  (:import (java.io File)
           (java.util Random)))

(set! *warn-on-reflection* true)

(defn- on-small-disk [directory command]
  (let [script "mkdir -p \"$0\" && mount -t tmpfs -o size=200m tmpfs \"$0\" && exec \"$@\""]
    (into ["unshare" "-rm" "sh" "-c" script directory] command)))

(defn- can-mount? [folder]
  (= 0 (:exit (apply shell/sh "env" (on-small-disk (str folder "/probe") ["true"])))))

(defn- start [folder]
  (let [ports  (clusters/server-ports 3)
        mount? (can-mount? folder)]
    (nodes/wait-ready
     (mapv (fn [port storage]
             (let [env (assoc (nodes/variables folder ports port) "STORAGE" storage, "COMMAND_TIMEOUT_MS" 15000)]
               (if mount?
                 (process/launch env :command (on-small-disk (env "DATA_DIR") (#'process/command)))
                 (process/launch (assoc env "QUORATE_QUOTA_BYTES" 20000000)))))
           ports ["sled" "sled" "fjall"]))))

(defn- fill!
  "Uploads to `server` until it refuses. Returns that status."
  [server]
  (let [value (byte-array 500000)]
    (some (fn [n]
            (.nextBytes (Random. (long n)) value)
            (let [{:keys [status]} (http/put server (str "/uploads/" (:port server) "/" n) value)]
              (when-not (= 201 status) status)))
          (range 1000))))

(defn- runbook []
  (let [[_ commands] (re-find #"(?s)## Out of disk space.*?```sh\n(.*?)```" (slurp "docs/operations.md"))]
    (map #(rest (str/split % #" ")) (map str/trim (str/split-lines (str/trim commands))))))

(deftest deleting-is-the-way-out-of-full-disks
  (nodes/with-folder
    (fn [folder]
      (let [[{:keys [port] :as a} :as servers] (start folder)
            reports #(str/join "\n" (map process/report servers))]
        (is (= 201 (:status (http/put a "/config" "precious"))))
        (is (eventually #(and (= [507 507 507] (map deref (mapv (fn [server] (future (fill! server))) servers)))
                              (re-find #"Delete .*Writes that add data are refused" (second (quorate port "status")))))
            (reports))
        (doseq [server servers]
          (is (= "precious" (:text (http/fetch server "/config"))) (reports))
          ;; A server that pauses to reclaim space holds its reads, but sends load balancers elsewhere.
          (let [{:keys [status text]} (http/fetch server "/_health")]
            (is (or (= 200 status) (str/includes? (process/err-text server) "this replica pauses"))
                (str text (reports))))
          (is (eventually #(http/ready? server)) (reports)))
        (doseq [words (runbook)]
          (let [[status _ errors] (apply quorate port (replace {"full.backup" (str folder "/full.backup")} words))]
            (is (= 0 status) (str (str/join " " words) ": " errors (reports)))))
        (is (< 5000000 (.length (io/file folder "full.backup"))))
        (is (eventually #(= 201 (:status (http/put a "/after" (byte-array 500000))))) (reports))
        (is (eventually #(= 0 (first (quorate port "status")))) (reports))
        (is (not-any? #(str/includes? (process/err-text %) "No space left") servers) (reports))))))

(defn- small-disk
  "A small file system that outlives the servers on it, as seen from outside its namespace."
  ^File [folder]
  (let [holder (process/launch {} :command (on-small-disk (str folder "/disk") ["sleep" "900"]))
        disk   (io/file (str "/proc/" (.pid ^Process (:process holder)) "/root" folder "/disk"))]
    (is (eventually #(= (* 200 1024 1024) (.getTotalSpace disk))))
    disk))

(deftest a-killed-server-starts-on-a-disk-without-a-free-byte
  (nodes/with-folder
    (fn [folder]
      (if-not (can-mount? folder)
        (skips/skip! "this user cannot mount a file system")
        (let [disk     (small-disk folder)
              [server] (nodes/start (nodes/variables (str disk) [] (first (clusters/server-ports 1))))]
          (is (= 201 (:status (http/put server "/config" "precious"))))
          (is (eventually #(some (fn [^File f] (and (= "ballast" (.getName f)) (= (* 8 1024 1024) (.length f))))
                                 (file-seq disk))))
          (process/kill-9 server)
          (run! io/delete-file (filter #(str/ends-with? (str %) ".reserved") (file-seq disk)))
          (shell/sh "sh" "-c" "cat /dev/zero > \"$0/filler\"" (str disk))
          (is (= 0 (.getUsableSpace disk)))
          (let [server (nodes/restart server)]
            (is (str/includes? (process/out-text server) "ballast file was deleted"))
            (is (= "precious" (:text (http/fetch server "/config"))) (process/report server))
            (is (= 204 (:status (http/delete server "/config"))) (process/report server))))))))
