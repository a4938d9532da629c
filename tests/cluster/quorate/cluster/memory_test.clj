(ns quorate.cluster.memory-test
  "A server stays within its memory limit, however large its store. The limit is a cgroup if this process may create
  one; in any case, the server's peak of anonymous memory must be below it.

  `make memory` runs the long form, with stores of four times the limit. QUORATE_MEMORY_CASES lists them as
  ENGINE:VALUE_BYTES, and QUORATE_MEMORY_MIB is the limit."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]
            [quorate.ring.standalone.memory :as memory]
            [quorate.skips :as skips])
  (:import (java.io BufferedReader File FileReader IOException)))

(set! *warn-on-reflection* true)

(def ^:private mib 1048576)
(def ^:private heap-mib 96)
(def ^:private cases (some->> (System/getenv "QUORATE_MEMORY_CASES") (re-seq #"(sled|fjall):(\d+)")))
(def ^:private limit (* mib (parse-long (or (System/getenv "QUORATE_MEMORY_MIB") "384"))))
(def ^:private patience-s (if cases 1800 nodes/ready-seconds))

;; ------------------------------------------------------------------------------------------------------ servers

(defn- new-cgroup
  "The directory of a new cgroup with the limit, below that of this process; nil if there can be none."
  [name]
  (some (fn [^File own]
          (let [cgroup (io/file (.getParentFile own) name)
                file   (io/file cgroup (.getName own))]
            (when (.mkdir cgroup)
              (if (.exists file)
                (do (spit file limit) cgroup)
                (do (.delete cgroup) nil)))))
        (map first (partition-by #(.getName ^File %) (memory/limit-files "/")))))

(defn- anonymous-bytes [^Process process]
  (try (with-open [status (BufferedReader. (FileReader. (str "/proc/" (.pid process) "/status")))]
         (* 1024 (reduce + (keep #(some-> (re-find #"^(?:RssAnon|VmSwap):\s+(\d+)" %) second parse-long)
                                 (line-seq status)))))
       (catch IOException _ 0)))

(defn- curl [server path & options]
  (let [{:keys [exit out err]} (apply shell/sh "curl" "-fsS" "--noproxy" "*" "--max-time" (str patience-s)
                                      (process/url server path) options)]
    (if (zero? exit)
      out
      (throw (ex-info (str path ": " err (process/report server)) {})))))

(defn- metric [text series]
  (some->> (re-find (re-pattern (str "(?m)^" series " (\\S+)")) text) second parse-double long))

(defn- await! [what server done?]
  (process/await! what patience-s [server] #(or (not (process/alive? server)) (done?)))
  (when-not (process/alive? server)
    (throw (ex-info (process/report server) {}))))

(defn- launch
  "Runs the shell `command`, in which `quorate` starts a server under the limit, until that is healthy."
  [{:keys [folder cgroups peak]} command {:strs [PORT] :as variables}]
  (let [cgroup (or (@cgroups PORT) (new-cgroup (str "quorate-" PORT)))
        script (io/file folder (str "bin-" PORT) "quorate")
        ;; The long form has the optimising compiler, which needs memory too.
        java   (remove #(and cases (str/includes? % "TieredStopAtLevel")) (process/java-with-library))]
    (swap! cgroups assoc PORT cgroup)
    (spit (doto script io/make-parents)
          (str "#!/bin/sh\nset -e\n" (when cgroup (str "echo $$ >'" cgroup "/cgroup.procs'\n"))
               "exec '" (str/join "' '" java) "' $JAVA_OPTS -cp '" (process/classpath) "' quorate.cli.Main \"$@\"\n"))
    (.setExecutable script true)
    (let [budget (when-not cgroup {"QUORATE_NATIVE_MEMORY_BYTES" (:bytes (memory/budget limit (* heap-mib mib)))})
          server (process/launch (merge {"PATH"               (str (.getParent script) ":" (System/getenv "PATH"))
                                         "JAVA_OPTS"          (str "-Xmx" heap-mib "m")
                                         "COMMAND_TIMEOUT_MS" 600000}
                                        budget variables)
                                 :command ["sh" "-c" (str "exec env " command)])]
      (future (while (process/alive? server)
                (swap! peak max (anonymous-bytes (:process server)))
                (Thread/sleep 20)))
      (await! "a healthy server" server #(curl server "/_health"))
      server)))

(defn- with-lab
  "Calls `(f lab variables)` with the environment of a single server."
  [f]
  (let [cgroups (atom {})]
    (try (nodes/with-folder
           #(let [[port] (clusters/server-ports 1)]
              (f {:folder %, :cgroups cgroups, :peak (atom 0)} (nodes/variables % [port] port))))
         (finally (doseq [^File cgroup (filter some? (vals @cgroups))]
                    (is (clusters/eventually #(.delete cgroup))))))))

(defn- phase
  "Checks and reports the memory that `work` needs. It returns the server to measure, and so does this."
  [{:keys [peak cgroups]} what work]
  (let [began   (System/nanoTime)
        server  (work)
        seconds (quot (- (System/nanoTime) began) 1000000000)
        metrics (curl server "/metrics")
        [bytes] (reset-vals! peak 0)]
    (println (format "%-42s %4d s, peak %3d MiB of %d (%s), then native %3d MiB of %d"
                     what seconds (quot bytes mib) (quot limit mib) (if (@cgroups (:port server)) "cgroup" "measured")
                     (quot (metric metrics "quorate_native_memory_bytes") mib)
                     (quot (metric metrics "quorate_native_memory_budget_bytes") mib)))
    (is (< bytes limit) what)
    server))

;; --------------------------------------------------------------------------------------------------------- data

(defn- key-of [{:keys [prefix]} n]
  (format "%s/%09d" prefix n))

(defn- value-of [{:keys [filler] :as data} n]
  (let [k (key-of data n)]
    (str k (subs filler (count k)))))

(defn- data-set [prefix value-bytes total-bytes]
  {:prefix prefix, :filler (.repeat "v" (int value-bytes)), :keys (inc (quot total-bytes value-bytes))})

(defn- write!
  "Writes the keys with these `numbers`, small values in bulk."
  [server {:keys [filler] :as data} numbers]
  (let [line #(str "{\"key\":\"" (key-of data %) "\",\"value\":\"" (value-of data %) "\"}\n")]
    (doseq [[n & more :as batch] (partition-all (min 1000 (max 1 (quot 1000000 (count filler)))) numbers)]
      (if more
        (curl server "/_keys" "--data-binary" "@-" :in (str/join (map line batch)))
        (curl server (str "/" (key-of data n)) "-X" "PUT" "--data-binary" "@-" :in (value-of data n))))
    server))

(defn- check!
  "Reads keys from all over `data`."
  [server {total :keys :as data}]
  (doseq [n (conj (range 0 total (inc (quot total 20))) (dec total))]
    (is (true? (= (value-of data n) (curl server (str "/" (key-of data n))))) (key-of data n)))
  server)

(defn- back-up!
  "Takes a backup, which reads and verifies every record, while the last twentieth of `data` is overwritten."
  [server {total :keys, :keys [filler] :as data}]
  (let [backup (future (curl server "/_backup" "-o" "/dev/null" "-w" "%{size_download}"))]
    (write! server data (range (- total (quot total 20)) total))
    (is (< (* total (count filler)) (parse-long @backup)))
    server))

(defn- delete!
  "Deletes all of `data` by its prefix."
  [server {total :keys, :keys [prefix]}]
  (let [delete #(->> (curl server (str "/_keys?prefix=" prefix "/") "-X" "DELETE")
                     (re-find #"\"deleted\":(\d+)") second parse-long)]
    (is (= total (reduce + (take-while pos? (repeatedly delete)))))
    server))

;; -------------------------------------------------------------------------------------------------------- tests

(defn- follow-the-runbook [lab variables]
  (let [[serve look] (map second (re-seq #"(?s)```sh\n *(.*?)\n *```" (slurp "docs/memory.md")))
        large        (data-set "large" 1000000 (* 256 mib))
        small        (data-set "small" 400 (* 8 mib))
        fill         #(reduce (fn [server data] (write! server data (range (:keys data)))) % [small large])
        killed       (phase lab "load" #(fill (launch lab "quorate serve" variables)))
        derived      (metric (curl killed "/metrics") "quorate_native_memory_budget_bytes")
        _            (process/kill-9 killed)
        server       (phase lab "restart" #(-> (launch lab serve variables) (check! large) (check! small)))
        shown        #(:out (shell/sh "sh" "-c" (str/replace look "3000" (str (:port server)))))]
    (is (<= (* 96 mib) derived (- limit (* 2 heap-mib mib))) "the budget follows from the limit")
    (phase lab "backup" #(back-up! server large))
    (is (= (* 100 mib) (metric (shown) "quorate_native_memory_budget_bytes")))
    (is (clusters/eventually #(< (* 32 mib) (metric (shown) "quorate_native_memory_bytes") (* 100 mib))))
    (phase lab "delete" #(delete! server large))))

(defn- compact!
  "With millions of keys in sled, the server must refuse a copy whose index does not fit. Any other error is a failure."
  [server]
  (curl server "/_compact" "-X" "POST")
  (await! "the compaction" server #(re-find #"\"running\":false" (curl server "/_compact")))
  (when-let [[_ error] (re-find #"\"error\":\"([^\"]*)" (curl server "/_compact"))]
    (println "The compaction was refused:" error)
    (is (re-find #"memory limit has no room for a copy of the store in sled" error)))
  server)

(defn- split!
  "Like a compaction, a split may be abandoned because its copy does not fit. Both servers must survive it."
  [server other k]
  (let [path     (str "/_partitions/split?at=" k)
        response (future (curl server (str path "&force=true&replicas=2") "-X" "POST" "--no-fail"))
        settled? #(not (str/includes? (curl server "/_cluster") "\"split\":"))]
    (await! "the split" other #(and (realized? response) (settled?)))
    (if-let [reason (re-find #"was cancelled.*memory limit has no room for a copy[^\"]*" @response)]
      (println "The split" reason)
      (is (re-find #"\"exists\":true" (curl server path)) @response))
    server))

(defn- live-through [lab variables engine value-bytes]
  (let [data    (data-set "k" value-bytes (* 4 limit))
        step    (fn [what work] (phase lab (str engine ", " value-bytes " bytes: " what) #(check! (work) data)))
        start   #(launch lab "quorate serve" (merge variables %))
        other   ({"sled" "fjall", "fjall" "sled"} engine)
        [port]  (clusters/server-ports 1)
        joining (assoc (nodes/variables (:folder lab) [(variables "PORT") port] port) "JOIN" true, "STORAGE" engine)]
    (process/kill-9 (step "load" #(write! (start {"STORAGE" engine}) data (range (:keys data)))))
    (let [server (step "restart" #(start {}))]
      (step "backup" #(back-up! server data))
      (step "compaction" #(compact! server))
      (process/terminate server))
    (let [server (step (str "switch to " other) #(start {"STORAGE" other}))
          joined (step "new server" #(start joining))]
      (step "split" #(split! server joined (key-of data (quot (:keys data) 2))))
      (phase lab (str engine ", " value-bytes " bytes: delete") #(delete! server data)))))

(deftest a-server-stays-within-its-memory-limit
  (cond (not (.exists (io/file "/proc/self/status"))) (skips/skip! "measuring memory needs Linux")
        (nil? cases) (with-lab follow-the-runbook)
        :else (doseq [[_ engine value-bytes] cases]
                (with-lab #(live-through %1 %2 engine (parse-long value-bytes))))))
