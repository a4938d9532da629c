(ns quorate.cluster.readme-test
  "Runs the README's server example with Leiningen itself. `quorate.docs-test` runs its Clojure examples."
  (:require [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.skips :as skips])
  (:import (java.lang ProcessHandle)))

(set! *warn-on-reflection* true)

(def ^:private start-seconds "Leiningen may have to compile the classes first." 600)

(defn- server-example
  "The shell blocks of the section on the HTTP server, for one on `port`."
  [port]
  (let [section (second (re-find #"(?s)\n## The HTTP server\n(.*?)\n## " (slurp "README.md")))]
    (map second (re-seq #"(?s)```sh\n(.*?)```" (str/replace section "3000" (str port))))))

(defn- kill-descendants
  "Leiningen runs the server in a second JVM."
  [{:keys [^Process process]}]
  (doseq [^ProcessHandle child (.toList (.descendants process))]
    (.destroyForcibly child)
    (eventually #(not (.isAlive child)))))

(deftest lein-ring-server-answers-both-curls
  (if (zero? (:exit (shell/sh "sh" "-c" "command -v curl && command -v lein")))
    (nodes/with-folder
      (fn [folder]
        (let [[port]        (clusters/server-ports 1)
              [start curls] (server-example port)
              server        (process/launch (assoc (nodes/variables folder [port] port)
                                                   "QUORATE_LIBRARY" (System/getProperty "quorate.library")
                                                   "COMMAND_TIMEOUT_MS" 60000)
                                            :command ["sh" "-c" start])
              environment   (assoc (into {} (System/getenv)) "no_proxy" "*")]
          (try
            (process/await! "the server" start-seconds [server]
                            #(or (http/ready? server) (not (process/alive? server))))
            (is (= 2 (count (str/split-lines curls))))
            (doseq [line (str/split-lines curls)]
              (is (= (second (str/split line #"\s+# "))
                     (str/trim (:out (shell/sh "sh" "-c" line :env environment))))
                  (str line "\n" (process/report server))))
            (finally (kill-descendants server))))))
    (skips/skip! "curl or Leiningen is not installed")))
