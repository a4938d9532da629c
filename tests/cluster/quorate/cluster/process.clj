(ns quorate.cluster.process
  "Runs ring servers as processes: start, wait, stop, kill."
  (:require [clojure.string :as str]
            [quorate.clusters :as clusters]
            [quorate.ring.config.settings :as settings])
  (:import (java.io File)
           (java.util List Map)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private own-variables (map first settings/all))

(defonce ^:private started (atom []))

(def ^:private archive (System/getProperty "quorate.server.archive"))

(defn classpath
  "That of the servers. `quorate.cluster.upgrade` changes it, as it does the library."
  []
  (System/getProperty "quorate.server.classpath"))

(def options
  "Those of dev/short-jvms.sh, separated by spaces."
  (System/getProperty "quorate.server.options" "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"))

(def java
  "The command for a JVM that starts quickly, if its class path begins with [[classpath]]."
  (cond-> (into [(str (System/getProperty "java.home") "/bin/java") "-Xmx512m" "--enable-native-access=ALL-UNNAMED"]
                (re-seq #"\S+" options))
    archive (conj (str "-XX:SharedArchiveFile=" archive) "-Xlog:cds*=off")))

(defn java-with-library []
  (conj java (str "-Dquorate.library=" (System/getProperty "quorate.library"))))

(defn- command
  "Without an archive, the classes may be those of an earlier release, which has only `quorate.ring.main`."
  ^List []
  (into (conj (java-with-library) "-cp" (classpath))
        (if archive ["quorate.cli.Main" "serve"] ["clojure.main" "-m" "quorate.ring.main" "server"])))

(defn launch
  "Starts a server with the `variables` (String → anything) in its environment; returns at once."
  [variables & {words :command}]
  (let [out     (File/createTempFile "quorate-server" ".out")
        err     (File/createTempFile "quorate-server" ".err")
        builder (doto (ProcessBuilder. ^List (vec (or words (command))))
                  (.redirectOutput out)
                  (.redirectError err))
        env     ^Map (.environment builder)]
    (run! #(.remove env %) own-variables)
    (doseq [[k v] variables]
      (.put env k (str v)))
    (run! #(.deleteOnExit ^File %) [out err])
    (let [server {:process (.start builder) :port (get variables "PORT") :variables variables :out out :err err}]
      (swap! started conj server)
      server)))

(defn- program-builder ^ProcessBuilder [jvm-options paths main args]
  (let [class-path    (if paths
                        (str/join File/pathSeparator (cons (classpath) paths))
                        (System/getProperty "java.class.path"))
        ^List command (concat (java-with-library) jvm-options
                              ["-Dclojure.spec.skip-macros=true" "-cp" class-path]
                              (if (symbol? main) ["clojure.main" "-m" (str main)] [main])
                              args)]
    (ProcessBuilder. command)))

(defn program
  "Starts the namespace `main` of the tests as a process, with `args`, texts. What it prints goes to the file `out`."
  ^Process [main args ^File out]
  (.start (doto (program-builder nil nil main args)
            (.redirectErrorStream true)
            (.redirectOutput out))))

(defn interactive
  "Like [[program]], with pipes for stdin and stdout. Returns `{:process :err :label}`; [[kill-all]] ends it. With
  `paths`, it has those and the servers' [[classpath]] in place of the tests' class path. A `main` that is a string
  names a Java class."
  [jvm-options main args & {:keys [paths]}]
  (let [err     (doto (File/createTempFile "quorate-program" ".err") .deleteOnExit)
        ;; The JVM would write its own warnings to stdout.
        builder (program-builder (concat ["-Xlog:disable" "-Xlog:all=warning:stderr"] jvm-options) paths main args)]
    (doto {:process (.start (.redirectError builder err)), :err err, :label (str main " " (first args))}
      (->> (swap! started conj)))))

(defn url [{:keys [port variables]} path]
  (let [host (str/replace (get variables "HOST" "localhost") #"^\[|\]$" "")]
    (str "http://" (if (str/includes? host ":") (str "[" host "]") host) ":" port path)))
(defn out-text [{:keys [out]}] (slurp out))
(defn err-text [{:keys [err]}] (slurp err))
(defn alive? [{:keys [^Process process]}] (.isAlive process))

(defn wait-exit
  "The exit status, or nil when it is still running after `seconds`."
  [{:keys [^Process process]} seconds]
  (when (.waitFor process (long seconds) TimeUnit/SECONDS)
    (.exitValue process)))

(defn- await-exit [server]
  (or (wait-exit server 60)
      (throw (ex-info (str "A process ignored a signal for 60 s:\n" (err-text server)) {}))))

(defn kill-9 [{:keys [^Process process] :as server}]
  (.destroyForcibly process)
  (await-exit server))

(defn terminate
  "Sends SIGTERM. Returns how long the process took to end, in milliseconds."
  [{:keys [^Process process] :as server}]
  (let [began (System/nanoTime)]
    (.destroy process)
    (await-exit server)
    (quot (- (System/nanoTime) began) 1000000)))

(defn report
  "The output of a server or an [[interactive]] program, for failing tests."
  [{:keys [label port out] :as server}]
  (str "--- " (or label (str "server " port)) (if (alive? server) "" (str ", exited with " (wait-exit server 0)))
       "\n" (str/join "\n" (take-last 40 (str/split-lines (str (some-> out slurp) (err-text server)))))))

(defn with-reports
  "The exception `e` with the [[report]] of every process since the last [[kill-all]], unless it has that already."
  [e]
  (let [message (or (ex-message e) (str e))
        reports (remove #(str/includes? message %) (map report @started))]
    (ex-info (str/join "\n" (cons message reports)) (or (ex-data e) {}) e)))

(defn await!
  "Like `clusters/eventually`, with the output of `servers` in the error."
  [what seconds servers f]
  (try (clusters/poll what seconds f)
       (catch clojure.lang.ExceptionInfo e
         (throw (ex-info (str/join "\n" (cons (ex-message e) (map report servers))) {} (ex-cause e))))))

(defn kill-all
  "Kills every process that this namespace has started."
  []
  (run! kill-9 (filter alive? @started))
  (reset! started []))
