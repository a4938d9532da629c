(ns quorate.cluster.getting-started-test
  "Follows docs/getting-started.md from top to bottom. Its commands run in one shell, and its Clojure and Java clients
  use the servers that those commands start and kill."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest]]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.docs-test :as docs]
            [quorate.skips :as skips])
  (:import (java.lang ProcessHandle)))

(set! *warn-on-reflection* true)

(def ^:private page "docs/getting-started.md")

(defn- with-free-ports
  "`text` with free ports in place of its HTTP ports, from 3000, and its client ports, from 23000."
  [text]
  (let [http   (distinct (re-seq #"\b300\d\b" text))
        client (distinct (re-seq #"\b2300\d\b" text))
        free   (merge (zipmap http (clusters/server-ports (count http)))
                      (zipmap client (clusters/free-ports (count client))))]
    (str/replace text #"\b2?300\d\b" (comp str free))))

(defn- patient
  "`text` with longer timeouts for its clients, since other tests use the machine, too."
  [text]
  (-> text
      (str/replace "(kv/connect {" "(kv/connect {:connect-timeout-ms 120000, :default-command-timeout 120000, ")
      (str/replace ".open()" ".connectTimeout(Duration.ofMinutes(2)).set(\"default-command-timeout\", 120000).open()")))

(defn- open-terminal
  "Starts a shell whose `quorate` command runs the classes under test."
  [folder]
  (let [words (conj (process/java-with-library) "-cp" (process/classpath) "quorate.cli.Main")]
    (doto (io/file folder "quorate")
      (spit (str "#!/bin/sh\nexec '" (str/join "' '" words) "' \"$@\"\n"))
      (.setExecutable true))
    (process/launch {"PATH"                (str folder ":" (System/getenv "PATH"))
                     "no_proxy"            "*"
                     "ELECTION_TIMEOUT_MS" clusters/election-ms
                     "COMMAND_TIMEOUT_MS"  60000}
                    :command ["bash"])))

(defn- enter
  "Runs `commands` in `folder`, and waits for them. Throws if one fails."
  [terminal folder line commands]
  (let [done (io/file folder (str "done-" line))]
    ;; The shell outlives a failure, so that its servers can still be found.
    (doto (.getOutputStream ^Process (:process terminal))
      (.write (.getBytes (str "cd '" folder "'; trap 'touch failed' ERR\n" commands "touch '" done "'\n")))
      (.flush))
    (try
      (eventually nodes/ready-seconds #(.exists done))
      (when (.exists (io/file folder "failed"))
        (throw (ex-info "A command failed." {})))
      (catch Exception e
        (throw (ex-info (str page ":" line "\n" (process/report terminal)) {} e))))))

(defn- close-terminal
  "Kills the servers that the shell has started."
  [{:keys [^Process process]}]
  (doseq [^ProcessHandle server (.toList (.descendants process))]
    (.destroyForcibly server)
    (eventually #(not (.isAlive server)))))

(deftest the-tutorial-works-in-both-languages
  (if (zero? (:exit (shell/sh "sh" "-c" "command -v curl")))
    (nodes/with-folder
      (fn [folder]
        (let [text     (-> (slurp page) with-free-ports patient)
              terminal (open-terminal folder)]
          (try
            (docs/run-together page text #(enter terminal folder %1 %2))
            (finally (close-terminal terminal))))))
    (skips/skip! "curl is not installed")))
