(ns quorate.cli.undo-test
  "Before and after a wrong delete: `delete --dry-run`, and `export --from` a backup."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli.lines :as lines]
            [quorate.cli.requests :as requests]
            [quorate.cli.support :refer [exported failure objects output run]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.released.fixtures :as fixtures]
            [quorate.ring.api :as api]
            [quorate.ring.formats.export-marks :as marks]
            [quorate.ring.formats.times :as times]
            [quorate.spi :as spi]
            [quorate.test :as qt]
            [quorate.tools.terminal :as terminal])
  (:import (java.lang AutoCloseable)
           (java.nio.file Files)
           (java.time Instant)
           (java.util Arrays)))

(set! *warn-on-reflection* true)

(def ^:private no-server "An export from a backup never connects." "localhost:1")

(defn- with-server [options f]
  (with-open [cluster (qt/cluster 1 (merge api/patient {:session-ms 600000} options))]
    (let [store (qt/node cluster "a")]
      (clusters/with-directory #(f store (:url (api/serve store)) %)))))

(defn- fill! [url directory n]
  (let [file (io/file directory "keys.csv")]
    (spit file (str/join "\n" (cons "key,value" (for [i (range n)] (str "prod/" i "," (.repeat "v" 1000))))))
    (output url "import" file)))

(deftest a-dry-run-counts-and-sends-no-delete
  (with-server nil
    (fn [store url directory]
      (fill! url directory 1200)
      (kv/put!! store "prod/typed" 1)
      (let [methods (atom #{})
            ask     requests/ask]
        (with-redefs [requests/ask (fn [context method & more]
                                     (swap! methods conj method)
                                     (apply ask context method more))]
          (is (= "Would delete 1,200 keys:\n  prod/0\n  prod/1\n  prod/10\n  prod/100\n  prod/1000\n  ..."
                 (output url "delete" "--prefix" "prod/" "--dry-run")
                 (output url "delete" "--all" "--dry-run")))
          (is (= [{:would_delete 1, :sample [{:key "prod/typed"}]}]
                 (objects url "delete" "--prefix" "prod" "--keys" "text" "--dry-run")))
          (is (= "Would delete 0 keys." (output url "delete" "--prefix" "none" "--dry-run")))
          (is (= "Would delete 1 key:\n  prod/7" (output url "delete" "prod/7" "--dry-run")))
          (is (= [1 2] (for [words [["none"] ["--prefix" ""]]] (first (apply run url "delete" "--dry-run" words))))))
        (is (= #{"GET"} @methods)))
      (is (= "Deleted 1,200 keys." (output url "delete" "--prefix" "prod/"))))))

(defn- without-ttls [text]
  (str/replace text #"\"ttl_ms\":\d+" "\"ttl_ms\":0"))

(defn- same-export? [url file & words]
  (let [[live saved] [(apply run url "export" words) (apply run no-server "export" "--from" file words)]]
    (and (= 0 (first live)) (= (update live 1 without-ttls) (update saved 1 without-ttls)))))

(deftest a-deleted-prefix-comes-back-from-a-backup
  (doseq [options [{:storage :sled} {:storage :fjall, :replicas 1, :raw-split-at ["prod/5"], :split-at [[:users 5]]}]]
    (with-server options
      (fn [store url directory]
        (let [[file saved] (map #(io/file directory %) ["backup" "saved"])
              binary       (byte-array (range -128 128))
              raw          (kv/raw store)]
          (fill! url directory 1200)
          (doseq [[k v] {binary binary, "metrics" binary, "empty" (byte-array 0), "_reserved" binary}]
            (kv/put!! raw k v))
          (doseq [[k v] {[:users 4] {:name "\u00fc"}, [:users 6] nil, "prod/1" binary, "_text" 1.5M}]
            (kv/put!! store k v))
          (kv/put!! raw "prod/ttl" binary {:ttl-ms 9000000})
          (kv/put!! store :offer 1 {:expires-at (Instant/parse "2099-01-31T09:00:00Z")})
          (kv/put!! store "prod/presence" 1 {:while-alive? true})
          (q/put!! (q/queue store :mail) 1)
          (backup/save! store file)
          (doseq [words [[] ["prod/1"] ["--prefix" "prod/p"] ["--keys" "text"] ["[:users]" "--keys" "edn"] ["_"]]]
            (is (apply same-export? url file words) (str options words)))
          (let [before (without-ttls (output url "export"))]
            (output url "delete" "--prefix" "prod/")
            (output no-server "export" "prod/" "--keys" "raw" "--from" file "--output" saved)
            (is (= "Imported 1,201 keys." (output url "import" saved)))
            (is (true? (= before (without-ttls (output url "export")))))
            (is (<= 8000 (parse-long (output url "ttl" "prod/ttl")) 9010))))))))

(deftest only-a-whole-backup-is-read
  (with-server nil
    (fn [store url directory]
      (let [[file damaged] (map #(io/file directory %) ["backup" "damaged"])
            deadline       (.plusSeconds (Instant/now) 3600)]
        (fill! url directory 300)
        (kv/put!! store "soon" 1 {:expires-at deadline})
        (backup/save! store file)
        (let [whole (Files/readAllBytes (.toPath (io/file file)))
              end   (- (alength whole) 30)]
          (doseq [octets [(Arrays/copyOf whole (int end))
                          (doto (aclone whole) (aset-byte end (bit-not (aget whole (int end)))))]
                  :let   [_ (io/copy octets damaged)
                          [status out err] (run no-server "export" "prod/0" "--from" damaged)]]
            (is (= [1 ""] [status out]))
            (is (re-find #"damaged" err))))
        (testing "from standard input"
          (let [before System/in]
            (with-open [in (io/input-stream file)]
              (System/setIn in)
              (try (with-redefs [terminal/terminal? (constantly false)]
                     (is (= ["prod/299"] (map :key (exported no-server "prod/299" "--from" "-")))))
                   (finally (System/setIn before))))))
        (testing "a key whose time has passed would delete its successor"
          (with-redefs [times/now #(.plusSeconds deadline 1)]
            (is (= [0 (str marks/header "\n" marks/end "\n") "Skipped 1 key whose expiry time has passed.\n"]
                   (run no-server "export" "soon" "--from" file)))))
        (doseq [[pattern words] {#"^2 .*directory" [directory]
                                 #"^2 .*overwrite" [file "--output" file]
                                 #"^2 .*a backup"  ["-" "--output" file]
                                 #"^1 .*missing"   [(io/file directory "missing")]
                                 #"^1 Invalid EDN" [file "[" "--keys" "edn"]}]
          (is (re-find pattern (apply failure no-server "export" "--from" words))))))))

(deftest a-line-that-has-expired-leaves-the-live-key-alone
  (with-server nil
    (fn [store url directory]
      (let [file  (io/file directory "old.jsonl")
            lines (str "{\"key\":\"licence\",\"value\":\"old\",\"expires_at\":\"2024-01-31T09:00:00Z\"}\n"
                       "{\"key\":\"offer\",\"value\":\"new\",\"expires_at\":\"2999-01-31T09:00:00Z\"}\n")
            raw   (kv/raw store)]
        (spit file lines)
        (output url "put" "licence" "renewed")
        (is (re-find #"^1 Skipped 1 key whose.*\n.*omit --strict.\nNothing was imported"
                     (failure url "import" file "--strict")))
        (is (nil? (kv/get!! raw "offer")))
        (is (= [0 "Imported 1 key.\n" "Skipped 1 key whose expiry time has passed.\n"] (run url "import" file)))
        (is (= {:written 1, :expired 1} (dissoc (api/data {:url url} "POST /_keys" :body lines) :revision)))
        (testing "only by the server's clock"
          (with-redefs [lines/omitted-as (constantly nil)]
            (is (= [{:imported 1, :skipped 0, :expired 1}] (objects url "import" file)))
            (is (re-find #"(?s)^1 .*expired after the input was checked" (failure url "import" file "--strict")))))
        (is (= ["none" "renewed"] [(output url "ttl" "licence") (slurp (:value (kv/get!! raw "licence")))]))))))

(deftest the-backups-of-every-release-give-what-a-restore-serves
  (doseq [release (fixtures/releases)]
    (fixtures/with-data
     release
     (fn [directory]
       (let [snapshot #(first (filter (fn [file] (str/ends-with? file ".snap"))
                                      (file-seq (io/file directory % "group-0/snapshots"))))
             backups  (group-by #(if (re-find #"(values|ledger)\.backup$" (str %)) :reducer :store)
                                (filter #(str/ends-with? % ".backup") (file-seq (io/file directory))))]
         (doseq [file  (cons (snapshot "kv-closed") (:store backups))
                 :let  [child (str (gensym "restored"))]]
           (backup/restore! file (io/file directory child))
           (with-open [^AutoCloseable store (kv/open (fixtures/config directory child (spi/backup-layout file)))]
             (let [[live saved] [(output (:url (api/serve store)) "export") (output no-server "export" "--from" file)]]
               (is (true? (and (< 2 (count (str/split-lines live)))
                               (= (without-ttls live) (without-ttls saved)))) (str file)))))
         (doseq [file (cons (snapshot "reducer") (:reducer backups))]
           (is (re-find #"^1 .*state of a reducer"
                        (failure no-server "export" "--from" file)))))))))
