(ns quorate.cli.dumps-test
  "`quorate import` reads the dumps of etcd and Consul. They have the shapes that etcdctl 3.4 to 3.7 and Consul write."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [clojure.test.check.clojure-test :refer [defspec]]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.cli.support :refer [exported failure objects output run]]
            [quorate.clusters :as clusters]
            [quorate.common.chunks :as chunks]
            [quorate.common.input :as input]
            [quorate.ring.api :as api]
            [quorate.ring.json :as json]
            [quorate.test :as qt]
            [quorate.tools.answers :as answers]
            [quorate.tools.dumps :as dumps]
            [quorate.tools.entries :as entries]
            [quorate.tools.formats :as formats])
  (:import (clojure.lang ExceptionInfo)
           (java.io ByteArrayInputStream IOException)
           (java.util Base64)))

(set! *warn-on-reflection* true)

(defn- octets ^bytes [x]
  (if (string? x) (.getBytes ^String x "UTF-8") (byte-array (map unchecked-byte x))))

(defn- base64 [x]
  (.encodeToString (Base64/getEncoder) (octets x)))

(defn- kv [k v & {:as more}]
  (merge {"key" (base64 k), "create_revision" 2, "mod_revision" 3, "version" 1}
         (when (seq v) {"value" (base64 v)})
         more))

(defn- etcd [kvs & {:as more}]
  (json/write (merge {"header" {"cluster_id" 14841639068965178418N, "revision" 9}}
                     (when (seq kvs) {"kvs" kvs, "count" (count kvs)})
                     more)))

(defn- pair [k v & {:as more}]
  (merge {"key" k, "flags" 0, "value" (base64 v)} more))

(defn- indented
  "With a line break wherever `consul kv export` or jq has one."
  [text eol]
  (str/replace text #"\"(?:[^\"\\]++|\\.)*+\"|[\[{,]" #(if (str/starts-with? % "\"") % (str % eol "\t"))))

(defn- read-stream
  "The `:entries`, `:counts` and `:report` of a dump; or the message that refuses it; or nil for other input."
  [stream options]
  (let [{:keys [dump stream next-record]} (formats/open (input/utf-8 stream) (merge {:structured? true} options))
        found                             (atom [])]
    (if dump
      (try (let [findings (dumps/read! dump stream options #(swap! found conj (:entry %)))]
             {:entries @found, :counts (dumps/counts findings), :report (str/join "\n" (dumps/report findings))})
           (catch ExceptionInfo e (if (= 1 (answers/status-of e)) (ex-message e) (throw e))))
      (some-> next-record (apply []) :problem))))

(defn- parsed [text & {:as options}]
  (read-stream (ByteArrayInputStream. (octets text)) options))

(defn- in-pieces [^bytes all size]
  (let [from (ByteArrayInputStream. all)]
    (chunks/stream #(chunks/read-some from size))))

(defn- stored [{:strs [key_base64 value base64], k "key"}]
  [(seq (if k (octets k) (entries/decoded key_base64))) (seq (if value (octets value) (entries/decoded base64)))])

(def ^:private text-gen
  (gen/fmap str/join (gen/vector (gen/elements ["a" "/" "\"" "\\" "\n" "}" "flags" "\u0000" "\u00e0" "\ud834\udd1e"]))))

(def ^:private bytes-gen (gen/one-of [(gen/vector (gen/choose 0 255)) (gen/fmap (comp vec octets) text-gen)]))

(defspec every-byte-arrives-however-the-dump-is-saved-and-piped {:num-tests 150, :max-size 20, :seed 1}
  (prop/for-all [rows    (gen/vector (gen/tuple bytes-gen text-gen bytes-gen) 0 5)
                 consul? gen/boolean
                 eol     (gen/elements [nil "\n" "\r\n"])
                 [mark charset] (gen/elements [["" "UTF-8"] ["\ufeff" "UTF-8"] ["\ufeff" "UTF-16LE"]])
                 size    (gen/elements [1 7 65536])]
    (let [pairs (conj (mapv (fn [[binary text v]] [(if consul? (str "k" text) (cons 107 binary)) v]) rows) ["z" "v"])
          text  (if consul? (json/write (map #(apply pair %) pairs)) (etcd (map #(apply kv %) pairs)))
          saved (.getBytes (str mark (cond-> text eol (indented eol)) eol) ^String charset)]
      (= (map (partial mapv (comp seq octets)) pairs)
         (map stored (:entries (read-stream (in-pieces saved size) nil)))))))

(def ^:private samples
  [(etcd [(kv "a" "1") (kv [255] "" "lease" 7)] "more" true) (json/write [(pair "a" "1") (pair "b" "" "flags" 1)])])

(deftest a-truncated-dump-is-refused
  (doseq [[text format] (map vector samples ["etcd" "consul"])]
    (is (= [] (remove #(string? (parsed (subs text 0 %) :format format)) (range (count text)))))))

(deftest a-failure-to-read-is-not-blamed-on-the-json
  (let [read! #(dumps/read! "consul" % nil identity)]
    (is (thrown-with-msg? ExceptionInfo #"is not UTF-8" (read! (ByteArrayInputStream. (byte-array [91 34 -1 34 93])))))
    (is (thrown-with-msg? IOException #"^gone$" (read! (chunks/stream #(throw (IOException. "gone"))))))))

(defspec a-damaged-dump-is-read-or-refused-with-a-message {:num-tests 500, :seed 2}
  (prop/for-all [text  (gen/elements samples)
                 at    (gen/choose 0 300)
                 cut   (gen/choose 0 8)
                 piece (gen/elements ["" "\"" "null" "[" "{" "}" "]" "," ":" "1e999" "-" "{}" "\"\"" "\\ud800" "="])]
    (let [at    (mod at (count text))
          found (parsed (str (subs text 0 at) piece (subs text (min (count text) (+ (long at) (long cut))))))]
      (or (not (map? found)) (every? (comp first stored) (:entries found))))))

(deftest what-cannot-be-carried-over-is-counted
  (let [dump (etcd [(kv "a" "1") (kv "leased" "2" "lease" 7587869) (kv "leased too" "" "lease" "1") (kv "_x" "3")
                    (kv [95 255] "4") (kv "metrics" "5") (kv (.repeat "k" 65536) "6")
                    (kv "large" (.repeat "v" (* 8 1024 1024)))]
                   "more" true "count" 1010.0)
        {:keys [entries counts report]} (parsed dump)]
    (is (= [{"key" "a", "value" "1"}] entries))
    (is (= {:revisions 1, :leased 2, :reserved 3, :too-long 1, :too-large 1, :missing 1002} counts))
    (is (re-find #"(?s)8 of the 1,010 keys.*--limit.*2 keys with a lease, such as \"leased\"" report))
    (let [{:keys [entries counts]} (parsed dump :keyspace "text" :lease-ttl 60)]
      (is (= [["a" nil] ["leased" 60] ["leased too" 60] ["_x" nil] ["metrics" nil]]
             (map #(map % ["key" "ttl"]) entries)))
      (is (= [2 1] ((juxt :lease-ttl :binary) counts)))))
  (let [{:keys [entries counts report]}
        (parsed (json/write (for [item [(pair "dir/" "") (pair "flagged" "1" "flags" 18446744073709551615N)
                                        (pair "a/.lock" "" "flags" 3304740253564472344)
                                        (pair "b/.lock" "" "flags" 16210313421097357000N) (pair "k\uFFFD" "2")]]
                              (assoc item "namespace" "team"))))]
    (is (= [{"key" "dir/", "value" ""} {"key" "flagged", "value" "1"}] entries))
    (is (= {:flags 1, :locks 2, :mangled 1, :namespaces 2} counts))
    (is (re-find #"does not export sessions" report)))
  (doseq [text [(etcd []) "[]\n"]]
    (is (= {:entries [], :counts {}, :report ""} (parsed text)))))

(deftest what-would-be-misread-is-refused
  (are [text pattern] (re-find pattern (parsed text))
    (etcd [(kv "a" "") (kv "b" "")])                               #"--keys-only"
    (etcd [] "count" 5)                                            #"--count-only"
    "[{\"LockIndex\":0,\"Key\":\"a\",\"Value\":\"MQ==\"}]"         #"use consul kv export"
    (etcd [] "deleted" 1)                                          #"not the output of etcdctl get"
    (str (etcd []) "\n" (etcd []))                                 #"one dump at a time"
    (etcd [(kv "a" "1") (kv "b" "2" "ttl" 5)])                     #"^Entry 2 .*Unknown field"
    (etcd [(assoc (kv "a" "1") "value" "?")])                      #"^Entry 1 .*base64"
    (json/write [(pair "a" "1") (pair "a" "2" "partition" "eu")])  #"^Entry 2 .*separately"
    (str "Warning\n" (indented (second samples) "\n"))             #"--skip 1"
    (json/write (pair "a" "1"))                                    #"from Consul, whose values are base64"
    (json/write [(kv "a" "1")])                                    #"from etcd, whose values are base64"
    "[{\"key\": \"a\", \"value\": \"test\"}]"                      #"JSON document.*--format consul")
  (is (re-find #"use quorate import" (parsed (etcd []) :structured? false)))
  (is (nil? (parsed "{\"key\":\"flags\",\"value\":\"{\\\"header\\\":1}\"}")))
  (is (= [{"key" "a", "value" ""}] (:entries (parsed (etcd [(kv "a" "")]) :empty-values? true)))))

(deftest a-key-is-passed-on-before-the-rest-of-the-line-is-read
  (let [item   (octets (str (json/write (kv "k" (.repeat "v" 1000))) ","))
        served (atom 0)
        stream (chunks/stream #(if (= 1 (swap! served inc))
                                 (octets "{\"header\":{},\"kvs\":[")
                                 (when (< (long @served) 5000) item)))
        ahead  (atom 0)
        opened (formats/open stream {:structured? true})]
    (is (thrown-with-msg? ExceptionInfo #"truncated"
                          (dumps/read! (:dump opened) (:stream opened) nil
                                       #(swap! ahead max (- (long @served) (long (:number %)))))))
    (is (< 0 (long @ahead) 100))))

(defn- piping [text f]
  (let [before System/in]
    (System/setIn (ByteArrayInputStream. (octets text)))
    (try (f) (finally (System/setIn before)))))

(deftest dumps-are-imported-whole-or-not-at-all
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [url  (:url (api/serve (qt/node cluster "a")))
          many (mapv #(kv (str "n/" %) "v") (range 1500))]
      (output url "put" "n/0" "kept")
      (testing "also from a pipe"
        (doseq [[text pattern] {(subs (etcd many) 0 100000)          #"(?s)^1 .*truncated.*Nothing was imported"
                                (etcd (map #(dissoc % "value") many)) #"(?s)^1 .*--keys-only.*Nothing was imported"}]
          (is (re-find pattern (piping text #(failure url "import")))))
        (is (= [{:key "n/0", :value "kept"}] (exported url))))
      (testing "a permanent key that is left behind fails the command, but not the other keys"
        (let [text (etcd [(kv "_r" "2") (kv "e" "") (kv "l" "1" "lease" 5)])]
          (doseq [words [["import" "--dry-run"] ["import"]]]
            (is (re-find #"(?s)^1 .*reserved name.*\n.*\b1 permanent key of" (piping text #(apply failure url words)))))
          (is (= ["e" "n/0"] (map :key (exported url))))))
      (let [text (etcd [(kv [255] [0]) (kv "e" "") (kv "l" "1" "lease" 5)])]
        (is (= [{:imported 2, :skipped 1, :not_carried_over {:revisions 2, :leased 1}}]
               (piping text #(objects url "import"))))
        (is (= [{:key "e", :value ""} {:key "n/0", :value "kept"} {:key_base64 "/w==", :base64 "AA=="}]
               (exported url)))
        (is (re-find #"^0 .*1 key with a lease" (piping text #(failure url "import" "--dry-run"))))
        (piping text #(output url "import" "--lease-ttl" 9000))
        (is (<= 8000 (parse-long (output url "ttl" "l")) 9010)))
      (clusters/with-directory
       (fn [directory]
         (let [file (io/file directory "dump")]
           (testing "the largest key and value that are not skipped fit"
             (doseq [[keyspace length] {"raw" 65535, "text" 65533}]
               (spit file (json/write [(pair "big" (.repeat "v" (- (* 8 1024 1024) 69)))
                                       (pair (.repeat "k" length) "v")]))
               (is (= "Imported 2 keys." (output url "import" file "--keys" keyspace)))))
           (testing "a large value's key need not fit into a path"
             (spit file (json/write (for [k ["n\u0000ul" ".." (.repeat "k" 20000)]] (pair k (.repeat "v" 1100000)))))
             (is (= "Imported 3 keys." (output url "import" file))))
           (doseq [words [["--keys" "edn"] ["--lease-ttl" 1]]]
             (is (= 2 (first (apply run url "import" file words)))))))))))
