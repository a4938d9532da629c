(ns quorate.cli.history-test
  "`export --at` and `/_history`: the keys as they were."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli.support :refer [exported failure objects output run]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.ring.formats.times :as times]
            [quorate.spi :as spi]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.lang AutoCloseable)
           (java.time Instant)
           (java.util Random)))

(set! *warn-on-reflection* true)

(def ^:private retaining {:history-retention-ms 3600000, :session-ms 600000, :log-keep-entries 1})

(defn- put! [store k v]
  (:revision (kv/put!! (kv/raw store) k (.getBytes (str v) "UTF-8"))))

(defn- fill! [url directory n size]
  (let [file (io/file directory "keys.csv")]
    (spit file (str/join "\n" (cons "key,value" (for [i (range n)] (str "prod/" i "," (.repeat "v" size))))))
    (output url "import" file)))

(defn- moment
  "A time that is before all later entries."
  []
  (let [now (System/currentTimeMillis)]
    (is (eventually #(< now (System/currentTimeMillis))))
    (Instant/ofEpochMilli now)))

(defn- without-ttls [text]
  (str/replace text #"\"ttl_ms\":\d+" "\"ttl_ms\":0"))

(defn- past
  "The first response to `GET /_history` that is not a progress report."
  [server query]
  (first (remove #(= 202 (:status %)) (repeatedly 240 #(api/call server (str "GET /_history?" query))))))

(deftest a-deleted-prefix-comes-back-from-the-history
  (doseq [storage [:sled :fjall]]
    (api/with-server [store {:keys [url]} (assoc retaining :storage storage)]
      (clusters/with-directory
       (fn [directory]
         (let [saved    (io/file directory "saved")
               binary   (byte-array (range -128 128))
               deadline (.plusSeconds (Instant/now) 3600)]
           (fill! url directory 300 5000)
           (kv/compact!! store)
           (doseq [[k v] {[:users 4] {:name "\u00fc"}, "prod/typed" binary}]
             (kv/put!! store k v))
           (kv/put!! (kv/raw store) "prod/ttl" binary {:ttl-ms 9000000})
           (kv/put!! (kv/raw store) "prod/presence" binary {:while-alive? true})
           (kv/put!! store :offer 1 {:expires-at deadline})
           (q/put!! (q/queue store :mail) 1)
           (let [revision (put! store "prod/0" "changed")
                 before   (without-ttls (output url "export"))
                 time     (moment)]
             (output url "delete" "--prefix" "prod/")
             (kv/compact!! store)
             (let [[status out err] (run url "export" "--at" revision)]
               (is (= [0 true] [status (= before (without-ttls (str/trim out)))]))
               (is (= (str "Skipped 1 ephemeral key.\nExported 304 keys as of revision " revision ".\n") err)))
             (with-redefs [times/now #(.plusSeconds deadline 1)]
               (is (re-find #"^0 Skipped 1 key whose expiry"
                            (failure url "export" ":offer" "--keys" "edn" "--at" revision))))
             (let [[result] (objects url "export" "--prefix" "prod/" "--keys" "raw" "--at" time "--output" saved)]
               (is (= 301 (:exported result)))
               (is (<= revision (:revision result))))
             (is (= "Imported 301 keys." (output url "import" saved)))
             (is (true? (= before (without-ttls (output url "export")))))
             (is (<= 8000 (parse-long (output url "ttl" "prod/ttl")) 9010))
             (is (re-find #"\nHistory on a: since revision 0, 20" (output url "status")))
             (testing "a cut export fails, and leaves no file"
               (let [page spi/past-page
                     cut  (io/file directory "cut")]
                 (with-redefs [spi/past-page (fn [node at prefix after]
                                               (when after (raft/close store))
                                               (page node at prefix after))]
                   (is (= 3 (first (run url "export" "--at" revision "--output" cut)))))
                 (is (not (.exists cut))))))))))))

(deftest a-server-that-lacks-the-history-passes-the-export-on
  (with-open [cluster (qt/cluster 3 (merge api/patient retaining {:history-retention-ms 0}))]
    (let [[a b]            (map #(qt/node cluster %) ["a" "b"])
          old              (put! a "k" "old")
          new              (last (mapv #(put! a "k" %) (range 3)))
          _                (kv/compact!! a)
          [lacking having] (map #(:url (api/serve %)) [a b])
          [status out err] (run [lacking having] "export" "--at" old)]
      (is (= [0 ["{\"key\":\"k\",\"value\":\"old\"}"]] [status (rest (pop (str/split-lines out)))]) err)
      (is (re-find (re-pattern (str "^1 Revision " old " is too far back. .* begins at revision " new " .*--from"))
                   (failure lacking "export" "--at" old)))
      (is (= 410 (:status (past {:url lacking} (str "at=" old)))))
      (is (nil? (:history (raft/status a)))))))

(deftest a-restored-store-has-no-history-from-before-its-backup
  (clusters/with-directory
   (fn [directory]
     (let [[file data] (map #(io/file directory %) ["backup" "data"])
           old         (api/with-server [store _ retaining]
                         (let [revision (put! store "k" "saved")]
                           (backup/save! store file)
                           revision))]
       (backup/restore! file data)
       (with-open [^AutoCloseable store (kv/open (merge api/patient retaining
                                                        {:this-server "a", :servers ["a"], :log-directory data}))]
         (let [url      (:url (api/serve store))
               revision (put! store "k" "new")]
           (is (re-find #"^1 .* is too far back" (failure url "export" "--at" old)))
           (is (= [{:key "k", :value "saved"}] (exported url "--at" (dec (long revision)))))))))))

(deftest a-token-reads-in-the-past-only-what-it-may-read-now
  (api/with-server [store server retaining {:admin-token api/admin}]
    (let [reader   (api/with-token server {:name "reader", :read ["prod/"]})
          _        (api/with-token server {:name "former", :admin true})
          _        (kv/put!! store "prod/typed" 1)
          at       (str "at=" (last (mapv #(put! store % 1) ["prod/a" "secret"])))
          keys-for #(mapv :key (:keys (:json (past %1 (str at %2)))))]
      (api/call server "DELETE /_tokens/former")
      (is (= ["prod/a"] (keys-for reader "&prefix=prod/")))
      (is (= ["prod/a"] (keys-for reader "&prefix=prod/&cursor=AA")) "a cursor does not widen the prefix")
      (doseq [query ["" "&prefix=secret" "&prefix=_tokens/" "&prefix=prod/&keys=text"]]
        (is (= 403 (:status (past reader (str at query)))) query))
      (is (= [["prod/a" "secret"] []] (map #(keys-for server %) ["" "&prefix=_"])))
      (api/call server "DELETE /_tokens/reader?force=true")
      (is (= 401 (:status (past reader (str at "&prefix=prod/")))))))
  (testing "without retention, it reads no deleted value"
    (api/with-server [store server nil {:admin-token api/admin}]
      (let [query (str "prefix=k&at=" (put! store "k" 1))]
        (is (= [200 403] (map #(:status (past % query)) [server (api/with-token server {:read ["k"]})])))))))

(deftest what-cannot-be-exported-is-explained
  (api/with-server [store {:keys [url]} retaining]
    (put! store "k" 1)
    (are [pattern words] (re-find pattern (apply failure url "export" "--at" words))
      #"^1 .*in the future.* begins at revision 0"   ["99999999"]
      #"^1 2999-.*in the future"                     ["2999-01-01T09:00:00+02:00"]
      #"^1 20.*too far back.* begins at revision 0"  ["10 minutes ago"]
      #"^1 at must be a revision.*not \"yesterday\"" ["yesterday"]
      #"^2 .*not both"                               ["1" "--from" "file"]))
  (api/with-server [store {:keys [url]} (assoc retaining :replicas 1, :raw-split-at ["m"])]
    (put! store "k" 1)
    (is (re-find #"^1 A partitioned store .* export --from BACKUP" (failure url "export" "--at" "1")))
    (is (nil? (:history (raft/status store))))))

(deftest past-times-are-parsed-or-refused
  (let [now    (Instant/parse "2030-01-31T09:00:00Z")
        random (Random. 74)]
    (are [text seconds] (= (.minusSeconds now seconds) (times/past text now))
      "10 minutes ago" 600, "1 Hour ago" 3600, "1h30m ago" 5400, "2 days 5 s ago" 172805
      "2030-01-31T10:00:00 02:00" 3600, "2030-01-31 10:00:00+02:00" 3600, "2030-01-31 10:00:00 02:00" 3600)
    (is (= 17 (times/past "17" now)))
    (dotimes [_ 2000]
      (let [parts ["1" "999999999" "0" " " "d" "minutes" "m" " ago" "-" "." "2030-01-31T" "09:00:00" "Z"]
            text  (str/join (repeatedly (.nextInt random 7) #(parts (.nextInt random (count parts)))))
            at    (try (times/past text now) (catch ExceptionInfo e (:status (ex-data e))))]
        (is (if (inst? at) (and (pos? (inst-ms at)) (not (.isAfter ^Instant at now))) (nat-int? at)) text)))))
