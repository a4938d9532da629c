(ns quorate.released.fixtures
  "Reads tests/released, and starts the servers on which its lists are checked."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [is testing]]
            [quorate.clusters :as clusters]
            [quorate.ring.config :as ring-config]
            [quorate.ring.main :as ring])
  (:import (java.io File)
           (java.util.zip ZipEntry ZipFile)))

(set! *warn-on-reflection* true)

(defn releases
  "The folders of the releases."
  []
  (sort (filter #(.isDirectory ^File %) (.listFiles (io/file "tests/released")))))

(defn releases-since-0-3
  "The folders of the releases that have shared structures, groups, partitions and a Java API."
  []
  (doto (remove #(= "31e8860" (.getName ^File %)) (releases))
    (-> seq is)))

(defn for-each-release
  "Calls `f` with the list `k` of each release that has it. At least one must."
  [k f]
  (let [lists (for [release (releases)
                    :let  [entries (k (edn/read-string (slurp (io/file release "api.edn"))))]
                    :when (seq entries)]
                [release entries])]
    (is (seq lists) (str "no release lists " k))
    (doseq [[release entries] lists]
      (testing (str release)
        (f entries)))))

(defn unpack
  "Writes the data directories of `release` to `directory`."
  ([release directory] (unpack release "data.zip" directory))
  ([release archive-name directory]
   (with-open [archive (ZipFile. (io/file release archive-name))]
     (doseq [^ZipEntry entry (enumeration-seq (.entries archive))
             :when (not (.isDirectory entry))
             :let  [file (io/file directory (.getName entry))]]
       (io/make-parents file)
       (with-open [in (.getInputStream archive entry)]
         (io/copy in file))))))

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

(defn with-server
  "Calls `f` with the URL of a new, healthy HTTP server named \"a\"."
  [variables f]
  (clusters/with-directory
   (fn [directory]
     (let [[port raft-port] (map #(second (str/split % #":")) (clusters/free-addresses 2))
           url    (str "http://localhost:" port)
           server (ring/start (ring-config/from-env (assoc variables
                                                           "NAME" "a", "PORT" port, "RAFT_PORT" raft-port
                                                           "DATA_DIR" (str directory), "COMMAND_TIMEOUT_MS" "30000")))]
       (try (clusters/eventually #(slurp (str url "/_health")))
            (f url)
            (finally (ring/stop server)))))))
