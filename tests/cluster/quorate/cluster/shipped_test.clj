(ns quorate.cluster.shipped-test
  "What `make dist` adds to the server: the unit for systemd, the Dockerfile, alerts and the dashboard. Where a tool is
  missing, its check is skipped and says so."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.ring.config :as config]
            [quorate.ring.json :as json]
            [quorate.skips :as skips])
  (:import (java.io BufferedReader ByteArrayOutputStream)
           (java.net Socket)
           (java.util.concurrent TimeUnit)
           (java.util.jar Attributes$Name JarEntry JarFile JarOutputStream Manifest)))

(set! *warn-on-reflection* true)

(defn- shipped ^String [file] (slurp (io/file "dev/dist" file)))

(defn- checked
  "Runs a program, which must succeed; skips that if `tool` is not installed."
  [package folder tool & arguments]
  (if (zero? (long (:exit (shell/sh "sh" "-c" (str "command -v " tool)))))
    (let [{:keys [exit out err]} (apply shell/sh tool (concat arguments [:dir folder]))]
      (is (= 0 exit) (str out err)))
    (skips/skip! (str tool " is not installed (Debian: " package ")"))))

(defn- entries-of
  "The names and contents of the files in the jar at `path`."
  [^String path]
  (with-open [jar (JarFile. path)]
    (into {} (for [^JarEntry entry (enumeration-seq (.entries jar))
                   :when (not (re-find #"^META-INF/(?!services/)" (.getName entry)))]
               [(.getName entry) (.readAllBytes (.getInputStream jar entry))]))))

(def ^:private server-jar
  "The bytes of a jar like that of `make dist`, from the classes of these tests."
  (delay
    (let [manifest (Manifest.)
          out      (ByteArrayOutputStream.)
          entries  (into {} (map entries-of) (str/split (System/getProperty "quorate.server.classpath") #":"))]
      (doto (.getMainAttributes manifest)
        (.put Attributes$Name/MANIFEST_VERSION "1.0")
        (.put Attributes$Name/MAIN_CLASS
              (second (re-find #":main +\^:skip-aot (quorate\.cli\.\w+)" (slurp "project.clj")))))
      (with-open [jar (doto (JarOutputStream. out manifest) (.setLevel 0))]
        (doseq [[^String path ^bytes content] entries]
          ;; Clojure takes a class only if it is newer than its source.
          (.putNextEntry jar (cond-> (JarEntry. path) (str/ends-with? path ".clj") (doto (.setTime 0))))
          (.write jar content)))
      (.toByteArray out))))

(defn- archive!
  "The unpacked archive of `make dist` in `folder`."
  [folder]
  (io/make-parents (io/file folder "bin/quorate"))
  (io/copy (io/file "bin/quorate") (io/file folder "bin/quorate"))
  (.setExecutable (io/file folder "bin/quorate") true)
  (io/make-parents (io/file folder "lib/quorate-server.jar"))
  (io/copy @server-jar (io/file folder "lib/quorate-server.jar")))

(deftest the-launcher-uses-a-class-archive-but-never-depends-on-it
  (nodes/with-folder
    (fn [folder]
      (archive! folder)
      (let [cache    (io/file folder "cache")
            archives #(vec (.listFiles cache))
            ;; Checks the output of one run, and returns whether it used an archive.
            shared?  (fn [& variables]
                       (let [log    (io/file folder (str (random-uuid)))
                             result (apply shell/sh "env" (str "QUORATE_CACHE=" cache)
                                           (str "JAVA_TOOL_OPTIONS=-Xlog:class+load:file=" log)
                                           (concat variables [(str folder "/bin/quorate") "version"]))]
                         (is (and (= 0 (:exit result)) (re-matches #"quorate [\d.]+\n" (:out result))) (pr-str result))
                         (str/includes? (slurp log) "quorate.cli__init source: shared objects file")))]
        (is (= [true true] (mapv deref [(future (shared?)) (future (shared?))])) "concurrent first starts")
        (is (= 1 (count (archives))))
        (is (= ["quorate-server.jar"] (vec (.list (io/file folder "lib")))) "the installation is not written to")
        (is (not (shared? "QUORATE_CACHE=/dev/null/cache")) "a cache that cannot be created")
        (with-open [file (java.io.RandomAccessFile. (doto (io/file (first (archives))) (.setWritable true)) "rw")]
          (.seek file (quot (.length file) 2))
          (.writeBytes file "damaged"))
        (is (not (shared?)) "a damaged archive")
        (.setLastModified (io/file folder "lib/quorate-server.jar") 1000000)
        (is (shared?) "a replaced jar gets a new archive")))))

(deftest the-launchers-jvm-options-yield-to-the-users
  (nodes/with-folder
    (fn [folder]
      (archive! folder)
      (let [file     (doto (io/file folder "options") (spit "-XX:+UseParallelGC -Xms64m"))
            ;; The flags that the JVM ends up with.
            flags    (fn [variable options & command]
                       (let [printing (str variable "=" options " -XX:+PrintCommandLineFlags")
                             result   (apply shell/sh "env" "-u" "JAVA_TOOL_OPTIONS" "QUORATE_CACHE=" printing
                                             (str folder "/bin/quorate") command)]
                         (is (= 0 (:exit result)) (pr-str printing result))
                         (set (re-seq #"(?<=-XX:)\S+" (str (:out result) (:err result))))))
            gradual  "G1ExpandByPercentOfAvailable=0"
            heap     #(str "InitialHeapSize=" (* % 1024 1024))
            serving  #(flags %1 %2 "serve" "--help")]
        (is (every? (serving "JAVA_OPTS" "-Xmx256m") [gradual (heap 32)]))
        (is (every? (serving "JAVA_TOOL_OPTIONS" "-Xms64m") [gradual (heap 64)]))
        (doseq [[variable options size] [["JAVA_OPTS" "-XX:+UseParallelGC" 32]
                                         ["JAVA_TOOL_OPTIONS" "-XX:+UseParallelGC -Xms64m" 64]
                                         ["JDK_JAVA_OPTIONS" (str "@" file) 64]
                                         ["_JAVA_OPTIONS" "-XX:+UseParallelGC" 32]]
                :let [found (serving variable options)]]
          (is (and (every? found ["+UseParallelGC" (heap size)]) (not (found gradual))) (pr-str variable found)))
        (is ((serving "JAVA_OPTS" "-Xmx30m") (str "MaxHeapSize=" (* 30 1024 1024))))
        (is ((serving "JAVA_OPTS" "-XX:MinHeapFreeRatio=20") (heap 32)) "a ratio is not a size")
        (doseq [[variable options flag] [["JAVA_TOOL_OPTIONS" "-Xms512m" (heap 512)]
                                         ["JDK_JAVA_OPTIONS" "-Xms1g -Xmx1g" (heap 1024)]
                                         ["JAVA_TOOL_OPTIONS" "-Xmx1g" (str "MaxHeapSize=" (* 1024 1024 1024))]
                                         ["JAVA_TOOL_OPTIONS" "-Xss1m" (str "MaxHeapSize=" (* 384 1024 1024))]]]
          (is ((flags variable options "version") flag) (str "a client command with " options)))
        (is ((flags "JAVA_TOOL_OPTIONS" "-XX:-UseG1GC" "version") "+UseSerialGC"))
        (is ((flags "JAVA_TOOL_OPTIONS" "-XX:+UseG1GC" "version") "+UseG1GC") "a client command")))))

(deftest systemd-accepts-the-unit
  (nodes/with-folder
    (fn [folder]
      (archive! folder)
      (let [units (for [unit ["quorate.service" "quorate-backup.service" "quorate-backup.timer"]]
                    (doto (str folder "/" unit) (spit (str/replace (shipped unit) "/opt/quorate" folder))))]
        (apply checked "systemd" folder "systemd-analyze" "verify" units)
        (doseq [service (take 2 units)]
          (checked "systemd" folder "systemd-analyze" "security" "--offline=true" "--threshold=20" service))))))

(deftest the-unit-says-how-to-upgrade-from-one-without-a-settings-file
  (nodes/with-folder
    (fn [folder]
      (let [[_ script] (re-find #"ExecStartPre=\+/bin/sh -c '(.*)'"
                                (str/replace (shipped "quorate.service") "\\\n" " "))
            check      #(shell/sh "sh" "-c" (str/replace script "/etc/quorate" folder))
            released   {"PORT" "3000", "CLUSTER" "http://localhost:4000,http://localhost:5000"}]
        (is (= 1 (:exit (check))))
        (is (re-find #"quorate.env is missing.*the line NAME= " (:err (check))))
        (spit (io/file folder "quorate.env") "NAME=\n")
        (is (= 0 (:exit (check))))
        (is (= "localhost:3000" (:name (config/from-env (assoc released "NAME" "")))))))))

(deftest the-unit-keeps-data-private-and-keeps-trying
  ;; By default everybody may read a state directory, and systemd gives up after five quick failures.
  (doseq [line ["StateDirectoryMode=0700" "RestartSec=5"]]
    (is (some #{line} (str/split-lines (shipped "quorate.service"))))))

(deftest the-dashboard-shows-no-old-figure-as-the-present
  ;; Over a range, a panel shows the last value that there was, also when all servers are gone.
  (doseq [{:strs [type title targets]} (get (json/read (shipped "grafana.json")) "panels") :when (= "stat" type)]
    (is (every? #(get % "instant") targets) title)))

(def ^:private all-gone
  "The only server dies, and its metrics with it. The target x is none of ours."
  "rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'quorate_term{instance=\"a\"}', values: '1 stale'}
      - {series: 'up{instance=\"a\"}', values: '1 0x10'}
      - {series: 'up{instance=\"x\"}', values: '0x11'}
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateServerSilent
        exp_alerts: [{exp_labels: {instance: a},
                      exp_annotations: {summary: 'a gives no metrics: it is down, or Prometheus needs a token'}}]
")

(deftest alerts-fire-when-they-should
  (nodes/with-folder
    (fn [folder]
      (spit (io/file folder "alerts.yml") (shipped "alerts.yml"))
      (doseq [file ["alerts-test.yml" "outages-test.yml" "backups-test.yml"]]
        (io/copy (io/file "tests/cluster/quorate/cluster" file) (io/file folder file)))
      (checked "prometheus" folder "promtool" "check" "rules" "alerts.yml")
      (spit (io/file folder "all-gone.yml") all-gone)
      (checked "prometheus" folder "promtool" "test" "rules" "alerts-test.yml" "outages-test.yml" "backups-test.yml"
               "all-gone.yml"))))

;; --- the Dockerfile, without Docker

(defn- instructions
  "`[instruction rest]` of each line of the Dockerfile, continued ones joined."
  []
  (for [line (str/split-lines (str/replace (shipped "Dockerfile") "\\\n" " "))
        :when (not (or (str/blank? line) (str/starts-with? line "#")))]
    (str/split line #" " 2)))

(defn- all-of [instruction]
  (map second (filter #(= instruction (first %)) (instructions))))

(defn- within
  "The text with the absolute paths of the image below `root`."
  [root text]
  (str/replace text #"(?<![\w./$])/(?=opt/|data)" (str root "/")))

(defn- build!
  "Carries out COPY and, as far as it concerns folders, RUN."
  [folder root]
  (doseq [[from to] (map #(str/split % #" ") (all-of "COPY"))]
    (io/make-parents (io/file (str root to)))
    (is (= 0 (:exit (shell/sh "cp" "-r" (str folder "/" from) (str root to))))))
  (doseq [run (all-of "RUN")]
    (is (= 0 (:exit (shell/sh "sh" "-n" "-c" run))))
    (doseq [command (str/split run #"\s*&&\s*") :when (str/starts-with? command "install ")]
      (is (= 0 (:exit (shell/sh "sh" "-c" (within root (str/replace command "-o quorate " "")))))))))

(defn- evaluated
  "The line that the socket REPL on `port` prints for `form`."
  [port form]
  (with-open [socket (doto (Socket. "127.0.0.1" (int port)) (.setSoTimeout 60000))]
    (.write (.getOutputStream socket) (.getBytes (prn-str form)))
    (.readLine ^BufferedReader (io/reader socket))))

(deftest the-image-of-the-dockerfile-serves
  (nodes/with-folder
    (fn [folder]
      (archive! folder)
      (let [root        (str folder "/image")
            [port repl] (clusters/server-ports 2)
            words       #(json/read (first (all-of %)))
            setting     (str/join " " (map #(within root %) (all-of "ENV")))
            options     (str "-XX:TieredStopAtLevel=1 -Dquorate.library=" (System/getProperty "quorate.library")
                             " -Dclojure.server.repl={:port," repl ",:accept,clojure.core.server/repl}")
            healthy?    #(= 0 (:exit (shell/sh "env" (str "PORT=" port) "sh" "-c"
                                               (second (str/split (first (all-of "HEALTHCHECK")) #" CMD ")))))
            command     (str "export " setting "; exec " (str/join " " (concat (words "ENTRYPOINT") (words "CMD"))))]
        (build! folder root)
        (is (not (healthy?)))
        (let [process (-> (ProcessBuilder. ^"[Ljava.lang.String;" (into-array ["sh" "-c" command]))
                          (doto (-> .environment (.putAll {"PORT" (str port), "JAVA_OPTS" options
                                                           "QUORATE_CACHE" ""})))
                          (.redirectErrorStream true)
                          (.redirectOutput (io/file folder "output"))
                          (.start))]
          (try
            (is (eventually nodes/ready-seconds #(and (http/ready? {:port port}) (healthy?)))
                (slurp (io/file folder "output")))
            (is (seq (.list (io/file root "data"))) "its data is in the volume")
            (is (= "user=> 3" (evaluated repl '(+ 1 2))))
            (finally
              (.destroy process)
              (is (.waitFor process 20 TimeUnit/SECONDS)))))))))

;; With /_health, one partition without a leader took every server out of service. The systemd unit has no probe.
(deftest the-deployments-probe-one-servers-readiness
  (doseq [file ["Dockerfile" "compose.yaml" "kubernetes.yaml"]
          :let [paths (set (re-seq #"/_\w+" (str/replace (shipped file) #"(?m)^\s*#.*" "")))]]
    (is (= #{"/_ready"} (disj paths "/_alive")) file)))
