(ns quorate.released.fixtures
  "Reads tests/released, and starts the servers on which its lists are checked."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [is]]
            [quorate.clusters :as clusters]
            [quorate.ring.config :as ring-config]
            [quorate.ring.main :as ring])
  (:import (java.io File)
           (java.util.zip ZipEntry ZipFile)))

(set! *warn-on-reflection* true)

(def ^:private commits
  (sorted-map "0.2.0" "31e8860", "0.3.0" "117fcc5", "0.4.0" "ee33839b", "0.5.0" "6316fbe6", "0.6.0" "8e558ffa"))

(defn releases-since
  "The folders of the release `number` and of later ones, in order."
  [number]
  {:pre [(commits number)]}
  (for [[_ commit] (subseq commits >= number)]
    (io/file "tests/released" commit)))

(defn releases
  "The folders of all releases, in order."
  []
  (releases-since "0.2.0"))

(def latest "The folder of the release whose programs must keep working." (last (releases)))

(def cluster-version "What every stored cluster must reach." 5)
(def data-format "That of a directory with [[cluster-version]]." 7)

(defn format-of
  "The format number of a data directory."
  [directory]
  (parse-long (second (re-find #"^quorate-node (\d+)" (slurp (io/file directory "node"))))))

(defn documented
  "The list `k` of what the [[latest]] release documents."
  [k]
  {:post [(seq %)]}
  (k (edn/read-string (slurp (io/file latest "api.edn")))))

(defn missing-from-sources
  "Those of `names` that no shipped source file mentions. This notices a renaming, but not a change of behaviour."
  [names]
  (let [folders ["bin" "clj/src" "clj/server" "native/bridge/src"]
        words   (into #{}
                      (comp (mapcat (comp file-seq io/file))
                            (filter #(.isFile ^File %))
                            (mapcat #(re-seq #":[a-z]+/[a-z-]+|QUORATE_\w+" (slurp %))))
                      folders)]
    (remove words names)))

(defn certificate!
  "Writes a self-signed certificate for this machine to `directory`, and returns it as `:tls`."
  [directory]
  (let [[cert key]         (map #(str (io/file directory %)) ["a.pem" "a.key"])
        {:keys [exit err]} (shell/sh "openssl" "req" "-x509" "-newkey" "ec" "-pkeyopt" "ec_paramgen_curve:prime256v1"
                                     "-nodes" "-subj" "/CN=a" "-addext" "subjectAltName=DNS:localhost,IP:127.0.0.1"
                                     "-addext" "basicConstraints=critical,CA:FALSE" "-keyout" key "-out" cert)]
    (is (zero? exit) err)
    {:cert cert, :key key, :ca cert}))

(defn unpack
  "Writes the data directories of `release` to `directory`."
  ([release directory] (unpack release "data.zip" directory))
  ([release archive-name directory]
   (with-open [archive (ZipFile. (io/file release archive-name))]
     (doseq [^ZipEntry entry (enumeration-seq (.entries archive))
             :let [file (io/file directory (.getName entry))]]
       (io/make-parents file)
       (if (.isDirectory entry)
         (.mkdir file)
         (with-open [in (.getInputStream archive entry)]
           (io/copy in file)))))))

(defn with-data
  "Calls `f` with a temporary copy of the data of `release`. No store may be set aside as damaged: the node would
  rebuild it from the log, and so hide that it cannot read the release's files."
  ([release f] (with-data release "data.zip" f))
  ([release archive-name f]
   (clusters/with-directory
    (fn [directory]
      (unpack release archive-name directory)
      (f directory)
      (is (= [] (filter #(str/includes? % ".corrupt") (map str (file-seq directory)))))))))

(defn config
  "The configuration of the single server \"a\" in the folder `child` of `directory`."
  [directory child more]
  (merge {:this-server "a", :servers ["a"], :log-directory (io/file directory child), :log-level :error
          :log-bytes clusters/log-bytes, :default-command-timeout 30000}
         more))

(defn sum
  "The reducer of the stored groups and recording."
  [state entry _]
  [(+ (long state) (long entry)) state])

(defn large-value
  "A stored value that is too large for sled's own files."
  [i]
  (str/join (repeat 300 (str "value-" i))))

(defn with-server
  "Calls `f` with the URL of a new, healthy HTTP server named \"a\"."
  [variables f]
  (clusters/with-directory
   (fn [directory]
     (let [[port raft-port] (map str (clusters/free-ports 2))
           url    (str "http://localhost:" port)
           server (ring/start (ring-config/from-env (assoc variables
                                                           "NAME" "a", "PORT" port, "RAFT_PORT" raft-port
                                                           "DATA_DIR" (str directory), "COMMAND_TIMEOUT_MS" "30000")))]
       (try (clusters/eventually #(slurp (str url "/_health")))
            (f url)
            (finally (ring/stop server)))))))
