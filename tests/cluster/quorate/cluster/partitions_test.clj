(ns quorate.cluster.partitions-test
  "Three servers with four partitions, each on one server: so most requests go to another."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.cli.requests :as requests]
            [quorate.cluster.conditions-test :as conditions]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.program :refer [quorate]]
            [quorate.cluster.table-test :as table]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.config :as config]
            [quorate.ring.json :as json]
            [quorate.tools.answers :as answers]))

(set! *warn-on-reflection* true)

(defn- data [server path & options]
  (json/read (:text (apply http/fetch server path options))))

(defn- post [server path & objects]
  (http/ask server "POST" path :body (str/join "\n" (map json/write objects))))

(defn- said [{:keys [status text]}]
  (str status " " text))

(defn- prints [expected [status output errors]]
  (is (= [0 expected] [status output]) errors))

(defn- pages [server & options]
  (vec (iteration #(apply data server (str "/_keys?limit=400" (some->> % (str "&cursor="))) options)
                  :kf #(get % "next"))))

(defn- keys-in [pages]
  (for [page pages, entry (get page "keys")] (get entry "key")))

(defn- single-keys-as-ever [server]
  (binding [table/*server* server, conditions/*servers* {"partitions" server}]
    (doseq [check [#'table/a-value-comes-back-byte-for-byte #'table/revisions-grow #'table/a-missing-key-is-404
                   #'table/a-deleted-key-is-gone
                   #'table/keys-have-slashes-and-any-letters #'conditions/preconditions-hold-or-answer-412]]
      ((:test (meta check))))))

(defn- several-keys [a b]
  (let [all (into ["g" "n/5"] (for [n (range 300), prefix ["A/" "b/" "n/" "z/"]] (str prefix n "x")))]
    (is (= "200 {\"written\":1202,\"revision\":null}\n"
           (said (apply post a "/_keys" (for [k all] {:key k, :value k})))))
    (is (= (sort all) (keys-in (pages b)))))
  (is (re-find #"^200 .*\"revision\":\d" (said (post a "/_keys" {:key "g", :value "1"} {:key "h", :value "1"}))))
  (is (re-find #"^200 \{\"succeeded\":true"
               (said (post a "/_txn" {:if [{:key "g", :value "1"}], :then [{:delete "h"}]}))))
  (is (re-find #"^200 \{\"succeeded\":true"
               (said (post a "/_txn" {:then [{:put "f", :value "1"} {:put "h", :value "1"}]}))))
  (is (= "200 1" (said (http/fetch b "/f")) (said (http/fetch b "/h"))))
  (is (= 200 (:status (post b "/_txn" {:if [{:key "h", :value "1"}], :then [{:delete "f"} {:delete "h"}]}))))
  (is (= 404 (:status (http/fetch b "/f")) (:status (http/fetch b "/h")))))

(defn- changes [[a b :as servers]]
  (let [path    "/_changes?prefix=h/"
        start   (get (data a path) "next")
        changed #(map (fn [change] (get change "key")) (get % "changes"))
        waiting (future (data b (str path "&wait=15&after=" start)))]
    (post a "/_txn" {:then [{:put "h/1", :value "v"} {:put "h/2", :value "v"}]})
    (is (= ["h/1" "h/2"] (changed @waiting)))
    (doseq [server servers]
      (is (= ["h/1" "h/2"] (changed (data server (str path "&wait=15&after=" start))))))
    (http/put a "/i" "beside the prefix")
    (is (= {"changes" [], "compacted" false} (dissoc (data b (str path "&after=" (get @waiting "next"))) "next")))
    (is (re-find #"event: put"
                 (:text (http/fetch a path :headers {"Accept" "text/event-stream", "Last-Event-ID" (str start)}))))
    (is (get (data a (str path "&after=999999")) "compacted")))
  (is (re-find #"^400 .* split key \"n/5\"" (said (http/fetch a "/_changes?prefix=n/&after=1"))))
  (let [after (get (data a "/_changes") "next")]
    (http/put a "/h/3" "v")
    (is (= ["h/3"] (map #(get % "key") (get (data b (str "/_changes?wait=15&after=" after)) "changes"))))
    (http/ask a "DELETE" "/h/3")))

(defn- watch-until
  "The output of `quorate watch`, which is stopped like a closed pipe once it has printed `lines` and saved its cursor."
  [run arguments lines]
  (let [printed? (atom false)
        flush!   #(if @printed?
                    (answers/stop 1 "The pipe was closed.")
                    (reset! printed? (<= (long lines) (count (str/split-lines (str *out*))))))]
    (with-redefs [answers/flush! flush!, requests/long-poll-seconds 1]
      (second (apply run arguments)))))

(defn- runbook
  "Carries out the manual's commands for watching through a split."
  [folder run]
  (let [[_ block] (re-find #"(?s)### Watch through a split.*?```sh\n(.*?)```" (slurp "docs/partitions.md"))
        file      (str folder "/users.cursor")
        commands  (for [line (str/split-lines block)]
                    (replace {"users.cursor" file} (rest (str/split (str/replace line #"\s+#.*" "") #" "))))
        changes   #(set (map second (re-seq #"\d+ (.*)" (watch-until run (last commands) 2))))]
    (doseq [command (butlast commands), :let [[status _ errors] (apply run command)]]
      (is (= 0 status) errors))
    (is (= #{"put users/1 Ada" "put users/7 Grace"} (changes)))
    (run "delete" "--prefix" "users/")
    (is (= #{"delete users/1" "delete users/7"} (into #{} (map str/trim) (changes))) "it resumes where it stopped")
    (is (re-find #"another key or prefix" (last (run "watch" "orders/" "--cursor-file" file))))
    (doseq [[text status] {"notes" 2, "correct-horse-battery-staple" 1}]
      (spit file text)
      (is (= [status text] [(first (run "keys" "users/" "--cursor-file" file)) (slurp file)])))))

(defn- queues [a b]
  (is (= 201 (:status (post a "/_queues/mail" 1)) (:status (post a "/_logs/events" 2))))
  (is (= "200 1" (said (post b "/_queues/mail/take?wait=15"))))
  (is (= "2" (get-in (data b "/_logs/events?wait=15") ["entries" 0 "value"]))))

(def ^:private layout ["REPLICAS" 1, "SPLIT_AT" "n/5, g,t%2Cu"])

(defn- backups [folder a run]
  (let [file (str folder "/all.backup")]
    (is (= 0 (first (run "backup" file))))
    (is (not-any? #(str/ends-with? % ".tmp") (.list (io/file folder "a/group-0/snapshots"))))
    (is (str/includes? (second (quorate 0 "verify" file)) "replicas 1, split at [\"g\" \"n/5\" \"t,u\"]"))
    (is (= 0 (first (quorate 0 "restore" file (str folder "/x")))))
    (let [[x] (nodes/start (apply nodes/named folder {"x" (first (clusters/server-ports 1))} "x" layout))]
      (is (= (keys-in (pages a)) (keys-in (pages x))))
      (is (= "2" (get-in (data x "/_logs/events?wait=15") ["entries" 0 "value"])))
      (is (= 201 (:status (http/put x "/z/new" "v"))))
      (process/kill-9 x))))

(defn- moves [server run]
  (doseq [[number to] {"1" "a", "2" "c", "3" "b", "4" "c"}]
    (prints (str "Partition " number " is pinned to " to ".\n") (run "move" number to)))
  (are [status path] (= status (:status (post server (str "/_partitions/" path))))
    404 "5/move?to=a", 400 "1/move", 400 "1/move?to=a,b", 409 "1/move?to=nobody")
  (is (eventually #(re-find #"(?s)\nc +2 +2 +no\n.*\n2 +\"g\" +\"n/5\" +c +c +\d+ +[\d.]+ \w*B +pinned\n"
                            (second (run "status")))))
  (is (= {"partition" 4, "from" "t,u", "to" nil, "servers" ["c"], "leader" "c", "joining" [], "leaving" []
          "pinned" true, "problems" []}
         (dissoc (get-in (data server "/_cluster") ["partitions" 3]) "keys" "bytes" "revision")))
  (is (str/includes? (second (run "add" "d")) " --replicas 1 --split-at g,n/5,t%2Cu"))
  (is (not (str/includes? (:text (http/fetch server "/_node")) "n/5")) "split keys need a token")
  (is (= 0 (first (run "unpin" "1")))))

(defn- other-partitions-do-not-join [folder ports]
  (let [env (nodes/named folder (assoc ports "d" (first (clusters/server-ports 1))) "d")]
    (doseq [other [{} {"REPLICAS" 1, "SPLIT_AT" "g"}]
            :let [config (config/from-env (update-vals (merge env other) str))]]
      (is (thrown-with-msg? clojure.lang.ExceptionInfo #"differs in REPLICAS or SPLIT_AT"
                            (cluster/learn (cluster/client config) config))))))

(defn- without-c [a run]
  (let [loading (future (post a "/_keys" {:key "b/0x", :value "v"} {:key "g", :value "v"}))]
    (is (eventually #(re-find #"^503 .*no leader.*: 2, 4\." (said (http/fetch a "/_health")))))
    (is (= 200 (:status (http/fetch a "/_alive")) (:status (http/fetch a "/b/1x"))))
    (is (str/includes? (second (run "status")) "c, partition 2, 4: "))
    (is (re-find #"^202 c is draining" (said (http/delete a "/_members/c"))))
    (is (= ["c"] (get (data a "/_cluster") "draining")))
    (is (re-find #"^503 The first 0 keys were written, and possibly" (said @loading)))))

(defn- tokens [a b]
  (let [before (pages b)
        make   (fn [content headers]
                 {"Authorization" (str "Bearer "
                                       (get (json/read (:text (http/ask a "POST" "/_tokens" :body (json/write content)
                                                                        :headers headers))) "token"))})
        admin  (make {:name "ops", :admin true} {})
        _      (is (eventually #(= 401 (:status (http/fetch a "/g")))))
        user   (make {:name "user", :read [""], :write [""]} admin)]
    (is (eventually #(= 403 (:status (http/ask b "POST" "/_partitions/1/unpin" :headers user)))))
    (is (= (map #(get % "next") before) (map #(get % "next") (pages b :headers user))) "no cursor names a token")))

(deftest every-request-works-or-says-why-not
  (nodes/with-folder
    (fn [folder]
      (let [ports (zipmap ["a" "b" "c"] (clusters/server-ports 3))
            [a b c :as servers] (apply nodes/start (map #(apply nodes/named folder ports % layout) ["a" "b" "c"]))
            run   (partial quorate (ports "a"))]
        (several-keys a b)
        (moves a run)
        (single-keys-as-ever a)
        (changes servers)
        (queues a b)
        (backups folder a run)
        (other-partitions-do-not-join folder ports)
        (testing "a server dies, and is removed once it has returned and given up its partitions"
          (let [before (keys-in (pages a))]
            (run "lead" "a")
            (process/kill-9 c)
            (without-c a run)
            (let [c (process/launch (:variables c))]
              (prints "c is no longer a member.\n" (run "remove" "c"))
              (process/kill-9 c))
            (nodes/wait-ready [a b])
            (is (= before (keys-in (pages b))))))
        (runbook folder run)
        (tokens a b)))))
