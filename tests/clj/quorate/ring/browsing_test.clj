(ns quorate.ring.browsing-test
  "Tree listings, export and import, and deleting by prefix."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [clojure.test.check.generators :as gen]
            [quorate.clusters :as clusters]
            [quorate.impl.futures :refer [then then-compose]]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.ring.api :as api :refer [call data status text with-server with-shared-server]]
            [quorate.ring.api.catalog :as catalog]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.json :as json]
            [quorate.ring.store.scans :as scans]
            [quorate.spi.inspection :as inspection]
            [quorate.test :as qt]
            [quorate.tools.http :refer [escaped]])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)

(use-fixtures :once api/share-server)

(defn- put-all! [store ks]
  (run! deref (mapv #(kv/put! store % (byte-array 1)) ks)))

(defn- level
  "`[keys prefixes]` of one level of the tree."
  [http query]
  (let [pages (api/pages http (str "GET /_keys?" query))]
    [(map #(:key % (:key_base64 %)) (mapcat :keys pages)) (map :prefix (mapcat :prefixes pages))]))

(defn- leaves [http query prefix]
  (let [[ks prefixes] (level http (str query "&prefix=" (escaped prefix)))]
    (is (= [ks prefixes] [(distinct ks) (distinct prefixes)]))
    (into (set ks) (mapcat #(leaves http query %)) prefixes)))

(deftest the-tree-folds-strings-and-vectors
  (with-shared-server [store http]
    (put-all! (kv/raw store) ["a" "a/" "a/b/c" "a/d" "a0" "é/é/x" (byte-array (concat [97 47] (repeat 20 -1)))])
    (put-all! store ["a::b" "a:c" :k [:users] [:users 1] [:users 1 :x] ["a" 1] ["a\u0000" 1]])
    (l/acquire!! store :hidden)
    (doseq [limit [1 100]]
      (are [query expected] (= expected (level http (str query "&limit=" limit)))
        "delimiter=/"                          [["a" "a0"] ["a/" "é/"]]
        "delimiter=/&prefix=é/"                [[] ["é/é/"]]
        "delimiter=::&keys=text"               [["a:c"] ["a::"]]
        "delimiter=:&keys=edn"                 [[":k" "[:users]"] ["\"a:\"" "[\"a\"]" (pr-str ["a\u0000"]) "[:users]"]]
        "delimiter=/&keys=edn&prefix=[:users]" [["[:users]" "[:users 1]"] ["[:users 1]"]]))
    (is (= 400 (status http "GET /_keys?delimiter=")))))

(deftest an-incomplete-prefix-finds-the-keys-that-continue-it
  (with-shared-server [store http]
    (put-all! store [:co :conf :config :conf/a :confs/a ["u" "ada" 1] ["u" "adam"] ["u" "ben"] [[:a :bc] 1] [:quota 1]])
    (l/acquire!! store :reserved)
    (are [query expected] (= expected (level http (str "keys=edn&limit=1&" query)))
      "incomplete=text&prefix=:conf"                    [[":conf" ":config"] []]
      "incomplete=namespace&prefix=:conf"               [[":conf/a" ":confs/a"] []]
      "incomplete=text&prefix=[\"u\" \"ad\"]&delimiter=/" [["[\"u\" \"adam\"]"] ["[\"u\" \"ada\"]"]]
      "incomplete=text&prefix=[[:a :b]]"                [["[[:a :bc] 1]"] []]
      "incomplete=namespace&prefix=[:quo]"              [[] []]
      "incomplete=namespace&prefix=[:quorate.locks]"    [[] []])
    (doseq [request ["GET /_keys?incomplete=text&prefix=a" "GET /_keys?keys=edn&incomplete=yes&prefix=:a"
                     "GET /_keys?keys=edn&incomplete=text" "GET /_keys?keys=edn&incomplete=text&prefix=[1]"
                     "DELETE /_keys?keys=edn&incomplete=text&prefix=:co"]]
      (is (= 400 (status http request)) request))))

(deftest a-tree-page-does-not-read-its-folders
  (with-shared-server [store http]
    (doseq [[view query key-of] [[(kv/raw store) "" #(str %1 "/" %2)] [store "&keys=edn" vector]]
            :let [seen (atom 0), page scans/page]]
      (kv/txn!! view {:then (for [folder (range 3), n (range 1000)] [:put (key-of folder n) (byte-array 0)])})
      (with-redefs [scans/page (fn [& args] (then (apply page args) #(do (swap! seen + (count (:entries %))) %)))]
        (is (= 3 (count (second (level http (str "delimiter=/" query)))))))
      (is (< 0 @seen 50)))))

(deftest trees-and-deletes-span-partitions
  (with-open [cluster (clusters/start 2 (assoc api/patient :replicas 1, :split-at [[:a 1]], :raw-split-at ["a/b"]))]
    (let [store (qt/node cluster "a")
          http  (api/serve (qt/node cluster "b") :admin-token api/admin)
          word  (gen/fmap str/join (gen/vector (gen/elements "ab/é") 1 5))
          raw   (set (gen/generate (gen/vector word 50) 10 1))
          typed (set (gen/generate (gen/vector (gen/one-of [word (gen/vector (gen/elements [:a 0 1 nil [1]]) 0 3)]) 50)
                                   10 2))
          user  (api/with-token http {:read ["a"]})]
      (put-all! (kv/raw store) raw)
      (put-all! store typed)
      (q/put!! (q/queue store :jobs) 1)
      (is (= raw (leaves http "delimiter=/&limit=2&ttl=true" "")))
      (is (= (set (map pr-str typed)) (leaves http "delimiter=/&limit=2&keys=edn&ttl=true" "")))
      (is (= {:deleted (count raw), :more false} (data http "DELETE /_keys?all=true")))
      (is (= {:deleted (count typed), :more false} (data http "DELETE /_keys?all=true&keys=edn")))
      (is (= [] (:keys (data user "GET /_keys?prefix=a"))) "tokens survive")
      (is (= [1] (map :ready (:details (data http "GET /_queues?keys=edn&details=true")))) "and so do jobs"))))

(deftest deleting-by-prefix-respects-rights-and-fences
  (with-server [store http nil {:admin-token api/admin}]
    (put-all! (kv/raw store) (into ["a" "b/1"] (map #(str "a/" %)) (range 1100)))
    (put-all! store [["a" 1] ["a\u0000" 1]])
    (let [user   (api/with-token http {:read [""], :write ["a/"]})
          ticket (:ticket (data http "POST /_locks/l?ttl=600"))]
      (call http (str "DELETE /_locks/l/" ticket))
      (are [expected who query] (= expected (status who (str "DELETE /_keys" query)))
        400 http "", 400 http "?prefix=", 400 http "?prefix=a&all=true", 410 http (str "?prefix=a&while=" ticket)
        403 user "?prefix=a", 403 user "?all=true", 403 user "?prefix=a/&keys=text")
      (is (= [{:prefix "a/", :writable true} {:prefix "b/", :writable false}]
             (:prefixes (data user "GET /_keys?delimiter=/&rights=true"))))
      (is (= {:deleted 0, :more false} (data http "DELETE /_keys?prefix=_tokens")))
      (let [{:keys [next] :as result} (data user "DELETE /_keys?prefix=a/&limit=2")]
        (is (= {:deleted 2, :more true} (dissoc result :next)))
        (call user "PUT /a/" :body "before the cursor")
        (is (= {:deleted 1098, :more false} (data user (str "DELETE /_keys?prefix=a/&cursor=" next))))
        (is (= {:deleted 1, :more false} (data user "DELETE /_keys?prefix=a/"))))
      (is (= ["a" "b/1"] (first (level user ""))))
      (is (= 1 (:deleted (data http "DELETE /_keys?keys=edn&prefix=[\"a\"]")))))))

(deftest a-listing-loads-again-with-its-ttls-and-bytes
  (with-server [store http nil {:admin-token api/admin}]
    (doseq [[view query odd-key] [[(kv/raw store) "keys=raw" (byte-array [-1 0])] [store "keys=edn" (keyword "a b")]]
            :let [at (Instant/parse "2999-01-01T00:00:00.123Z")]]
      (kv/put!! view odd-key (byte-array [-2 0 1]))
      (kv/put!! view "ttl" (byte-array 0) {:ttl-ms 36000000})
      (kv/put!! view "at" (byte-array 0) {:expires-at at})
      (kv/put!! view "session" (byte-array 0) {:while-alive? true})
      (let [lines (map json/write (:keys (data http (str "GET /_keys?values=true&ttl=true&" query))))]
        (is (= 4 (:deleted (data http (str "DELETE /_keys?all=true&" query)))))
        (is (= [3 1] ((juxt :written :skipped) (data http (str "POST /_keys?" query) :body (str/join "\n" lines))))))
      (is (= [-2 0 1] (vec (:value (kv/get!! view odd-key)))))
      (is (= [{} {:expires-at at} nil] (map #(kv/ttl!! view %) [odd-key "at" "session"])))
      (is (<= 30000000 (:ttl-ms (kv/ttl!! view "ttl")) 36000000)))
    (testing "key_base64 reaches no more than key"
      (let [user     (api/with-token http {:write ["a"], :write_edn ["a"]})
            token    (.getBytes "_tokens/x")
            internal (concat [1 0x30 0x21 2] (.getBytes "quorate.locks") [0 120 0 0])]
        (are [expected who keyspace k] (= expected (status who (str "POST /_keys?keys=" keyspace)
                                                           :body {:key_base64 (values/base64 (byte-array k))
                                                                  :value      ""}))
          400 http "raw" token, 400 http "edn" (cons 2 token), 400 http "edn" internal
          400 http "edn" [], 400 http "edn" [2 0x20 97 0], 400 http "edn" [1 2 2], 400 http "text" [1 2]
          400 http "edn" (cons 1 (repeat 50000 0x30))
          200 user "raw" [97 -1], 403 user "raw" [98], 200 user "edn" [1 0x20 97 0], 403 user "edn" [1 0x20 98 0])))))

(deftest common-clients-are-understood-or-told-why-not
  (with-shared-server [store http]
    (is (= 201 (status http "PUT /k?ttl=3000.0" :body "v")))
    (is (= ["v"] (map :value (:keys (data http "GET /_keys?values=True")))))
    (is (= 200 (status http "POST /_txn" :body {:then [{:put "k", :value "w", :ttl 6000.0}]})))
    (is (< 3000000 (:ttl-ms (kv/ttl!! (kv/raw store) "k"))))
    (is (str/includes? (text http "PUT /k" :headers {"If-Match" "W/\"3\""}) "without it"))
    (is (= 415 (status http "PUT /k" :headers {"Content-Encoding" "gzip"})))
    (doseq [body ["[{\"key\":\"a\",\"value\":\"b\"}]" "[\n{}\n]" "{\n\"key\": \"a\"\n}"]]
      (is (str/includes? (text http "POST /_keys" :body body) "one object on each line")))))

(deftest an-empty-edn-prefix-deletes-nothing-without-all
  (with-shared-server [store http]
    (put-all! store ["a" [:a] :a])
    (doseq [prefix ["nil" "[]" "()" "\"\"" "[ ,]" "#_1 nil"]]
      (is (= 400 (status http (str "DELETE /_keys?keys=edn&prefix=" prefix))) prefix))
    (is (= [1 2] (mapv #(:deleted (data http (str "DELETE /_keys?keys=edn&all=true&prefix=" %))) ["[]" "nil"])))))

(deftest a-listed-value-has-the-expiry-of-its-own-write
  (with-shared-server [store http]
    (doseq [[view space] [[(kv/raw store) "raw"] [store "text"]]
            :let [page      scans/page
                  overwrite (fn [found] (then (kv/put! view "k" (.getBytes "new")) (constantly found)))]]
      (kv/put!! view "k" (.getBytes "old") {:ttl-ms 3600000})
      (let [listed (with-redefs [scans/page #(then-compose (apply page %&) overwrite)]
                     (:keys (data http (str "GET /_keys?values=true&ttl=true&keys=" space))))]
        (is (= [{:key "k", :value "new", :revision (:mod-revision (kv/get!! view "k"))}] listed))))))

(deftest a-search-for-names-has-a-deadline
  (with-server [store http nil {:admin-token api/admin}]
    (run! #(q/put!! (q/queue store %) 1) ["a" "b" "c"])
    (with-redefs [catalog/search-ns (constantly 0)]
      (is (= [[] [] ["c"]] (map :queues (api/pages http "GET /_queues?contains=c"))))
      (testing "and no cursor reveals a hidden name"
        (let [narrow (api/with-token http {:read ["_queues/a"]})
              cursor (request/encode-cursor (inspection/position "a"))]
          (is (= {:queues ["a"], :next cursor} (data narrow "GET /_queues")))
          (is (= 503 (status narrow (str "GET /_queues?cursor=" cursor)))))))))

(defrecord Order [id])
(defrecord Wide [a b c d e f g h i j])

(deftest records-keep-their-bytes
  (with-shared-server [store http]
    (let [leaves (gen/elements [\{ \} \" \; \\ "#a.B{" "}\"\\" 'a#b.C :k (apply ->Wide (range 10))
                                (tagged-literal 'my.Order {:id 1})])
          nested (gen/recursive-gen #(gen/one-of [(gen/fmap ->Order %) (gen/vector %) (gen/set %) (gen/map % %)])
                                    leaves)
          value  (into [(->Order (.repeat "\"x" 20000)) (apply ->Wide (range 10)) (set (map ->Order (range 20)))]
                       (map #(gen/generate nested 8 %))
                       (range 100))
          same?  #(:succeeded? (kv/txn!! store {:if [[:value % value]]}))]
      (kv/put!! store :original value)
      (let [[entry] (:keys (data http "GET /_keys?keys=edn&values=true"))]
        (call http "POST /_keys?keys=edn" :body (assoc entry :key ":imported"))
        (call http "PUT /:saved?keys=edn" :edn (str "; {\n" (str/replace (:edn entry) ":id " ":id\n  ")))
        (is (= [true true true] (map same? [:original :imported :saved])))))))

(deftest a-cursor-that-is-too-long-names-a-limit-that-fits
  (with-shared-server [store http]
    (put-all! (kv/raw store) [(.repeat "a" 13000) (.repeat "b" 65535) "c"])
    (let [message   (text http (str "GET /_keys?cursor=" (:next (data http "GET /_keys?limit=1"))))
          [_ limit] (re-find #"HTTP_HEADER_BYTES\D+(\d+)" message)
          roomy     (api/serve store :limits {:header-bytes-max (parse-long limit)})]
      (is (= 3 (count (mapcat :keys (api/pages roomy "GET /_keys?limit=1"))))))))
