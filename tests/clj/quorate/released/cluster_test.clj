(ns quorate.released.cluster-test
  "A cluster of each release that was killed under load opens with every acknowledged write, and reaches the current
  cluster version even without one of its servers. See `quorate.released.cluster-store`."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.released.cluster-store :as cluster-store]
            [quorate.released.fixtures :as fixtures])
  (:import (java.io File)
           (java.net InetAddress ServerSocket)
           (java.util.zip CRC32)))

(set! *warn-on-reflection* true)

(def ^:private kinds ["store" "reducer"])

(def ^:private version-0
  "Only a and b have ever run, so 0.6.0 stayed at cluster version 0, and wrote the reducer's snapshot without types."
  [fixtures/latest "version-0.zip"])

(defn- killed-clusters []
  (for [release (fixtures/releases)] [release "cluster.zip"]))

(defn- reserve-ports
  "The members' addresses are stored, so tests that use the same archive take turns."
  ^ServerSocket [first-port]
  (eventually 600 #(ServerSocket. first-port 1 (InetAddress/getByName "127.0.0.1"))))

(defn- forget-place!
  "Makes an unpacked directory pass for the original, as in a real upgrade. A copy waits for the other servers."
  [node-file]
  (let [text (str/replace (slurp node-file) #"(?m)^(place|crc32) .*\n" "")
        crc  (doto (CRC32.) (.update (.getBytes text "UTF-8")))]
    (spit node-file (format "%scrc32 %08x\n" text (.getValue crc)))))

(defn- with-cluster
  "Calls `f` with the contents of cluster.edn, and the `:directory` of a copy. Closes the nodes that it starts."
  [[release archive] f]
  (testing (str release "/" archive)
    (fixtures/with-data
     release archive
     (fn [directory]
       (let [cluster (edn/read-string (slurp (io/file directory "cluster.edn")))
             started (atom [])]
         (doseq [kind kinds, copy (.listFiles (io/file directory kind))]
           (forget-place! (io/file copy "node")))
         (with-open [_ (reserve-ports (:first-port cluster))]
           (try (f (assoc cluster :directory directory, :started started))
                (finally (run! raft/close @started)))))))))

(defn- start! [{:keys [directory started] :as cluster} kind server]
  (let [config (fixtures/config (io/file directory kind) server
                                {:this-server server, :servers (get-in cluster [kind :servers])
                                 :timeout-ms  clusters/election-ms, :log-bytes 1048576})]
    (doto (if (= "store" kind) (kv/open config) (raft/start (merge config cluster-store/machine)))
      (->> (swap! started conj)))))

(defn- numbers
  "What the servers wrote, in the replica of `node`."
  [kind node]
  (raft/sync node)
  (if (= "store" kind)
    (for [{[_ n] :key, :keys [value]} (into [] (kv/entries node [:n] {:consistency :local}))]
      (when (= n (- value)) n))
    (:seen (raft/state node))))

(defn- check-nodes
  "`nodes` is a map by name. Closes them."
  [{:keys [directory] :as cluster} kind nodes]
  (testing (str kind " " (keys nodes))
    (let [node (val (first nodes))]
      (if (= "store" kind)
        (is (:succeeded? (kv/put!! node :session 1 {:ttl-ms 60000})))
        (is (= -1 (raft/submit!! node -1)))))
    (let [[found :as replicas] (mapv #(numbers kind %) (vals nodes))]
      (is (= [] (remove (set found) (get-in cluster [kind :acknowledged]))) "no acknowledged write is lost")
      (is (apply distinct? found) "no write is doubled")
      (is (apply = replicas)))
    ;; A missing member may still run the last release, so it holds the version back.
    (let [held-back (if (= 2 (count nodes)) 1 0)]
      (is (eventually #(every? (comp #{(- (long fixtures/cluster-version) held-back)} :level raft/status)
                               (vals nodes))))
      (run! raft/close (vals nodes))
      (doseq [server (keys nodes)]
        (is (= (- (long fixtures/data-format) held-back) (fixtures/format-of (io/file directory kind server))))))))

(defn- check-opens [archive servers]
  (with-cluster archive
    (fn [cluster]
      ;; Both start first, so that their elections overlap.
      (doseq [[kind nodes] (mapv (fn [kind] [kind (zipmap servers (map #(start! cluster kind %) servers))]) kinds)]
        (check-nodes cluster kind nodes)))))

(deftest all-three-servers-open
  (doseq [archive (cons version-0 (killed-clusters))]
    (check-opens archive ["a" "b" "c"])))

(deftest two-servers-open-with-the-uncommitted-tail
  (doseq [archive (cons version-0 (killed-clusters))]
    (check-opens archive ["a" "b"])))

(deftest two-servers-open-without-their-leader
  (doseq [archive (killed-clusters)]
    (check-opens archive ["b" "c"])))

(deftest one-server-recovers
  (doseq [archive (cons version-0 (killed-clusters)), kind kinds]
    (with-cluster archive
      (fn [cluster]
        (backup/recover! (io/file (:directory cluster) kind "a"))
        (check-nodes cluster kind {"a" (start! (assoc-in cluster [kind :servers] ["a"]) kind "a")})))))

(deftest the-snapshot-after-a-plain-one-keeps-types
  (with-cluster version-0
    (fn [cluster]
      (let [[_ b] (mapv #(start! cluster "reducer" %) ["a" "b"])]
        (raft/submit!! b -1)
        @(raft/snapshot! b)
        (raft/close b)
        (is (instance? Float (:last (raft/state (start! cluster "reducer" "b") {:consistency :linearizable}))))))))

(defn- format-and-snapshots [directory]
  [(fixtures/format-of directory)
   (into {} (for [^File file (.listFiles (io/file directory "group-0/snapshots"))]
              [(.getName file) (hash (slurp file :encoding "ISO-8859-1"))]))])

(deftest a-server-that-was-started-alone-can-go-back-to-its-release
  (doseq [archive (cons version-0 (butlast (killed-clusters))), kind kinds]
    (with-cluster archive
      (fn [cluster]
        (let [directory (io/file (:directory cluster) kind "a")
              before    (format-and-snapshots directory)
              node      (start! cluster kind "a")]
          (is (< (first before) fixtures/data-format))
          ;; Only then would closing have a reason to take a snapshot.
          (is (eventually #(apply < ((juxt :snapshot-index :index) (raft/status node)))))
          (raft/close node)
          (is (= before (format-and-snapshots directory)) kind))))))
