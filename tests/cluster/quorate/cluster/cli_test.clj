(ns quorate.cluster.cli-test
  "The program `quorate` against a real server."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli :as cli]
            [quorate.cli.tables :as tables]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.program :refer [quorate]]
            [quorate.clusters :as clusters]
            [quorate.impl.machine.backup-files :as backup-files]
            [quorate.impl.version :as version]
            [quorate.raft :as raft]
            [quorate.ring.json :as json])
  (:import (java.io ByteArrayInputStream ByteArrayOutputStream PrintStream StringWriter)
           (java.nio.file Files)))

(set! *warn-on-reflection* true)

(defn- for-scripts [server run]
  (let [objects (fn [& words] (map json/read (str/split-lines (second (apply run words)))))]
    (http/ask server "POST" "/_keys"
              :body (str/join "\n" (for [n (range 1001)] (json/write {:key (str "many/" n), :value "v"}))))
    (is (= 1001 (count (mapcat #(get % "keys") (objects "keys" "many/" "--json")))))
    (let [[written] (objects "put" "--json" "--" "--odd" "--help")]
      (is (pos-int? (get written "revision")))
      (is (= [(assoc written "value" "--help")] (objects "get" "--json" "--" "--odd"))))
    (run "put" "-k" "-5")
    (is (= [0 "-5" ""] (run "get" "-k")) "there are no short options")
    (run "put" "x\u001b[2J\ny" "v")
    (is (= "\"x\\u001b[2J\\ny\"\n" (second (run "keys" "x"))) "a key steers no terminal")
    (is (= [1 ""] (take 2 (run "get" "metrics"))) "the server's pages are no values")))

(defn- status-without-a-reader [port & words]
  (let [before System/out]
    (try (System/setOut (doto (PrintStream. (ByteArrayOutputStream.)) (.close)))
         (binding [*err* (StringWriter.)]
           (cli/run (concat words [(str "--server=localhost:" port)])))
         (finally (System/setOut before)))))

(defn- backups [folder run]
  (let [file    (io/file folder "backups" "monday")
        content #(vec (Files/readAllBytes (.toPath file)))]
    (is (re-matches #"There is no directory for .*\n" (last (run "backup" (str file)))))
    (io/make-parents file)
    (is (re-matches #".* is not a regular file; .*\n" (last (run "backup" (.getParent file)))))
    (is (= 0 (first (run "backup" (str file)))))
    (let [whole (content)]
      (doseq [broken [[] (pop whole) (update whole 5000 bit-xor 1)]]
        (is (thrown-with-msg? clojure.lang.ExceptionInfo #"incomplete or damaged"
                              (backup-files/write! (ByteArrayInputStream. (byte-array broken)) file))))
      (is (true? (= whole (content))) "a damaged backup replaces no good one")
      (is (= ["monday"] (seq (.list (.getParentFile file))))))))

(deftest wrong-usage-is-refused-before-any-server-is-asked
  (let [[port] (clusters/server-ports 1)]
    (are [words said] (let [[status _ sentence] (apply quorate port words)]
                        (and (= 2 status) (str/includes? sentence said)))
      ["delete" "k" "--from" "1"]     "Unknown option: \"--from\""
      ["log" "d" "--json"]            "Unknown option: \"--json\""
      ["log" "d" "--to=1" "--to" "2"] "only once"
      ["remove" "a" "--force=false"]  "takes no value"
      ["health" "--wait"]             "Missing required argument"
      ["put" "gr\uFFFDn" "v"]         "LC_ALL=C.UTF-8"
      ["replay" "." "reducer"]        "my.ns/reducer")
    (is (= 2 (first (quorate "1 2" "status")) (first (quorate 70000 "status"))
           (first (quorate "1,,localhost:2" "status"))))
    (is (str/includes? (second (quorate port "token" "--help")) "--read PREFIX"))))

(defn total [state n _ctx]
  [(update state :sum (fnil + 0) n) nil])

(deftest replay-shows-the-last-state-also-if-only-a-snapshot-has-it
  (nodes/with-folder
    (fn [folder]
      (let [[one other file] (map #(str folder "/" %) ["one" "other" "backup"])
            start  #(raft/start {:this-server "s", :servers ["s"], :log-directory %, :log-level :error, :reducer total
                                 :initial-state {}
                                 :default-command-timeout 30000})
            replay #(apply quorate 0 "replay" %1 (str `total) %&)]
        (with-open [^java.io.Closeable node (start one)]
          (run! #(raft/submit!! node %) [1 2 4])
          (backup/save! node file))
        (backup/restore! file other)
        (with-open [^java.io.Closeable node (start other)]
          (raft/sync node))
        (is (= [0 "{:sum 7}\n" ""] (replay one)))
        (is (= [0 "{:sum 3}\n" ""] (replay one "--to" "2")))
        (is (= [0 "{:sum 7}\n" ""] (replay other)))))))

(defn negated [state _to]
  (update state :sum -))

(deftest replay-migrates-where-the-cluster-did
  (nodes/with-folder
    (fn [folder]
      (doseq [version [1 2]]
        (with-open [node (raft/start {:this-server "s", :servers ["s"], :log-directory folder, :log-level :error
                                      :reducer total, :initial-state {}, :machine-version version, :migrate negated
                                      :keep-history 100, :default-command-timeout 30000})]
          (raft/await-machine-version node version)
          (run! #(raft/submit!! node %) [1 2])))
      (is (= [0 "{:sum -2}\n" ""]
             (quorate 0 "replay" (str folder) (str `total) "--to" "3" "--migrate" (str `negated)))))))

(deftest the-table-says-who-has-no-vote
  (let [status {:members [{:name "a", :voter true} {:name "b", :voter false}]}
        lines  (tables/members {:members (for [server ["a" "b" "c"]]
                                           {:name server, :url "u", :reachable true, :status status})})]
    (is (= ["VOTES" "yes" "no" "-"] (map #(nth (str/split % #" +") 3) lines)))))

(deftest the-status-gives-each-advice-about-storage-once
  (let [member (fn [server advice] {:name server, :reachable true, :status {:storage {:advice advice}}})
        lines  (tables/cluster {:members [(member "a" "Switch.") (member "b" nil) (member "c" "Switch.")]})]
    (is (= ["\na, c: Switch."] (drop 4 lines)))))

(deftest commands-do-what-the-help-says-and-their-status-tells-how-it-went
  (nodes/with-folder
    (fn [folder]
      (let [ports (clusters/server-ports 2)
            port  (first ports)
            run   (partial quorate port)
            [server] (apply nodes/start (map #(nodes/variables folder ports %) ports))]
        (is (= [0 "" ""] (run "put" "colours/sky" "blue")))
        (is (= [0 "" ""] (run "put" "colours/sea \u00fc" "green")))
        (is (= [0 "blue" ""] (run "get" "colours/sky")))
        (is (= [0 "colours/sea \u00fc\ncolours/sky\n" ""] (run "keys" "colours/")))
        (is (str/starts-with? (second (run "keys" "colours/" "--json")) "{\"revision\":"))
        (is (= [0 "" ""] (run "delete" "colours/sky")))
        (is (= [1 "" "There is no such key.\n"] (run "get" "colours/sky")))
        (for-scripts server run)
        (is (= 1 (status-without-a-reader port "get" "many/1")))
        (testing "the version"
          (is (= [0 (str "quorate " version/current "\n") ""] (run "version") (run "--version")))
          (is (= {"version" version/current} (json/read (second (run "version" "--json")))))
          (is (str/starts-with? (process/out-text server) (str "Quorate " version/current " ")))
          (is (every? #(str/ends-with? % version/current) (rest (str/split-lines (second (run "status"))))))
          (doseq [path ["/_node" "/_cluster" "/_openapi.json"]]
            (is (str/includes? (:text (http/fetch server path)) (pr-str version/current)) path)))
        (testing "members"
          (let [[status table] (run "status")]
            (is (= 0 status))
            (is (= 3 (count (str/split-lines table))) table)
            (is (str/includes? table " GiB ") table)
            (is (= 1 (count (re-seq #" leader " table))) table))
          (doseq [server ports]
            (is (= [0 (str "localhost:" server " leads.\n") ""] (run "lead" (str "localhost:" server)))))
          (is (= 1 (first (run "lead" "nobody"))))
          (is (= 1 (first (run "remove" "nobody")))))
        (backups folder run)
        (testing "wrong usage, and no server"
          (is (= 2 (first (run "gte" "x")) (first (run "get")) (first (run "keys" "--jsn"))))
          (is (= 3 (first (quorate (first (clusters/server-ports 1)) "get" "x"))))
          (is (str/includes? (second (run "help")) "quorate put colour blue")))))))
