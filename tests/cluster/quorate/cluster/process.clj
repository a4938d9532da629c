(ns quorate.cluster.process
  "Runs ring servers as processes: start, wait, stop, kill."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.ring.settings :as settings])
  (:import (java.io File)
           (java.net InetAddress InetSocketAddress ServerSocket)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.util List Map)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private own-variables (map first settings/all))

(defonce ^:private started (atom []))

(defn- free? [^long port]
  (try (with-open [socket (ServerSocket.)]
         (.setReuseAddress socket true)
         (.bind socket (InetSocketAddress. (InetAddress/getLoopbackAddress) (int port)))
         true)
       (catch java.io.IOException _ false)))

(defonce ^:private next-port (atom (+ 20000 (* 10 (long (rand-int 200))))))

(defn free-ports
  "`n` ports that are free, as are the ports 10,000 higher. They are below the range that the system assigns automatically."
  [n]
  (vec (take n (filter #(and (free? %) (free? (+ 10000 (long %))))
                       (repeatedly #(swap! next-port (fn [p] (if (< 22600 (long p)) 20000 (inc (long p))))))))))

(defn temporary-folder
  "The path of a new folder."
  []
  (str (Files/createTempDirectory "quorate-cluster" (make-array FileAttribute 0))))

(defn delete-folder
  "Deletes a folder with its contents."
  [path]
  (run! #(io/delete-file % true) (reverse (file-seq (io/file path)))))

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
  (cond-> (into [(str (System/getProperty "java.home") "/bin/java") "-Xmx512m"] (re-seq #"\S+" options))
    archive (conj (str "-XX:SharedArchiveFile=" archive))))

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

(defn- program-builder ^ProcessBuilder [jvm-options main args]
  (let [^List command (concat (java-with-library) jvm-options
                              ["-Dclojure.spec.skip-macros=true" "-cp" (System/getProperty "java.class.path")
                               "clojure.main" "-m" (str main)]
                              args)]
    (ProcessBuilder. command)))

(defn program
  "Starts the namespace `main` of the tests as a process, with `args`, texts. What it prints goes to the file `out`."
  ^Process [main args ^File out]
  (.start (doto (program-builder nil main args)
            (.redirectErrorStream true)
            (.redirectOutput out))))

(defn interactive
  "Like [[program]], with pipes for stdin and stdout. Returns `{:process :err}`; [[kill-all]] ends it."
  [jvm-options main args]
  (let [err     (doto (File/createTempFile "quorate-program" ".err") .deleteOnExit)
        ;; The JVM would write its own warnings to stdout.
        builder (program-builder (concat ["-Xlog:disable" "-Xlog:all=warning:stderr"] jvm-options) main args)]
    (doto {:process (.start (.redirectError builder err)), :err err}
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

(defn kill-9 [{:keys [^Process process] :as server}]
  (.destroyForcibly process)
  (wait-exit server 10))

(defn terminate
  "Sends SIGTERM. Returns how long the process took to end, in milliseconds, or nil if it did not end within 20 s."
  [{:keys [^Process process] :as server}]
  (let [began (System/nanoTime)]
    (.destroy process)
    (when (wait-exit server 20)
      (quot (- (System/nanoTime) began) 1000000))))

(defn eventually
  "Calls `f` until it returns a true value, for `seconds` at most. Returns its last value."
  [seconds f]
  (let [deadline (+ (System/nanoTime) (* (long seconds) 1000000000))]
    (loop []
      (let [result (f)]
        (if (or result (< deadline (System/nanoTime)))
          result
          (do (Thread/sleep 100)
              (recur)))))))

(defn report
  "The server's output, for failing tests."
  [server]
  (str "--- server " (:port server) (if (alive? server) "" (str ", exited with " (wait-exit server 0)))
       "\n" (str/join "\n" (take-last 40 (str/split-lines (str (out-text server) (err-text server)))))))

(defn kill-all
  "Kills every process that this namespace has started."
  []
  (run! kill-9 (filter alive? @started))
  (reset! started []))
