(ns examples.kv-fluree
  "A replicated key-value store with fluree/raft's conventions: a state machine that keeps its own state in an atom, and
  five functions that write, load, list, send and receive its snapshots.

  `lein run -m examples.kv-fluree` runs it on three nodes in this JVM, in temporary directories: it writes past the
  snapshot threshold, restarts one node, and adds a fourth with an empty disk. A reducer, as in
  `examples/tickets`, needs none of the five functions."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [quorate.raft :as raft])
  (:import (java.io File FileOutputStream RandomAccessFile)
           (java.net InetAddress ServerSocket)
           (java.nio.charset StandardCharsets)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

(def ^:private part-bytes "Size of a part of a snapshot, in bytes." 65536)

;; ------------------------------------------------------------------------------------------------ the state machine

(defn state-machine
  "A state machine over `state`, an atom that holds a map. Entries: `[:write k v]` `[:read k]` `[:delete k]`
  `[:cas k expected v]`."
  [state]
  (fn [[op k a b] _raft-state]
    (case op
      :write  (do (swap! state assoc k a) true)
      :read   (get @state k)
      :delete (let [there? (contains? @state k)]
                (swap! state dissoc k)
                there?)
      :cas    (let [equal? (= a (get @state k))]
                (when equal? (swap! state assoc k b))
                equal?)
      {:error (str "There is no operation " op ".")})))

;; ---------------------------------------------------------------------------------------------------- its snapshots

(defn- snapshot-file ^File [directory index]
  (io/file directory (str index ".snapshot")))

(defn- write-durably!
  "Writes a new file, syncs it and renames it, so that a crash leaves either the old file or the new one."
  [^File file ^bytes data]
  (let [beside (io/file (str file ".new"))]
    (io/make-parents file)
    (with-open [out (FileOutputStream. beside)]
      (.write out data)
      (.force (.getChannel out) true))
    (when-not (.renameTo beside file)
      (throw (java.io.IOException. (str "Cannot rename " beside "."))))))

(defn snapshot-write
  "`(index done)`: writes the current state on another thread, then calls `done`."
  [directory state]
  (fn [index done]
    (let [value @state]
      (future
        (write-durably! (snapshot-file directory index) (.getBytes (pr-str value) StandardCharsets/UTF_8))
        (done)))))

(defn snapshot-reify
  "`(index)`: replaces the state by the snapshot of `index`."
  [directory state]
  (fn [index]
    (reset! state (edn/read-string (slurp (snapshot-file directory index))))))

(defn snapshot-xfer
  "`(index part)`: returns a part of the snapshot, counted from 1, and the number of parts."
  [directory]
  (fn [index part]
    (with-open [file (RandomAccessFile. (snapshot-file directory index) "r")]
      (let [size  (.length file)
            parts (max 1 (long (Math/ceil (/ (double size) (long part-bytes)))))
            from  (* (dec (long part)) (long part-bytes))
            data  (byte-array (max 0 (min (long part-bytes) (- size from))))]
        (.seek file from)
        (.readFully file data)
        {:parts parts, :data data}))))

(defn snapshot-install
  "`(map)`: receives one part. The first one replaces the file."
  [directory]
  (fn [{:keys [snapshot-index snapshot-part snapshot-data]}]
    (let [file (snapshot-file directory snapshot-index)]
      (io/make-parents file)
      (with-open [out (FileOutputStream. file (boolean (< 1 (long snapshot-part))))]
        (.write out ^bytes snapshot-data)
        (.force (.getChannel out) true)))))

(defn snapshot-list-indexes
  "`()`: the indexes of the snapshots on this disk, ascending."
  [directory]
  (fn []
    (->> (.listFiles (io/file directory))
         (keep (fn [^File file] (second (re-matches #"(\d+)\.snapshot" (.getName file)))))
         (map parse-long)
         sort
         vec)))

(defn open
  "Starts a node with such a store under `directory`. `config` is that of [[raft/start]], without the state machine.
  Returns `{:node :state}`."
  [directory config]
  (let [state     (atom {})
        snapshots (io/file directory "snapshots")]
    {:state state
     :node  (raft/start (merge {:log-directory         (io/file directory "log")
                                :state-machine         (state-machine state)
                                :snapshot-write        (snapshot-write snapshots state)
                                :snapshot-reify        (snapshot-reify snapshots state)
                                :snapshot-xfer         (snapshot-xfer snapshots)
                                :snapshot-install      (snapshot-install snapshots)
                                :snapshot-list-indexes (snapshot-list-indexes snapshots)}
                               config))}))

(defn call!
  "Sends `entry` and returns the result of the state machine of `node`. Throws if the entry fails."
  [node entry]
  (let [answer (promise)]
    (raft/new-entry node entry (fn [result] (deliver answer result)) 20000)
    (let [result @answer]
      (if (instance? Throwable result) (throw result) result))))

;; --------------------------------------------------------------------------------------------------------- the show

(defn- free-addresses [n]
  (let [sockets (vec (repeatedly n #(ServerSocket. 0 1 (InetAddress/getLoopbackAddress))))]
    (try
      (mapv (fn [^ServerSocket socket] (str "127.0.0.1:" (.getLocalPort socket))) sockets)
      (finally (run! (fn [^ServerSocket socket] (.close socket)) sockets)))))

(defn- settled
  "The states of `stores`, as soon as they are equal or after ten seconds. The fourth node may still be loading its
  snapshot."
  [stores]
  (loop [tries 200]
    (let [states (mapv (comp deref :state) stores)]
      (if (or (apply = states) (zero? tries))
        states
        (do (Thread/sleep 50)
            (recur (dec tries)))))))

(defn story
  "Runs three nodes under `directory`, writes past the snapshot threshold of 100, restarts the third, and adds a fourth
  with an empty disk. Returns the states of all four: equal maps."
  [directory]
  (let [[d & three] (free-addresses 4)
        servers (zipmap ["a" "b" "c"] three)
        start   (fn [server servers] (open (io/file directory server) {:this-server server, :servers servers}))
        stores  (atom (into {} (map (fn [server] [server (start server servers)])) (keys servers)))
        node    (fn [server] (:node (@stores server)))]
    (try
      (dotimes [i 300]
        (call! (node (nth ["a" "b" "c"] (mod i 3))) [:write (mod i 50) i]))
      (println "a reads 49:" (call! (node "a") [:read 49]))
      (raft/close (node "c"))
      (swap! stores assoc "c" (start "c" servers))
      (println "c is back with" (count @(:state (@stores "c"))) "keys from snapshot" (:snapshot-index (raft/status (node "c"))))
      (swap! stores assoc "d" (start "d" (assoc servers "d" d)))
      @(raft/add-server! (node "a") "d" d {:timeout-ms 20000})
      (println "d writes:" (call! (node "d") [:cas 49 299 :last]))
      (settled (vals @stores))
      (finally (run! (comp raft/close :node) (vals @stores))))))

(defn- delete-tree! [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn -main
  "Runs the example. Exits with 1 if the states of the four nodes differ."
  [& _]
  (let [directory (.toFile (Files/createTempDirectory "quorate-example-" (make-array FileAttribute 0)))
        states    (try (story directory)
                       (finally (delete-tree! directory)))
        held?     (and (apply = states) (= :last (get (first states) 49)))]
    (println (if held? "All held." "FAILED: the nodes have different states."))
    (flush)
    (when-not held?
      (System/exit 1))
    (shutdown-agents)))
