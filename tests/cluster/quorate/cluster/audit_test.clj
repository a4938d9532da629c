(ns quorate.cluster.audit-test
  "The audit log of real servers: in a file of its own, and into a pipe that nobody reads."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.clients :as clients]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]))

(set! *warn-on-reflection* true)

(defn- alone [folder]
  (assoc (nodes/variables folder [] (first (clusters/server-ports 1))) "QUORATE_AUDIT_WRITES" true))

(deftest the-manuals-configuration-routes-both-ports-to-a-file-until-the-server-has-stopped
  (nodes/with-folder
    (fn [folder]
      (let [[_ settings] (re-find #"(?s)```properties\n(.*?)```" (slurp "docs/security.md"))
            logs         (doto (io/file folder "logs") .mkdir)
            file         (doto (io/file folder "logging.properties")
                           (spit (str/replace settings "/var/lib/quorate" (str logs))))
            [server]     (nodes/start (assoc (clients/with-port (alone folder))
                                             "JDK_JAVA_OPTIONS" (str "-Djava.util.logging.config.file=" file)
                                             "SHUTDOWN_DELAY_MS" 60000))
            logged?      (fn [pattern] (eventually #(re-find pattern (slurp (io/file logs "audit-0.log")))))]
        (with-open [store (clients/connect [server])]
          (kv/put!! store :k 1))
        (is (logged? #"\"port\":\"client\".*\"operation\":\"putKey\",\"target\":\":k\""))
        (testing "the handler would keep writing to a deleted file"
          (clusters/delete-tree logs)
          (http/ask server "DELETE" "/_keys?prefix=lost/")
          (is (eventually #(re-find #"\nquorate_audit_dropped_total 1\n" (:text (http/ask server "GET" "/metrics")))))
          (is (eventually #(str/includes? (process/err-text server) "cannot be opened again")))
          (.mkdir logs)
          (doseq [prefix ["first" "second"]]
            (http/ask server "DELETE" (str "/_keys?prefix=" prefix))
            (is (logged? (re-pattern prefix)))
            (is (.delete (io/file logs "audit-0.log")))))
        (.destroy ^Process (:process server))
        (is (eventually #(= 503 (:status (http/ask server "GET" "/_ready")))))
        (is (= 200 (:status (http/ask server "DELETE" "/_keys?prefix=late/"))))
        (is (logged? #"\"port\":\"http\".*\"operation\":\"deleteKeys\",\"target\":\"late/\""))
        (is (not (str/includes? (process/err-text server) "putKey")))))))

(deftest lines-that-cannot-reach-their-file-are-printed-or-counted
  (nodes/with-folder
    (fn [folder]
      (let [[_ settings] (re-find #"(?s)```properties\n(.*?)```" (slurp "docs/security.md"))
            deleting     (fn [label settings]
                           (let [file     (doto (io/file folder (str label ".properties")) (spit settings))
                                 [server] (nodes/start (assoc (alone (str folder "/" label)) "JDK_JAVA_OPTIONS"
                                                              (str "-Djava.util.logging.config.file=" file)))]
                             (is (= 200 (:status (http/ask server "DELETE" "/_keys?prefix=prod/"))))
                             server))
            missing      (deleting "missing" (str/replace settings "/var/lib/quorate" (str folder "/nowhere")))
            _            (is (= 0 (:exit (shell/sh "ln" "-s" "/dev/full" (str folder "/audit-0.log")))))
            full         (deleting "full" (str/replace settings "/var/lib/quorate" folder))]
        (is (eventually #(re-find #"(?s)could not be created.*deleteKeys" (process/err-text missing))))
        (is (eventually #(re-find #"\nquorate_audit_dropped_total [1-9]" (:text (http/ask full "GET" "/metrics")))))))))

(deftest a-full-pipe-holds-up-neither-requests-nor-the-exit
  (nodes/with-folder
    (fn [folder]
      (let [pipe     (str folder "/pipe")
            _        (is (= 0 (:exit (shell/sh "mkfifo" pipe))))
            command  (into ["sh" "-c" "exec \"$@\" 2<>\"$0\"" pipe] (#'process/command))
            [server] (nodes/wait-ready [(process/launch (alone folder) :command command)])
            ;; Each of these writes has a line of 500 bytes, and a pipe holds 64 KiB.
            writes   (str/join "," (for [n (range 99)] (str "{\"delete\":\"" n (.repeat "k" 290) "\"}")))]
        (dotimes [_ 30]
          (is (= 200 (:status (http/ask server "POST" "/_txn" :body (str "{\"then\":[" writes "]}"))))))
        (is (= 200 (:status (http/ask server "DELETE" "/_keys?prefix=prod/"))))
        (process/terminate server)
        (is (not (process/alive? server)))))))
