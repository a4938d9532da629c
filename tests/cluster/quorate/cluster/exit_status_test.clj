(ns quorate.cluster.exit-status-test
  "Every command of `quorate` against failures and partial results. A script sees only the exit status."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli :as cli]
            [quorate.cli.support :as support]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.ring.api :as api]
            [quorate.tools.terminal :as terminal])
  (:import (com.sun.net.httpserver HttpHandler HttpServer)
           (java.io ByteArrayInputStream ByteArrayOutputStream File PrintStream)
           (java.net InetAddress InetSocketAddress)
           (java.nio.file Files)
           (java.util Arrays)
           (java.util.zip GZIPOutputStream)))

(set! *warn-on-reflection* true)

(def ^:private line "{\"key\":\"a\",\"value\":\"1\"}\n")
(def ^:private expired-line "{\"key\":\"k\",\"value\":\"old\",\"expires_at\":\"2024-01-31T09:00:00Z\"}\n")

(defn- etcd [fields] (str "{\"header\":{},\"kvs\":[{\"key\":\"YQ==\",\"value\":\"MQ==\"" fields "}"))

(def ^:private inputs
  "Files by their names in [[rows]]. There are also `:backup`, `:backup.gz`, `:cut-backup` and `:cut-backup.gz`, an
  empty `:directory`, and the unused paths `:missing` and `:output`."
  {:whole         line
   :empty         ""
   :cut-in-a-line (str line "{\"key\":\"b\",\"val")
   :cut-csv       "key,value\na,1\nb,the first ha"
   :only-a-header "key,value\n"
   :expired       (str line expired-line)
   :ephemeral     (str line "{\"key\":\"b\",\"value\":\"1\",\"ephemeral\":true}\n")
   :dump          (etcd "}]")
   :limited-dump  (etcd "}],\"more\":true,\"count\":2")
   :leased-dump   (etcd ",\"lease\":7}]")
   :cut-dump      (etcd "")
   :reserved-dump "[{\"key\":\"_a\",\"flags\":0,\"value\":\"\"},{\"key\":\"a\",\"flags\":0,\"value\":\"\"}]"})

(def ^:private import-cases
  (for [[input status strict pattern] [[:whole 0 0 #""]
                                       [:dump 0 0 #""]
                                       [:empty 1 1 #"has no keys"]
                                       [:only-a-header 1 1 #"has no keys"]
                                       [:cut-csv 0 1 #"may be truncated"]
                                       [:expired 0 1 #"1 key whose expiry time has passed"]
                                       [:ephemeral 0 1 #"1 ephemeral key"]
                                       [:limited-dump 0 1 #"1 of the 2 keys"]
                                       [:leased-dump 0 1 #"1 key with a lease"]
                                       [:cut-in-a-line 1 1 #"Line 2 .* may be truncated"]
                                       [:cut-dump 1 1 #"is truncated"]
                                       [:reserved-dump 1 1 #"reserved name"]]
        source                        [[input] [:< input] [input "--dry-run"]]
        expected                      [(into [status #""] source) (into [strict pattern "--strict"] source)]]
    expected))

(defn- backup-cases
  "Those of a command that reads the backup `%` in `words`."
  [& words]
  (concat (for [input  [:cut-backup :cut-backup.gz :empty :whole]
                source [[input] ["-" :< input]]]
            (into [1 #"."] (mapcat #(if (= '% %) source [%])) words))
          [(into [1 #"missing"] (replace {'% :missing}) words)]))

(def ^:private rows
  "For each command:

    :calls   arguments with which it sends a request; it must fail if that does. Nil for one that sends none
    :adds?   whether that request adds data
    :cases   `[status pattern & arguments]` against a healthy server. `:<` precedes the file on standard input"
  {"serve"            {:cases [[1 #"needs a value" "--port"] [1 #"whole" "--data-dir" :whole "--port" :port]]}
   "status"           {:calls []}
   "members"          {:calls []}
   "health"           {:calls [], :public? true}
   "explain"          {:calls []}
   "keys"             {:calls [], :cases [[2 #"does not contain a cursor" "--cursor-file" :whole]]}
   "get"              {:calls ["k"], :cases [[1 #"." "none"]]}
   "put"              {:calls ["k" "v"], :adds? true, :cases [[1 #"EDN" "k" "[" "--keys" "edn"]]}
   "ttl"              {:calls ["k"], :cases [[1 #"." "none"]]}
   "delete"           {:calls ["--prefix" "p"], :cases [[1 #"." "none"] [0 #"" "--prefix" "none"]]}
   "watch"            {:calls [], :cases [[2 #"does not contain a cursor" "--cursor-file" :whole]]}
   "export"           {:calls []
                       :cases (concat [[0 #"" "none"] [0 #"" "--from" :backup.gz]
                                       [2 #"overwrite a backup" "--output" :backup]
                                       [2 #"overwrite a backup" "--output" :backup.gz]
                                       [1 #"regular file" "--output" :directory]
                                       [1 #"." "--at" "999999"]]
                                      (backup-cases "--from" '%))}
   "import"           {:calls [:whole], :adds? true, :cases (cons [1 #"missing" :missing] import-cases)}
   "queues list"      {:calls []}
   "queues show"      {:calls ["q"]}
   "queues configure" {:calls ["q" "--attempts" "2"], :cases [[1 #"." "q" "--attempts" "0"]]}
   "queues pause"     {:calls ["q"]}
   "queues resume"    {:calls ["q"]}
   "queues jobs"      {:calls ["q"]}
   "queues put"       {:calls ["q" "v"], :adds? true}
   "queues cancel"    {:calls ["q" "--id" "1"], :cases [[1 #"." "q" "--id" "none"]]}
   "queues schedules" {:calls ["q"]}
   "queues run"       {:calls ["q" "s"], :cases [[1 #"." "q" "none"]]}
   "queues purge"     {:calls ["q"]}
   "queues delete"    {:calls ["q"]}
   "dead list"        {:calls ["q"]}
   "dead retry"       {:calls ["q"], :cases [[1 #"." "q" "--ref" "none"]]}
   "dead purge"       {:calls ["q"], :cases [[1 #"." "q" "--ref" "none"]]}
   "logs list"        {:calls []}
   "logs show"        {:calls ["l"]}
   "logs configure"   {:calls ["l" "--keep-count" "1"]}
   "logs read"        {:calls ["l"], :cases [[1 #"." "l" "--after" "nonsense"]]}
   "logs append"      {:calls ["l" "v"], :adds? true}
   "logs trim"        {:calls ["l" "1"], :cases [[1 #"." "l" "nonsense"]]}
   "logs forget"      {:calls ["l" "r"]}
   "logs delete"      {:calls ["l"]}
   "lock"             {:calls ["l" "--" "true"]
                       :cases [[7 #"" "l" "--" "sh" "-c" "exit 7"] [127 #"missing" "l" "--" :missing]]}
   "locks"            {:calls []}
   "unlock"           {:calls ["l" "1"], :cases [[1 #"." "l" "1"]]}
   "add"              {:calls ["b"], :cases [[1 #"." "a"]]}
   "replace"          {:calls ["a" "b"], :cases [[1 #"." "none" "a"]]}
   "remove"           {:calls ["b"], :cases [[1 #"." "none"] [1 #"." "a"]]}
   "lead"             {:calls ["a"], :cases [[1 #"." "none"]]}
   "move"             {:calls ["1" "a"], :cases [[1 #"." "7" "a"]]}
   "unpin"            {:calls ["1"], :cases [[1 #"." "7"]]}
   "split"            {:calls ["m"], :cases [[1 #"Nothing was changed" "m"] [0 #"" "--cancel"]]}
   "tokens"           {:calls []}
   "token"            {:calls ["t" "--admin"], :cases [[1 #"." "not a name" "--admin"]]}
   "revoke"           {:calls ["t"], :cases [[1 #"." "none"]]}
   "compact"          {:calls []}
   "backup"           {:calls [:output], :cases [[1 #"regular file" :directory] [1 #"directory" :missing "--keep" "1"]]}
   "restore"          {:cases (backup-cases '% :output)}
   "recover"          {:calls ["--partition" "1"]
                       :cases [[1 #"." :directory] [1 #"." :directory "--force"] [1 #"." "--partition" "7" "--force"]]}
   "confirm-copy"     {:cases [[1 #"." :directory "--force"]]}
   "verify"           {:cases (concat [[0 #"" :backup] [0 #"" :backup.gz] [0 #"" "-" :< :backup.gz] [1 #"." :directory]]
                                      (backup-cases '%))}
   "log"              {:cases [[1 #"." :directory] [1 #"." :missing]]}
   "replay"           {:cases [[1 #"." :whole "clojure.core/vector"] [1 #"." :directory "clojure.core/vector"]
                               [2 #"not found" :whole "no/such"]]}
   "load"             {:cases [[1 #"No node can be reached" :nobody :< :whole]
                               [1 #"Line 2" :server :< :cut-in-a-line]
                               [0 #"expiry time has passed" :server :< :expired]]}
   "version"          {:cases [[2 #"Usage" "more"]]}
   "help"             {:cases [[2 #"Unknown command" "none"]]}})

(deftest every-command-has-a-row
  (is (= (set (keys @#'cli/commands)) (set (keys rows))) "Add a row with the ways in which the command fails.")
  (is (= [] (remove #((some-fn :calls :cases) (rows %)) (keys rows)))))

;; --- running a row

(defn- gzipped ^bytes [^bytes octets]
  (let [out (ByteArrayOutputStream.)]
    (with-open [zip (GZIPOutputStream. out)] (.write zip octets))
    (.toByteArray out)))

(defn- cut [^bytes octets] (Arrays/copyOf octets (- (alength octets) 5)))

(defn- with-files
  "Calls `f` with the paths of the [[inputs]], and of a backup of `store`."
  [store f]
  (clusters/with-directory
   (fn [directory]
     (let [whole    (let [out (ByteArrayOutputStream.)] (backup/save! store out) (.toByteArray out))
           contents (assoc inputs :backup whole, :backup.gz (gzipped whole), :cut-backup (cut whole)
                           :cut-backup.gz (cut (gzipped whole)))
           path     #(str (io/file directory (name %)))]
       (doseq [[k content] contents] (io/copy content (io/file (path k))))
       (.mkdir (io/file (path :directory)))
       (f (into {} (map (juxt identity path)) (concat (keys contents) [:directory :missing :output])))))))

(defn- in-a-process
  "`serve` and `load` end their JVM."
  [words input]
  (let [command (concat (process/java-with-library) ["-cp" (process/classpath) "quorate.cli.Main"] words)
        program (process/launch {} :command (concat ["sh" "-c" "exec \"$@\" <\"$0\"" (or input "/dev/null")] command))]
    (try [(process/wait-exit program 240) (process/err-text program)]
         (finally (process/kill-9 program)))))

(defn- in-this-process [url words ^String input]
  (let [before System/in]
    (try (System/setIn (ByteArrayInputStream. (if input (Files/readAllBytes (.toPath (File. input))) (byte-array 0))))
         (with-redefs [terminal/terminal? (constantly false)]
           ((juxt first last) (apply support/run url words)))
         (finally (System/setIn before)))))

(defn- run
  "`[status errors]` of `command` for the server at `url`."
  [url files command arguments]
  (let [[before [_ input & after]] (split-with #(not= :< %) (replace (assoc files :server url) arguments))
        words                      (concat (str/split command #" ") before after)]
    (if (#{"serve" "load"} command)
      (in-a-process words input)
      (in-this-process url words input))))

(defn- unused-url [] (str "http://127.0.0.1:" (first (clusters/free-ports 1))))

(defn- with-proxy
  "Calls `f` with the URL of a proxy that responds with `status`, and breaks the connection if it is 200."
  [status f]
  (let [server (HttpServer/create (InetSocketAddress. (InetAddress/getByName "127.0.0.1") 0) 0)]
    (.createContext server "/" (reify HttpHandler
                                 (handle [_ exchange]
                                   (.readAllBytes (.getRequestBody exchange))
                                   (.sendResponseHeaders exchange (int status) (if (= 200 status) 100 1))
                                   (doto (.getResponseBody exchange) (.write 32) .flush .close))))
    (.start server)
    (try (f (str "http://127.0.0.1:" (.getPort (.getAddress server))))
         (finally (.stop server 0)))))

(defn- check-calls
  "Checks that the commands that `applies?` to end with one of `statuses`, and a message."
  [url files applies? & statuses]
  (doseq [[command {:keys [calls] :as row}] rows
          :when (and calls (applies? row))
          :let  [[found errors] (run url files command calls)]]
    (is (and (some #{found} statuses) (not (str/blank? errors))) (str command ": " found " " errors))))

;; --- the failures

(deftest invalid-cut-and-incomplete-input-and-missing-objects
  (api/with-server [store {:keys [url] :as server}]
    (api/call server "PUT /k" :body "live")
    (with-files store
      (fn [files]
        (let [files (assoc files :nobody (unused-url), :port (str (first (clusters/server-ports 1))))]
          (doseq [[command {:keys [cases]}]    rows
                  [status pattern & arguments] cases
                  :let [[found errors] (run url files command arguments)]]
            (is (= [status true] [found (some? (re-find pattern errors))]) (str command " " arguments ": " errors))))
        (is (not-any? #(.exists (io/file (files %))) [:missing :output]))))
    (is (= "live" (api/text server "GET /k")) "an expired line replaces nothing")))

(deftest failed-requests
  (api/with-server [store {:keys [url]} nil {:admin-token api/admin}]
    (with-files store
      (fn [files]
        (testing "no server" (check-calls (unused-url) files any? 3))
        (testing "a cut response" (with-proxy 200 #(check-calls % files any? 3)))
        (testing "no majority" (with-proxy 503 #(check-calls % files any? 3)))
        (testing "an internal error" (with-proxy 500 #(check-calls % files any? 1 3)))
        (testing "no token" (check-calls url files (complement :public?) 1))
        (is (not (.exists (io/file (files :output)))))))))

(deftest one-server-of-several-cannot-compact
  (api/with-server [_ {:keys [url]}]
    (let [[status out] (support/run [(unused-url) url] "compact")]
      (is (= [3 true] [status (str/starts-with? out "Compacted")])))))

(deftest output-that-cannot-be-written
  (api/with-server [_ {:keys [url] :as server}]
    (api/call server "PUT /k" :body "v")
    (let [before System/out]
      (try (System/setOut (doto (PrintStream. (ByteArrayOutputStream.)) .close (.write 0)))
           (doseq [words [["get" "k"] ["keys"] ["export"] ["backup" "-"] ["token" "t" "--admin"] ["version"]]]
             (is (re-find #"output is incomplete" (second (in-this-process url words nil))) (str words)))
           (finally (System/setOut before))))))

(deftest a-cluster-without-room
  (doseq [layout [{} {:split-at [:m]}]]
    (api/with-server [store {:keys [url] :as server} (assoc layout :quota-bytes 100000)]
      (with-files store
        (fn [files]
          (kv/put!! store :junk (.repeat "x" 100000))
          (is (eventually #(= 507 (api/status server "PUT /k" :body "v") (api/status server "POST /_logs/l" :body "v")
                              (api/status server "POST /_queues/q" :body "v"))))
          (check-calls url files :adds? 1)
          (is (re-find #"^3 .*out of space.*delete data" (support/failure url "status")))
          (testing "a rolling restart can continue"
            (is (re-find #"^ok\nwarning: .*out of space" (support/output url "health")))
            (is (= [200 200] (map #(api/status server %) ["GET /_health" "GET /_ready"]))))
          (kv/delete!! store :junk)
          (is (eventually #(= 0 (first (support/run url "status")))))
          (is (= "ok" (support/output url "health"))))))))
