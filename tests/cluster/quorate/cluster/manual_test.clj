(ns quorate.cluster.manual-test
  "Carries out the commands of docs/operations.md, in order, with the archive that `make dist` builds. What follows two
  spaces and # is the output."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(def ^:private minutes-max 13)

(def ^:private beginning
  "Ends every server that the script has started, whatever happens."
  "set -euo pipefail
trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT
expect() { # expected command...
    local expected=$1 came
    shift
    came=$(\"$@\") || { echo \"$* failed: $came\"; exit 1; }
    [ \"$came\" = \"$expected\" ] || { echo \"$* printed $came, not $expected\"; exit 1; }
}
")

(defn- line [text]
  (if-let [[_ command expected] (re-matches #"(.*?\S)\s{2,}# (.*)" text)]
    (str "expect '" expected "' " command)
    text))

(defn- script
  "The commands of the page, for servers on `ports`."
  [ports]
  (let [port-of (zipmap ["3000" "4000" "5000" "6000"] ports)]
    (->> (re-seq #"(?s)```sh\n(.*?)```" (slurp "docs/operations.md"))
         (mapcat (comp str/split-lines second))
         (map #(line (str/replace % #"\b[3456]000\b" (comp str port-of))))
         (str/join "\n"))))

(defn- unpack! [folder]
  (let [{:keys [exit out err]} (shell/sh "dev/dist.sh" :env (assoc (into {} (System/getenv))
                                                                   "QUORATE_LIBRARY"
                                                                   (System/getProperty "quorate.library")
                                                                   "JAVA_TOOL_OPTIONS" process/options))
        archive (last (str/split-lines out))]
    (is (= 0 exit) err)
    (is (= 0 (:exit (shell/sh "tar" "xzf" (.getAbsolutePath (io/file archive)) "--strip-components=1" :dir folder))))))

(deftest the-page-on-operation-holds-from-the-first-day-to-the-worst
  (nodes/with-folder
    (fn [folder]
      (unpack! folder)
      (let [work   (doto (io/file folder "work") (.mkdir))
            ports  (clusters/server-ports 4)
            file   (io/file folder "page.sh")
            _      (spit file (str beginning (script ports)))
            {:keys [exit out err]}
            (shell/sh "timeout" (str minutes-max "m") "bash" "-x" (str file) :dir work
                      :env (assoc (into {} (System/getenv))
                                  "PATH" (str folder "/bin:" (System/getenv "PATH"))
                                  "QUORATE_SERVER" (str "localhost:" (first ports))
                                  "JAVA_OPTS" (str "-Xmx512m " process/options)))]
        (is (= 0 exit) (str out "\n" (str/join "\n" (take-last 30 (str/split-lines err)))
                            (str/join (for [log ["a.log" "b.log" "c.log" "d.log"] :let [log (io/file work log)]
                                            :when (.exists log)]
                                        (str "\n--- " log "\n"
                                             (str/join "\n" (take-last 12 (str/split-lines (slurp log)))))))))))))
