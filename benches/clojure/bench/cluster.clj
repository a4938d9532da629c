(ns bench.cluster
  "A cluster of processes whose leader drives the load itself. Each node speaks one of three dialects: `:jvm` is
  `bench.node`, `:engine` is `quorate-bench node` (engine/src/ask.rs), and `:peer` is another system (peers.Main)."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [clojure.java.io :as io]
            [clojure.set :as set]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def heap
  "JVM options of a node. The heap is touched at the start, so that no new pages are mapped while measuring."
  ["-Xms512m" "-Xmx1g" "-XX:+AlwaysPreTouch"])

(def ^:private names ["a" "b" "c"])
(def ^:private ports-per-node "Aeron needs the most." 5)

(defn jvm
  "Describes a Quorate node in a JVM with `options`. `kind` is `:bytes`, `:edn`, `:registers`, `:lookups` or `:kv`."
  [kind options]
  {:dialect :jvm, :kind kind, :command (process/clojure options "bench.node")})

(defn engine
  "Describes a Quorate node in Rust."
  [kind]
  {:dialect :engine, :kind kind, :command [(System/getenv "BENCH")]})

(defn- fields!
  "The next answer of the form `ok NAME=VALUE...`, or with `=` for `ok`. Skips what libraries print."
  [node]
  (let [[status & words] (str/split (process/line! node) #" ")]
    (case status
      ("ok" "=")     (into {} (for [word words, :let [[k v] (str/split word #"=")]]
                                [(keyword k) (or (parse-long v) (parse-double v) v)]))
      ("failed" "!") (process/fail! node (str "failed: " (str/join " " words)))
      (recur node))))

(defn- ask! [node & words]
  (process/send! node (str/join " " words))
  (fields! node))

(defn- facts [{:keys [dialect name] :as node}]
  (let [{:keys [leader voters leads applied] :as facts}
        (if (= :jvm dialect) (process/ask! node {:op :facts}) (ask! node "facts"))]
    (if (= :peer dialect)
      (assoc facts :leads? (= "true" leads), :index applied)
      ;; The bootstrap node leads before the others become voters, and until then commits without replication.
      (assoc facts :leads? (and (= name leader) (= 3 voters))))))

(defn leader
  "Waits until exactly one node leads, and returns it."
  [nodes]
  (harness/wait-for "a leader" #(let [[one & more] (filter (comp :leads? facts) nodes)] (when-not more one))))

(defn- spawn! [dir ports i {:keys [dialect kind system command traced? environment config] :as node}]
  (let [name      (names i)
        servers   (zipmap names (map #(str "127.0.0.1:" (first %)) ports))
        table     (io/file dir (str name ".strace"))
        tracer    (when traced?
                    ["strace" "-f" "--seccomp-bpf" "-c" "-U" "name,calls" "-o" table
                     "-e" "trace=fsync,fdatasync,msync,sync,syncfs"])
        arguments (case dialect
                    :jvm    nil
                    :engine ["node" "--name" name "--servers" (str/join "," (map #(str/join "=" %) servers))
                             "--machine" (if (= :kv kind) "kv" "counter") "--dir" (io/file dir name)]
                    :peer   [system i (str/join "," (map #(str/join "/" %) ports)) (io/file dir name)
                             (io/file (harness/temporary-directory "/dev/shm") name)])
        started   (process/start! name (concat tracer command arguments) :environment environment)]
    (when (= :jvm dialect)
      (process/send! started {:op :start, :name name, :servers servers, :dir (str dir), :machine-kind kind
                              :config config}))
    (merge node started {:table table})))

(defn start!
  "Starts a process for each description in `nodes`, which may also have an `:environment`, a node's `:config`, and
  `:traced?` for [[syncs!]]. Returns them once they have a leader."
  [nodes]
  (let [ports (partition ports-per-node (repeatedly (* 3 ports-per-node) harness/free-port))
        nodes (vec (map-indexed (partial spawn! (harness/temporary-directory) ports) nodes))]
    (run! #(if (= :jvm (:dialect %)) (process/answer! %) (fields! %)) nodes)
    (doto nodes leader)))

(defn lead!
  "Makes the first of Quorate's `nodes` the leader. Returns them."
  [[node :as nodes]]
  (if (= :jvm (:dialect node)) (process/ask! node {:op :lead}) (ask! node "lead"))
  nodes)

(defn load!
  "Keeps `n` commands in flight on the leader for `seconds`, after `warm-up` seconds. Returns the figures."
  [{:keys [dialect kind] :as leader} n bytes warm-up seconds]
  (binding [process/*answer-seconds* (+ warm-up seconds 120)]
    (case dialect
      :jvm    (process/ask! leader {:op :load, :kind kind, :n n, :bytes bytes, :warm-up warm-up, :seconds seconds})
      :peer   (ask! leader "load" n bytes warm-up seconds)
      ;; It always warms up for a second.
      :engine (set/rename-keys (ask! leader "load" n (max 1 (+ warm-up seconds -1)) bytes)
                               {:p50 :p50_us, :p99 :p99_us, :p999 :p999_us, :max :max_us}))))

(defn settle!
  "Waits until every node has applied as many commands as the leader, and returns their number."
  [nodes]
  (let [index (:index (facts (leader nodes)))]
    (harness/wait-for (str "all nodes to apply " index " commands") #(every? (comp #{index} :index facts) nodes))
    index))

(defn measure!
  "A row for [[load!]] with a second of warm-up. Throws if the leader changes, or a node falls behind for good."
  [nodes n bytes seconds]
  (let [leader (leader nodes)
        before (facts leader)
        row    (harness/with-noise #(load! leader n bytes 1 seconds))
        after  (facts leader)
        grown  #(some-> (% after) (- (% before)))]
    (when-not (and (:leads? after) (= (:term before) (:term after)))
      (throw (ex-info (str "The leader changed with " n " in flight, so the figures are invalid. Run it again.") {})))
    (settle! nodes)
    (-> (select-keys row [:seconds :p50_us :p99_us :p999_us :max_us :more])
        (assoc :n n, :bytes bytes, :ops_per_s (:ops_per_s row (/ (:ops row) (:seconds row))))
        (update :more assoc :commands (grown :index), :log_syncs (grown :syncs)
                :allocated_per_op (:allocated_per_op row)))))

(defn syncs!
  "Stops `nodes`, which were `:traced?`. Returns each one's system calls that make data durable, counted by name."
  [nodes]
  (process/stop! nodes)
  (for [{:keys [table]} nodes]
    (dissoc (into {} (for [[_ call n] (re-seq #"(?m)^(\w+) +(\d+)$" (slurp table))] [call (parse-long n)])) "total")))
