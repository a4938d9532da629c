(ns quorate.cluster.lock-command-test
  "`quorate lock` and `quorate watch` as processes, against a store in the test's JVM."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is use-fixtures]]
            [quorate.cluster.http :as http]
            [quorate.cluster.process :as process]
            [quorate.cluster.program :refer [quorate]]
            [quorate.clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.ring :as ring]
            [quorate.test :as qt]
            [quorate.tools.terminal :as terminal])
  (:import (java.io BufferedReader)
           (java.lang ProcessHandle)
           (java.util List)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store*)
(def ^:private ^:dynamic *server*)
(def ^:private started (atom []))

(use-fixtures :once (fn [tests]
                      (with-open [cluster (qt/cluster 1 {:default-command-timeout 60000})]
                        (binding [*store* (qt/node cluster "a"), *server* (ring/serve (qt/node cluster "a") {:port 0})]
                          (try (tests)
                               (finally (run! #(.destroyForcibly ^Process %) @started)))))))

(defn- command-line [servers command words]
  (concat process/java ["-cp" (process/classpath) "quorate.cli.Main" command
                        "--server" (str/join "," (map :url servers))] words))

(defn- start [words]
  (let [process (.start (.redirectErrorStream (ProcessBuilder. ^List (vec words)) true))]
    (swap! started conj process)
    {:process process, :out (io/reader (.getInputStream process))}))

(defn- launch [servers command & words]
  (start (command-line servers command words)))

(defn- on-terminal
  "The parent of the tests may ignore SIGINT."
  [command & words]
  (start ["env" "--default-signal=INT" "TERM=xterm" "SHELL=/bin/sh" "script" "-qec"
          (terminal/shell-command (cons "exec" (command-line [*server*] command words))) "/dev/null"]))

(defn- locked [lock-name script & {:keys [ttl servers] :or {ttl 600}}]
  (launch (or servers [*server*]) "lock" lock-name "--ttl" (str ttl) "--" "sh" "-c" script))

(defn- line [{:keys [^BufferedReader out]}]
  (deref (future (.readLine out)) 120000 "no output"))

(defn- exit [{:keys [^Process process]}]
  (when (.waitFor process 120 TimeUnit/SECONDS)
    (.exitValue process)))

(defn- signal! [{:keys [^Process process]} signal]
  (shell/sh "sh" "-c" (str "kill -" signal " " (.pid process))))

(defn- running?
  "Zombies, which nothing may reap in a container, have no command."
  [pid]
  (boolean (when-let [^ProcessHandle handle (.orElse (ProcessHandle/of (parse-long pid)) nil)]
             (.isPresent (.command (.info handle))))))

(defn- contenders [lock-name]
  (mapcat (l/info *store* lock-name) [:holders :waiters]))

(deftest the-command-waits-its-turn-and-gets-its-token-and-streams
  (let [grant   (l/acquire!! *store* "turn")
        run     (locked "turn" "echo $QUORATE_FENCING_TOKEN; echo $QUORATE_LOCK_TICKET; read status; exit $status")
        quitter (locked "turn" "echo never")]
    (is (eventually 120 #(= 3 (count (contenders "turn")))))
    (signal! quitter "TERM")
    (is (= [143 nil 2] [(exit quitter) (line quitter) (count (contenders "turn"))]))
    (is (not (.ready ^BufferedReader (:out run))))
    @(l/release! grant)
    (is (= [(parse-long (line run))] (map :token (contenders "turn"))))
    (let [ticket (line run)
          put    #(first (quorate (:port *server*) "put" "k" "v" "--while" ticket))]
      (is (= 0 (put)))
      (spit (.getOutputStream ^Process (:process run)) "7\n")
      (is (= [7 nil [] 1] [(exit run) (line run) (contenders "turn") (put)])))))

(deftest failures-have-their-own-status-and-leave-no-ticket
  (l/acquire!! *store* :taken)
  (are [status words] (= status (first (apply quorate (:port *server*) "lock" words)))
    124 [":taken" "--keys" "edn" "--ttl" "600" "--wait" "0" "--" "true"]
    0   ["free" "--ttl" "600" "--wait" "0" "--" "sh" "-c" "true" "--help"]
    127 ["free" "--ttl" "600" "--" "/no/such/program"]
    2   ["free" "true"]
    2   ["free" "--"]
    2   ["free" "--ttl" "1" "--" "true"])
  (is (= [1 0] (map (comp count contenders) [:taken "free"]))))

(deftest a-signal-is-forwarded-and-nothing-outlives-the-lock
  (let [run    (locked "signal" "trap 'exit 9' TERM; sleep 600 & echo $!; wait")
        worker (line run)]
    (is (running? worker))
    (signal! run "TERM")
    (is (= [9 false []] [(exit run) (running? worker) (contenders "signal")]))))

(deftest ctrl-c-ends-the-command-and-releases-the-lock
  (let [run   (on-terminal "lock" "interrupt" "--ttl" "600" "--" "sh" "-c" "echo $$; exec sleep 600")
        child (line run)]
    (is (= [true 1] [(running? child) (count (contenders "interrupt"))]))
    (doto (.getOutputStream ^Process (:process run)) (.write 3) .flush)
    (is (= [130 false []] [(exit run) (running? child) (contenders "interrupt")]))))

(deftest progress-appears-only-on-a-terminal
  (let [output (fn [run] (when (= 0 (exit run)) (slurp (:out run))))
        file   (doto (java.io.File/createTempFile "quorate" ".csv") .deleteOnExit (spit "key,value\nimported,1\n"))]
    (is (re-matches #"(?s).*\rImporting  [^\r]+\e\[K\r\e\[KImported 1 key.\r\n"
                    (output (on-terminal "import" (str file)))))
    (is (= "Imported 1 key.\n" (output (launch [*server*] "import" (str file)))))))

(deftest the-command-dies-with-its-supervisor
  ;; The forwarded signal proves that supervision has begun.
  (let [run    (locked "kill" "trap 'echo ready' TERM; sleep 600 & echo $!; wait; wait")
        worker (line run)]
    (signal! run "TERM")
    (is (= "ready" (line run)))
    (signal! run "KILL")
    (is (eventually #(not (running? worker))))))

(defn- last-renewal [lock-name]
  (:mod-revision (first (:entries (kv/scan!! *store* [:quorate.locks/line lock-name])))))

(deftest renewal-fails-over-and-the-command-is-stopped-before-the-lock-passes-on
  (with-open [one (ring/serve *store* {:port 0})
              two (ring/serve *store* {:port 0})]
    (let [run    (locked "outage" "trap '' TERM; sleep 600 & echo $!; wait" :ttl 15, :servers [one two])
          worker (line run)
          broken (locked "broken" "echo $QUORATE_LOCK_TICKET; exec sleep 600" :ttl 30)]
      (is (= 204 (:status (http/ask *server* "DELETE" (str "/_locks/broken/" (line broken))))))
      (.close one)
      (let [before (last-renewal "outage")]
        (is (eventually #(not= before (last-renewal "outage")))))
      (is (running? worker))
      (.close two)
      (l/acquire!! *store* "outage")
      (is (not (running? worker)))
      (is (= [125 125] (map exit [run broken])))
      (is (str/includes? (line broken) "was released")))))

(deftest typed-keys-can-be-watched-and-are-hinted-at
  (let [watch  (launch [*server*] "watch" "[:users]" "--keys" "edn")
        change (future (line watch))]
    (eventually 120 #(do (kv/put!! *store* [:users 1] {:name "\u009bAda"}) (realized? change)))
    (is (str/ends-with? @change " put [:users 1] {:name \"\\u009bAda\"}"))
    (is (= [0 "" "There are keys under the prefix [:users] with --keys edn.\n"]
           (quorate (:port *server*) "keys" "users")))))
