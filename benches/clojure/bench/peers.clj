(ns bench.peers
  "Compares Quorate with other Raft implementations: each round measures every system on a new cluster."
  (:require [bench.cluster :as cluster]
            [bench.harness :as harness]
            [bench.process :as process]
            [clojure.java.io :as io]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def defaults
  {:systems nil, :n [1 16 64 256 1024], :rounds 2, :seconds 3, :warm-first 8, :turns 1
   :no-syncs false, :only-syncs false})

(def quick {:n [1 64], :rounds 1, :seconds 1, :warm-first 1})

(def ^:private entry-bytes 128)

(def ^:private java-peers
  (delay (process/execute! ["mvn" "-q" "-B" "-f" "benches/peers/java/pom.xml" "package"])
         "target/peers/java/peers.jar:target/peers/java/lib/*"))

(def ^:private go-peers
  (delay (let [program (.getAbsolutePath (io/file "target/peers/peers-go"))]
           (process/execute! ["go" "build" "-o" program "."] :directory "benches/peers/go")
           program)))

(defn- more-options []
  (re-seq #"\S+" (str (System/getenv "PEERS_JVM"))))

(defn- java-peer [heap & classpath]
  (let [opens (for [package ["jdk.internal.misc" "java.util.zip" "sun.nio.ch" "java.nio" "java.lang"]]
                (str "--add-opens=java.base/" package "=ALL-UNNAMED"))
        java  (process/java (concat opens heap (more-options) ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"])
                            :classpath (str/join ":" (concat classpath [@java-peers])))]
    {:dialect :peer, :command (conj java "peers.Main")}))

(defn- go-peer []
  {:dialect :peer, :command [@go-peers]})

(defn- through-clojure [kind]
  (cluster/jvm kind (concat cluster/heap (more-options))))

(def ^:private systems
  "By key. `:node` builds a system if necessary, and describes one of its processes."
  (array-map
   "quorate"   {:name "quorate engine", :node #(cluster/engine :bytes)}
   "clojure"   {:name "quorate clojure", :node #(through-clojure :bytes), :same-log? true}
   "edn"       {:name "quorate clojure", :node #(through-clojure :edn), :same-log? true, :variant "edn"}
   "aeron"     {:name "Aeron Cluster", :node #(java-peer ["-Xms512m" "-Xmx512m" "-XX:+AlwaysPreTouch"]), :polls? true}
   "jraft"     {:name "SOFAJRaft", :node #(java-peer cluster/heap)}
   "ratis"     {:name "Apache Ratis", :node #(java-peer cluster/heap)}
   "microraft" {:name "MicroRaft", :node #(java-peer cluster/heap)}
   "hashicorp" {:name "hashicorp/raft", :node go-peer}
   ;; It has no transport, so its nodes share a process. A cold one does not answer with 1,024 commands in flight.
   "fluree"    {:name "fluree/raft", :variant "edn", :processes 1, :warm-in-flight 64, :volatile? true
                :node #(java-peer cluster/heap (System/getenv "FLUREE_RAFT_JAR") "benches/peers/clojure")}))

(defn- refuse! [& words]
  (throw (ex-info (apply str words) {})))

(defn- system-of
  "Parses `KEY+NAME=VALUE+...`. The settings reach the nodes as variables PEERS_NAME, with `,` for `;`."
  [text]
  (let [[k & settings] (str/split text #"\+")
        variable       #(let [[_ name value] (or (re-matches #"(\w+)=(.*)" %) (refuse! % " is not NAME=VALUE."))]
                          [(str "PEERS_" name) (str/replace value ";" ",")])]
    (-> (or (systems k) (refuse! "Unknown system " k ". Choose from: " (str/join ", " (keys systems)) "."))
        (update :name #(str/join " " (cons % settings)))
        (assoc :system k, :environment (into {} (map variable) settings)))))

(defn- start! [{:keys [node processes], :or {processes 3}, :as system} traced?]
  (cluster/start! (repeat processes (merge (node) (select-keys system [:system :environment]) {:traced? traced?}))))

(defn- compare!
  "The clusters of `group` exist at the same time and take turns. A row is the turn with the median rate."
  [group round {:keys [n seconds warm-first turns]}]
  (let [clusters (mapv (fn [system]
                         (let [nodes (start! system false)]
                           (cluster/load! (cluster/leader nodes) (:warm-in-flight system 1024) entry-bytes 0 warm-first)
                           nodes))
                       group)]
    (doseq [n n
            :let [rows (mapv (fn [[_ i]] [i (cluster/measure! (clusters i) n entry-bytes seconds)])
                             (harness/turns turns (range (count group))))]
            [i {:keys [name variant], :or {variant "bytes"}}] (map-indexed vector group)
            :let [own (sort-by :ops_per_s (for [[at row] rows, :when (= at i)] row))]]
      (harness/row! (assoc (nth own (quot turns 2)) :system name, :variant variant, :round round)))
    (run! process/stop! clusters)))

(defn- count-syncs!
  "Runs the nodes under strace from start to end, and divides their syncs by the applied commands."
  [{:keys [name volatile?] :as system} n seconds]
  (let [nodes    (start! system true)
        commands (do (cluster/load! (cluster/leader nodes) n entry-bytes 0 seconds) (cluster/settle! nodes))
        calls    (apply merge-with + (cluster/syncs! nodes))
        each     (/ (reduce + (vals calls)) (double (max 1 commands)))]
    (harness/row! {:system name, :variant "durability", :n n, :bytes entry-bytes, :round 1
                   :more {:syncs_per_command each, :commands commands, :calls calls}})
    (cond (zero? commands)                         (refuse! "No command was applied.")
          (and (not volatile?) (= 1 n) (< each 2)) (refuse! "A command alone took " each
                                                            " syncs: no majority had it on disk."))))

(defn measure! [{:keys [rounds turns quick no-syncs only-syncs], wanted :systems, :as options}]
  (let [usual  (cond->> (keys systems)
                 (str/blank? (System/getenv "FLUREE_RAFT_JAR")) (remove #{"fluree"})
                 quick                                          (remove (comp :same-log? systems)))
        chosen (mapv system-of (if wanted (str/split wanted #",") usual))]
    (when (even? turns)
      (refuse! "--turns must be odd, so that one turn is the median."))
    (when (and (< 1 turns) (next chosen) (some :polls? chosen))
      (refuse! "Aeron polls while it is idle and would slow the others in their turns. Leave it out with SYSTEMS."))
    (doseq [[round group] (harness/turns (if only-syncs 0 rounds) (if (< 1 turns) [chosen] (map vector chosen)))]
      (harness/attempt! (str/join ", " (map :name group)) #(compare! group round options)))
    (doseq [system (when-not no-syncs (cond->> chosen (some (comp #{"quorate"} :system) chosen) (remove :same-log?)))
            n      (if quick [1] [1 64])]
      (harness/attempt! (str (:name system) ", counting syncs") #(count-syncs! system n (if quick 1 3))))))
