(ns quorate.cli.commands-test
  "The commands for keys, queues, logs and locks, against real servers."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [quorate.cli.progress :as progress]
            [quorate.cli.support :refer [exported failure objects output run]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.load-stub :as stub]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.test :as qt])
  (:import (java.nio ByteBuffer)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store*)
(def ^:private ^:dynamic *url*)
(def ^:private ^:dynamic *path*)

(use-fixtures :once api/share-server)

(use-fixtures :each (fn [test]
                      (api/with-shared-server [store {:keys [url]}]
                        (clusters/with-directory
                         #(binding [*store* store, *url* url, *path* (io/file % "keys")]
                            (test))))))

(defn- ok [& words] (apply output *url* words))
(defn- object [& words] (first (apply objects *url* words)))

(defn- import! [text & words]
  (spit *path* text)
  (apply failure *url* "import" *path* words))

(defn- numbered [n]
  (str/join "\n" (cons "key,value" (for [i (range n)] (str "n/" i "," i)))))

(deftest keys-get-a-ttl-and-are-deleted-by-prefix
  (ok "put" "n" "v" "--ttl" 9000)
  (is (<= 8000 (parse-long (ok "ttl" "n")) 9010))
  (import! (numbered 2100))
  (kv/put!! *store* "n/1" 1)
  (is (= "none" (ok "ttl" "n/1")))
  (doseq [words (into [[] ["--prefix" ""] ["n" "--all"] ["--prefix" "" "--keys" "text"]]
                      (for [prefix ["" " " "nil" "[]" "\"\""]] ["--keys" "edn" "--prefix" prefix]))]
    (is (= 2 (first (apply run *url* "delete" words))) words))
  (is (= {:deleted 2100} (object "delete" "--prefix" "n/")))
  (is (= ["n" "Deleted 1 key." "" "n/1"] [(ok "keys") (ok "delete" "--all") (ok "keys") (ok "keys" "--keys" "text")])))

(defn- contents [store]
  (let [comparable #(if (bytes? %) (ByteBuffer/wrap %) %)]
    (for [view [store (kv/raw store)]]
      (into {} (map (juxt (comp comparable :key) (comp comparable :value))) (kv/entries view nil)))))

(deftest an-export-round-trips
  (let [raw    (kv/raw *store*)
        binary (byte-array (range -128 128))
        expiry (Instant/parse "2099-01-31T09:00:00Z")]
    (import! (numbered 1100))
    (doseq [[k v] {binary binary, "metrics" binary, "empty" (byte-array 0), "zeros" (byte-array 9)
                   "large" (doto (byte-array 6400000) (aset-byte 0 -1))}]
      (kv/put!! raw k v))
    (doseq [[k v] {[:users 42] {:name "\u001b\u00fc", :tags #{1.5M}}, "_text" binary, :none nil, "n/1" "typed"}]
      (kv/put!! *store* k v))
    (kv/put!! raw "session" binary {:ttl-ms 9000000})
    (kv/put!! *store* :offer 1 {:expires-at expiry})
    (let [expected (doall (contents *store*))]
      (kv/put!! *store* :presence 1 {:while-alive? true})
      (is (= [1111 1] ((juxt :exported :skipped) (object "export" "--output" *path*))))
      (is (= #{nil "text"} (set (map :keys (exported *url* "n/1")))))
      (with-open [other (qt/cluster 1 (assoc api/patient :replicas 1, :raw-split-at ["n/5"]))]
        (let [copy (qt/node other "a")]
          (is (= "Imported 1,111 keys." (output (:url (api/serve copy)) "import" *path*)))
          (is (true? (= expected (contents copy))))
          (is (<= 8000000 (:ttl-ms (kv/ttl!! (kv/raw copy) "session")) 9010000))
          (is (= {:expires-at expiry} (kv/ttl!! copy :offer))))))))

(deftest failed-transfers-leave-no-partial-result
  (is (re-find #"(?s)^1 Line 1502 has a field count.*Nothing was imported" (import! (str (numbered 1500) "\na,b,c"))))
  (is (= "" (ok "keys")))
  (spit *path* "before")
  (is (= 1 (first (run *url* "export" "[" "--keys" "edn" "--output" *path*))))
  (is (= ["before" ["keys"]] [(slurp *path*) (seq (.list (.getParentFile (io/file *path*))))]))
  (testing "but a small body limit is no failure"
    (spit *path* (str (numbered 100) "\nfull," (.repeat "x" 1024)))
    (output (:url (api/serve *store* :limits {:body-bytes-max 1024})) "import" *path*)
    (is (= 101 (count (str/split-lines (ok "keys")))))))

(deftest a-good-export-is-not-replaced-by-mistake
  (dotimes [_ 2]
    (ok "export" "none/" "--output" *path*))
  (ok "put" "k" "v")
  (ok "export" "--output" *path*)
  (let [good (slurp *path*)]
    (is (re-find #"^1 No keys .* is unchanged" (failure *url* "export" "none/" "--output" *path*)))
    (is (= good (slurp *path*)))
    (spit *path* good)
    (is (re-find #"^2 .* not a backup" (failure *url* "backup" *path*)))
    (is (true? (= good (slurp *path*)))))
  (testing "but a backup replaces an empty file, as from mktemp, and another backup"
    (spit *path* "")
    (dotimes [_ 2]
      (ok "backup" *path*))))

(deftest importing-a-backup-points-to-restore
  (ok "backup" *path*)
  (doseq [words [[] ["--strict"] ["--key-column" "k"]]]
    (is (re-matches #"1 Line 1 begins a backup; use quorate restore[ -~\n]*"
                    (apply failure *url* "import" *path* words)))))

;; The server counts the lines of a batch.
(deftest an-invalid-line-has-its-number-in-the-input
  (let [lines #(str "{\"key\":\"first\",\"value\":\"1\"}\n\n{\"key\":\":a\",\"edn\":\"1\",\"keys\":\"edn\"}\n\n"
                    "{\"keys\":\"edn\"," % "}\n")]
    (doseq [fields ["\"key\":\"[:a\",\"edn\":\"1\"" "\"key\":\":b\",\"edn\":\"1 2\""]]
      (is (re-find #"(?s)^1 Line 5 .*EDN.*Nothing was imported" (import! (lines fields)))))
    (is (= "" (ok "keys")))
    (testing "also if only the server can tell"
      (is (re-find #"^1 Line 5: Invalid EDN" (import! (lines "\"key\":\":b\",\"edn\":\"#uuid 1\"")))))))

(deftest the-loader-writes-json-lines-and-csv
  (doseq [text ["{\"key\": \":a\", \"edn\": \"[1]\", \"keys\": \"edn\"}\n{\"key\": \"b\", \"base64\": \"/w==\"}"
                "Value;Key;TTL\r\n\"x;\"\"y\";c d;9000\r\n"]]
    (is (= [0 {}] ((juxt :invalid-lines :errors) (stub/run-load text "--timeout" "60" *url*)))))
  (is (= [{:key "b", :base64 "/w=="} {:key "c d", :value "x;\"y"} {:key ":a", :edn "[1]", :keys "edn"}]
         (map #(dissoc % :ttl_ms) (exported *url*))))
  (is (parse-long (ok "ttl" "c d"))))

(deftest queues-and-dead-letters-are-managed
  (let [queue  (q/queue *store* :mail)
        mail   #(apply object %1 %2 ":mail" "--keys" "edn" %&)
        counts #((juxt :ready :delayed :dead) (mail "queues" "show"))]
    (dotimes [n 4]
      (mail "queues" "put" {:n n})
      (let [job (q/take!! queue)]
        (is (= {:n n} @job))
        (q/dead!! job "bounced")))
    (is (= ["added" "duplicate"] (repeatedly 2 #(:status (mail "queues" "put" 1 "--id" "x" "--delay" 9000)))))
    (is (re-find #"\n:mail +1 +0 +1 +0 +4 " (ok "queues" "--keys" "edn")))
    (is (= ["x"] (map :id (:jobs (mail "queues" "jobs" "--state" "delayed")))))
    (is (re-find #"bounced +\{:n 3\}" (ok "dead" "list" ":mail" "--keys" "edn")))
    (let [[one two] (map :ref (:jobs (mail "dead" "list")))]
      (is (= [{:retried 1} {:purged 1}] [(mail "dead" "retry" "--ref" one) (mail "dead" "purge" "--ref" two)]))
      (doseq [verb ["retry" "purge"], ref [one "" "nil"]]
        (is (not= 0 (first (run *url* "dead" verb ":mail" "--keys" "edn" "--ref" ref))) [verb ref])))
    (is (= [1 1 2] (counts)))
    (mail "queues" "cancel" "--id" "x")
    (is (= [{:purged 2} {:purged 1} [0 0 0]] [(mail "dead" "purge") (mail "queues" "purge") (counts)]))
    (mail "queues" "delete")
    (is (not (q/exists? queue)))))

(deftest queues-are-paused-and-configured
  (let [queue (q/queue *store* :flow)
        flow  #(apply object "queues" %1 ":flow" "--keys" "edn" %&)
        table #(ok "queues" % ":flow" "--keys" "edn")]
    (flow "configure" "--concurrency" 2 "--retry-jitter" "0.5" "--attempts" 9)
    (flow "configure" "--attempts" "default")
    (is (= [2 0.5 25] ((juxt :concurrency :retry-jitter :attempts) (q/options queue))))
    (is (= [2 2] (for [flags [[] ["--attempts" "many"]]] (first (apply run *url* "queues" "configure" "flow" flags)))))
    (doseq [k [7 7 8]]
      (flow "put" 1 "--key" k))
    (q/retry!! (q/take!! queue) {:delay-ms 3600000})
    (q/done!! (q/take!! queue))
    (flow "pause")
    (is (re-find #"BLOCKED +COMPLETED +FAILED +PAUSED\n:flow .* 1 +1 +1 +yes" (table "show")))
    (is (= ["delayed" "blocked"] (map :state (:jobs (flow "jobs" "--key" 7)))))
    (is (re-find #"delayed .* 7 +- +A retry was requested" (table "jobs")))
    (flow "resume")
    (is (re-find #" no\n" (table "show")))
    (q/schedule!! queue :digest 2 {:cron "0 3 1 1 *"})
    (is (re-find #"^\[:digest " (:ref (flow "run" ":digest" "--edn"))))
    (flow "delete")))

(deftest a-command-for-the-wrong-queue-succeeds-with-a-warning
  ;; `pause letters` used to create and pause the queue "letters" without a word, while :letters ran on.
  (run! #(q/put!! (q/queue *store* %) 1) [:letters "invoices"])
  (let [warning (fn [& words]
                  (let [[status _ err] (apply run *url* "queues" words)]
                    (is (= 0 status))
                    err))]
    (is (re-find #"no queue \"letters\".* Did you mean :letters \(with --keys edn\)\?" (warning "pause" "letters")))
    (is (re-find #"several queues.* Did you mean :letters" (warning "resume" "letters")))
    (doseq [words [["purge" "invocies"] ["resume" "invoice"] ["configure" "Invoyces" "--attempts" 2]]]
      (is (re-find #"no queue .*\"invoices\"" (apply warning words))))
    (is (re-find #"no queue :unlike .* queues list" (warning "pause" ":unlike" "--keys" "edn")))
    (is (= "" (warning "pause" "invoices"))))
  (run! #(q/delete!! (q/queue *store* %)) [:letters "letters" "invoices" "Invoyces" :unlike]))

(deftest logs-are-managed
  (let [log      (q/log *store* "events")
        entries  #(apply objects *url* "logs" "read" "events" %&)
        follower (future (entries "--follow" "--limit" 3))]
    (.close (q/reader log :audit))
    (run! #(ok "logs" "append" "events" %) ["a" "b" "c"])
    (let [[{:keys [id]} :as all] (entries)]
      (is (= ["a" "b" "c"] (map :value all) (map :value (deref follower 120000 nil))))
      (is (= ["b"] (map :value (entries "--after" id "--limit" 1))))
      (is (re-find #"\nevents +3 .* 1 +3" (ok "logs")))
      (is (re-find #"\n:audit .* 3" (ok "logs" "show" "events")))
      (ok "logs" "trim" "events" id)
      (is (= ["b" "c"] (map :value (entries)))))
    (ok "logs" "forget" "events" ":audit" "--edn")
    (is (empty? (q/readers log)))
    (ok "logs" "delete" "events")
    (is (not (q/exists? log)))))

(deftest stored-text-cannot-control-a-terminal
  (let [text  "a\u001b[2J\u009b\u202e\r\nforged"
        queue (q/queue *store* text)]
    (ok "put" text text)
    (ok "logs" "append" text text)
    (q/put!! queue text)
    (q/dead!! (q/take!! queue) text)
    (q/put!! queue text {:id text})
    (q/schedule!! queue text text {:every-ms 86400000})
    (l/acquire!! *store* text {:note text})
    (doseq [words [["keys"] ["export"] ["queues"] ["queues" "show" text] ["queues" "jobs" text] ["dead" "list" text]
                   ["queues" "schedules" text] ["logs"] ["logs" "show" text] ["logs" "read" text] ["locks"]
                   ["locks" "--long"] ["locks" text] ["keys" "--json"]]
            :let  [shown (apply ok words)]]
      (is (str/includes? shown "\\u001b[2J") words)
      (is (not (re-find #"[\e\u009b\u202e\r]|\nforged" shown)) (pr-str words)))))

(deftest compaction-reports-each-server
  (ok "put" "k" "v")
  (stub/with-server (constantly {:status 503, :text "Starting."})
    #(let [[status out err] (run [% *url*] "compact")]
       (is (= [3 (str "Compacting http://" % " failed. Starting.\n")] [status err]))
       (is (re-matches #"Compacted http\S+ from [\d.]+ \w+ to [\d.]+ \w+\.\n" out))))
  (are [text report] (= text (progress/line "Work" report 3))
    "Work  3 s"                                               nil
    "Work  1.0 KiB  2,000 keys  3 s"                          {:done 1024, :total 0, :keys 2000}
    "Work 2/3 (log)  [####............]  25% of 4.0 KiB  3 s" {:phase "log", :part 2, :parts 3, :done 1024
                                                               :total 4096}))
