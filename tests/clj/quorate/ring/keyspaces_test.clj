(ns quorate.ring.keyspaces-test
  "HTTP and the CLI share data with Clojure and Java through `?keys=`."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [clojure.test.check :as check]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.ring.api :as api :refer [call data status text with-server with-shared-server]]
            [quorate.ring.client :refer [quorate]]
            [quorate.ring.json :as json]
            [quorate.ring.servers :as servers]
            [quorate.test :as qt]
            [quorate.tools.http :refer [escaped]])
  (:import (java.time LocalDate)
           (java.util Base64 Optional)
           (java.util.function Function)
           (quorate.java Codec DataOption Entry HttpApi KvStore PutOption Quorate TestCluster)))

(set! *warn-on-reflection* true)

(use-fixtures :once api/share-server)

(defrecord Point [x y])

(defn- value [store k] (:value (kv/get!! store k)))

(defn- all-keys [http query]
  (->> (iteration #(data http (str "GET /_keys?" query (some->> % (str "&cursor=")))) :kf :next, :vf :keys)
       (into [] (comp cat (map :key)))))

(deftest http-and-clojure-share-atoms-and-maps
  (with-shared-server [store http]
    (let [config (d/atom store :config {:workers 4})
          users  (d/map store :users)
          after  (:next (data http "GET /_changes?keys=edn"))]
      (swap! users assoc 42 (->Point 1 (LocalDate/of 2030 1 31)))
      (is (= ["application/edn" "{:workers 4}"] ((juxt :type :text) (call http "GET /:config?keys=edn"))))
      (is (= 201 (status http "PUT /:config?keys=edn" :edn "{:workers 5}")))
      (is (= 201 (status http "PUT /[:users 43]?keys=edn&ttl=600" :edn (text http "GET /[:users 42]?keys=edn"))))
      (is (pos? (:ttl_ms (data http "GET /_ttl/[:users 43]?keys=edn"))))
      (is (= ["[:users 42]" "[:users 43]"] (all-keys http "keys=edn&limit=1&prefix=[:users]")))
      (is (= 204 (status http "DELETE /[:users 42]?keys=edn")))
      (is (= [{:workers 5} {43 (->Point 1 (LocalDate/of 2030 1 31))}] (map #(deref % 60000 nil) [config users])))
      (let [changes (str "GET /_changes?keys=edn&after=" after "&prefix=")]
        (is (= [["put" "[:users 42]"] ["put" "[:users 43]"] ["delete" "[:users 42]"]]
               (map (juxt :type :key) (:changes (data http (str changes "[:users]"))))))
        (kv/put!! store :configuration 1)
        (is (= ["{:workers 5}"] (map :edn (:changes (data http (str changes ":config"))))))
        (is (str/includes? (text http (str changes ":config") :headers {"Accept" "text/event-stream"})
                           "event: put\ndata: {\"key\":\":config\"")))
      (let [if-match {"If-Match" (str \" (:mod-revision (kv/get!! store :config)) \")}]
        (is (= [201 412] (mapv #(status http "PUT /:config?keys=edn" :edn %, :headers if-match) ["nil" "1"])))
        (is (= "nil" (text http "GET /:config?keys=edn")))))
    (testing "appended values, and keys that EDN cannot express"
      (kv/txn!! store {:then [[:append [:events] {:n 1}] [:put [:odd (keyword "a b")] 1]]})
      (is (= ["{:n 1}"] (map :edn (:keys (data http "GET /_keys?keys=edn&values=true&prefix=[:events]")))))
      (is (= [[:key_base64 :revision]] (map keys (:keys (data http "GET /_keys?keys=edn&prefix=[:odd]"))))))
    (testing "the command line"
      (let [run (partial quorate (:url http))]
        (run "put" "[:cli \"a/b\"]" "#{1}" "--keys" "edn")
        (run "put" "_x" "bytes" "--keys" "text")
        (run "put" "s" "\"text\"" "--keys" "text" "--value" "edn")
        (is (= [#{1} "bytes" "text"] [(value store [:cli "a/b"]) (slurp (value store "_x")) (value store "s")]))
        (is (= "[:cli \"a/b\"]" (run "keys" "[:cli]" "--keys" "edn")))
        (is (= "\"text\"" ((json/read (run "get" "s" "--keys" "text" "--json")) "edn")))
        (run "delete" "s" "--keys" "text")
        (is (= "_x" (run "keys" "--keys" "text")))))))

(deftest http-and-java-share-keys-maps-and-counters
  (with-open [cluster (TestCluster/start 1 (reify Function
                                             (apply [_ server]
                                               (.set (Quorate/kv server) "default-command-timeout" 60000))))]
    (let [^KvStore store (.node cluster "a")
          http           {:url (str (.url (.serve (HttpApi/of store) 0)))}
          cities         (.map store "cities" (Codec/text) (make-array DataOption 0))]
      @(.put store "from-java" (.getBytes "x") (make-array PutOption 0))
      (is (= ["application/octet-stream" "x"] ((juxt :type :text) (call http "GET /from-java?keys=text"))))
      (is (= "There is no such key. It exists with ?keys=text." (text http "GET /from-java")))
      (call http "PUT /from-http?keys=text" :body "y")
      (is (= "y" (slurp (.value ^Entry (.get ^Optional @(.get store "from-http"))))))
      (.put cities "ada" "London")
      (is (= "London" (text http "GET /[\"cities\" \"ada\"]?keys=edn")))
      (call http "PUT /[\"cities\" \"ben\"]?keys=edn" :body "Paris")
      (is (eventually #(= "Paris" (.get cities "ben"))))
      (call http "POST /_txn?keys=text" :body {:then [{:add "hits", :by 7}]})
      (is (eventually #(= 7 (.get (.counter store "hits"))))))))

(deftest any-listed-key-can-be-read-and-loaded-again
  (with-shared-server [store http]
    (let [scalar (gen/one-of [gen/string gen/keyword-ns gen/symbol gen/large-integer gen/ratio gen/uuid gen/char
                              gen/boolean (gen/double* {:NaN? false})])
          result (check/quick-check
                  40
                  (prop/for-all [k (gen/vector scalar 0 4), v gen/any-equatable]
                    (kv/put!! store k v)
                    (let [[entry] (:keys (data http "GET /_keys?keys=edn&values=true"))]
                      (and (= 204 (status http (str "DELETE /" (escaped (:key entry)) "?keys=edn")))
                           (= 200 (status http "POST /_keys?keys=edn" :body entry))
                           (= v (value store k))
                           (:existed? (kv/delete!! store k)))))
                  :seed 1, :max-size 20)]
      (is (:pass? result) result))))

(deftest transactions-compare-write-and-add
  (with-shared-server [store http]
    (let [txn {:if   [{:key ":state", :edn " :open "}]
               :then [{:put ":state", :edn ":closed"} {:add "[:n 1]"} {:add "[:n 1]", :by -3, :ttl 600}]
               :else [{:get ":state"}]}]
      (kv/put!! store :state :open)
      (is (= [{:existed true} {:sum 1} {:sum -2}] (:results (data http "POST /_txn?keys=edn" :body txn))))
      (is (= [":closed"] (map :edn (:results (data http "POST /_txn?keys=edn" :body txn)))))
      (is (pos? (:ttl-ms (kv/ttl!! store [:n 1])))))
    (are [expected query write] (= expected (status http (str "POST /_txn" query) :body {:then [write]}))
      409 "?keys=edn" {:add ":state"}
      400 "?keys=edn" {:add "[:n 1]", :by 1.5}
      400 "?keys=edn" {:add "[:n 1]", :by (inc' Long/MAX_VALUE)}
      400 "?keys=edn" {:put ":state", :edn "1", :value "1"}
      400 ""          {:add "n"}
      400 ""          {:put "n", :edn "1"})
    (is (= [:closed -2] (map #(value store %) [:state [:n 1]])))))

(deftest malformed-input-is-refused-and-nothing-is-stored
  (with-server [store http {:readers {'my/even #(do (assert (even? %)) %)}}]
    (doseq [edn ["" "{:a" "{:a 1 :a 2}" "1 2" "#=(+ 1 2)" "#uuid 1" "#inst \"x\"" "#quorate/bytes \"!\"" "#quorate/x 1"
                 "#quorate/instant 1" "#my/even 1" (str/join (repeat 50000 "["))]]
      (is (= [400 400 400]
             [(status http "PUT /k?keys=text" :edn edn)
              (status http "POST /_txn?keys=edn" :body {:then [{:put "1", :edn "1"} {:put "2", :edn edn}]})
              (status http "POST /_keys?keys=text" :body {:key "k", :edn edn})])
          (subs edn 0 (min 20 (count edn)))))
    (doseq [line ["PUT /{}?keys=edn" "PUT /[1?keys=edn" "PUT /k?keys=json" "PUT /k?keys=" "PUT /k?keys=edn&keys=text"
                  "PUT /_k?keys=text" "GET /metrics?keys=text" "GET /_keys?keys=edn&prefix={}"]]
      (is (= 400 (status http line)) line))
    (is (= 415 (status http "PUT /:k?keys=edn" :body "1"
                       :headers {"Content-Type" "application/x-www-form-urlencoded"})))
    (is (zero? (kv/count-keys!! store nil)))))

(deftest the-keys-of-locks-and-queues-stay-hidden
  (with-server [store http]
    (let [grants (mapv #(l/acquire!! store %) (range 3))]
      (run! #(kv/put!! store % 1) [[:a] [:z/z]])
      (doseq [limit [1 2 100]]
        (is (= ["[:a]" "[:z/z]"] (all-keys http (str "keys=edn&limit=" limit)))))
      (is (not (str/includes? (slurp (.decode (Base64/getUrlDecoder)
                                              (str (:next (data http "GET /_keys?keys=edn&limit=2")))))
                              "line")))
      (is (= ["[:a]" "[:z/z]"] (map :key (:changes (data http "GET /_changes?keys=edn&after=0")))))
      (doseq [method ["GET" "PUT" "DELETE"]]
        (is (= 400 (status http (str method " /" (pr-str (:entry (first grants))) "?keys=edn"))))))))

(deftest queues-and-logs-may-have-any-name
  (with-shared-server [store http]
    @(q/put! (q/queue store :mail) {:to "ada"})
    (is (str/includes? (:hint (data http "GET /_queues")) "?keys=edn"))
    (is (= {:queues [":mail"]} (data http "GET /_queues?keys=edn")))
    (is (= 204 (status http "POST /_queues/:mail/take?keys=text")) "the string \":mail\" is another queue")
    (let [job (call http "POST /_queues/:mail/take?keys=edn&wait=20")]
      (is (= "{:to \"ada\"}" (:text job)))
      (is (= [204 410] (repeatedly 2 #(status http (str "DELETE " (:location job)))))))
    (is (= 201 (status http "POST /_logs/[:events 1]?keys=edn" :edn ":x")))
    (is (= [[:events 1]] (q/logs store)))
    (is (= [":x"] (map :edn (:entries (data http "GET /_logs/[:events 1]?keys=edn")))))))

(deftest hints-name-only-data-that-exists
  (with-shared-server [store http]
    (l/acquire!! store :hidden)
    (is (nil? (:hint (data http "GET /_keys"))))
    (run! #(kv/put!! store % 1) [:config [:users 1] ["cities" "ada"]])
    (are [query hint] (= hint (:hint (data http (str "GET /_keys" query))))
      ""                        "There are keys with ?keys=edn."
      "?prefix=users"           "There are keys under the prefix [:users] with ?keys=edn."
      "?prefix=:users&keys=edn" "There are keys under the prefix [:users] with ?keys=edn."
      "?prefix=cities"          "There are keys under the prefix [\"cities\"] with ?keys=edn."
      "?prefix=other"           nil
      "?keys=edn"               nil)
    (call http "PUT /plain" :body "1")
    (are [line hint] (= [404 (str "There is no such key." hint "\n")] ((juxt :status :text) (call http line)))
      "GET /config"          " The key :config exists with ?keys=edn."
      "DELETE /[:users 1]"   " It exists with ?keys=edn."
      "GET /_ttl/:config"    " It exists with ?keys=edn."
      "GET /plain?keys=text" " It exists with ?keys=raw."
      "GET /conf"            nil
      "GET /[:users"         nil)))

(deftest raw-and-typed-keys-stay-distinct-and-need-their-own-rights
  (with-server [store http nil {:admin-token api/admin}]
    (let [old    (api/with-token http {:read [""], :write [""]})
          typed  (api/with-token http {:read-edn ["\"a\"" "[:users]"], :write-edn ["\"w\""], :queues [":mail"]})
          plain? #(= "There is no such key." (text %1 %2))]
      (run! #(kv/put!! store % :typed) ["a" "ab" "secret" [:users 1]])
      (call http "POST /_queues/:mail?keys=edn")
      (is (nil? (:hint (data old "GET /_keys"))))
      (run! #(call old (str "PUT /" %) :body "raw") ["a" "ar"])
      (is (= ["raw" ":typed" :typed] [(text old "GET /a") (text typed "GET /a?keys=text") (value store "a")]))
      (doseq [line ["GET /a?keys=text" "PUT /a?keys=text" "DELETE /\"a\"?keys=edn" "GET /_ttl/a?keys=text"
                    "GET /_keys?keys=text" "GET /_changes?keys=edn" "POST /_queues/:mail/take?keys=edn"
                    "GET /_logs/:l?keys=edn" "POST /_locks/a" "GET /_locks/a" "GET /_tokens?keys=edn"
                    "GET /_backup?keys=edn"]]
        (is (= 403 (status old line)) line))
      (is (= [{:queues []} {:queues []} {:queues [":mail"]}]
             [(data old "GET /_queues") (data old "GET /_queues?keys=edn") (data typed "GET /_queues?keys=edn")]))
      (doseq [line ["GET /a" "PUT /a?keys=text" "GET /secret?keys=text" "GET /_keys?keys=edn"
                    "GET /_queues/\"mail\"?keys=edn"]]
        (is (= 403 (status typed line)) line))
      (are [expected txn] (= [403 expected] (map #(status % "POST /_txn?keys=text" :body txn) [old typed]))
        200 {:if [{:key "a", :exists true}], :then [{:put "w", :edn "1"}]}
        403 {:if [{:key "w", :exists true}]}
        403 {:else [{:delete "a"}]}
        403 {:then [{:get "w"}]}
        403 {:then [{:add "w"}]}
        403 {:then [{:add "a2"}]})
      (is (= 403 (status typed "POST /_keys?keys=text" :body {:key "a", :value ""})))
      (is (= ["[:users 1]"] (all-keys typed "keys=edn&prefix=[:users]&cursor=AQ")) "a cursor cannot leave the prefix")
      (testing "hints reveal nothing that the token may not read"
        (is (= [true false] (map #(plain? % "GET /ab") [old http])))
        (is (= [true false] (map #(plain? % "GET /ar?keys=text") [typed http])))
        (is (plain? http (str "GET /\"_tokens/" (:name (last (:tokens (data http "GET /_tokens")))) "\"?keys=edn")))))))

(deftest anonymous-clients-reach-typed-keys-only-on-loopback
  (with-shared-server [store _]
    (kv/put!! store "a" 1)
    (doseq [[anonymous address headers allowed?] [[nil "127.0.0.1" {} false]
                                                  [:loopback "192.0.2.1" {} false]
                                                  [:loopback "127.0.0.1" {"x-forwarded-for" "192.0.2.1"} false]
                                                  [:loopback "127.0.0.1" {} true]]
            :let [server (servers/server store :anonymous-typed anonymous, :command-timeout-ms 50000)
                  ask    #(servers/ask server :get % :headers headers, :with {:remote-addr address})]]
      (is (= (repeat 3 (if allowed? 200 403)) (map (comp :status ask) ["/a?keys=text" "/_queues?keys=edn" "/_locks"])))
      (is (= allowed? (str/includes? (:text (ask "/a")) "keys=text"))))))

(deftest typed-keys-span-partitions
  (with-open [cluster (clusters/start 2 (assoc api/patient :replicas 1, :split-at ["m" [:users 5]]))]
    (let [store (qt/node cluster "a")
          http  (api/serve (qt/node cluster "b"))
          ks    ["a" "z" [:users 1] [:users 9] [:quorate/everywhere 1] [:z/z]]]
      (l/acquire!! store :hidden)
      (is (= {:written 6, :revision nil}
             (data http "POST /_keys?keys=edn"
                   :body (str/join "\n" (map #(json/write {:key (pr-str %), :edn "1"}) ks)))))
      (is (= (repeat 6 1) (map #(value store %) ks)))
      (is (= (map pr-str ks) (all-keys http "keys=edn")))
      (is (eventually #(str/includes? (text http "GET /z") "?keys=text")))
      (doseq [k ["a" "z"]
              :let [changes (str "GET /_changes?keys=text&prefix=" k), after (:next (data http changes))]]
        (kv/put!! store k 2)
        (is (= ["2"] (map :edn (:changes (data http (str changes "&wait=20&after=" after)))))))
      (is (str/includes? (text http "GET /_changes?keys=edn&prefix=[:users]&after=1") "split key [:users 5]"))
      (is (= [{:sum 3} {:sum 3}] (:results (data http "POST /_txn?keys=text" :body {:then [{:add "a"} {:add "z"}]}))))
      (let [fenced (str "?keys=edn&while=" (:ticket (data http "POST /_locks/l?ttl=600")))]
        (is (nil? (l/acquire!! store "l" {:timeout-ms 0})))
        (is (= [201 201] (map #(status http (str "PUT /" % fenced) :edn "3") [[:users 1] [:quorate/everywhere 1]])))))))
