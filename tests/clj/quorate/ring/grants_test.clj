(ns quorate.ring.grants-test
  "Typed grants in token records, in `/_tokens` and on the command line."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.kv :as kv]
            [quorate.ring :as ring]
            [quorate.ring.access :as access]
            [quorate.ring.client :as client]
            [quorate.ring.json :as json]
            [quorate.spi.tokens :as tokens]
            [quorate.test :as qt]
            [quorate.tools.http :as http])
  (:import (clojure.lang ExceptionInfo)
           (java.time LocalDate)))

(set! *warn-on-reflection* true)

(defn- grant [spec]
  (edn/read-string (tokens/record (assoc spec :token "secret"))))

(deftest a-grant-covers-its-keys-and-no-neighbours
  (are [spec covered others]
       (= covered (filter #(access/may-typed? (grant spec) :read (keys/encode kv-op/typed-space %))
                          (concat covered others)))
    {:read-edn ["a/"]}           ["a/" "a/b"]           ["a" ["a/"] :a]
    {:read-edn [["a"]]}          [["a"] ["a" 1]]        ["a" ["ab"] ["a\u0000"] [["a"]]]
    {:read-edn [:a 256]}         [:a 256]               [:ab :a/b [:a] 65536]
    {:read-edn [nil]}            ["a" [:b] nil]         []
    {:data ["a"]}                ["a" ["a" 1]]          ["ab" "a\u0000" ["ab" 1]]
    {:data [[:a 1]]}             [[:a 1] [:a 1 :k]]     [:a [:a] [:a 2]]
    {:write-edn [nil]}           []                     ["a"]
    {:read [""], :locks ["a"]}   []                     ["a" ["a"]])
  (are [spec kind covered others]
       (= covered (filter #(access/may-use? (grant spec) :write kind %) (concat covered others)))
    {:locks ["a" [:order]]}  :locks  ["a" [:order] [:order 1]] ["ab" "a\u0000" :a :order [] [:orders]]
    {:queues ["a"]}          :queues ["a" ["a" :dead]]         ["ab" :a ["a"]]
    {:queues ["a"]}          :logs   []                        ["a"]
    {:write ["" "_locks/"]}  :locks  []                        ["a"]
    {:write ["_queues/"]}    :queues ["a"]                     [:a]
    {:write ["_logs/a\u0000b"]} :logs ["a\u0000b" "a\u0000bc"] ["a" "a\u0000"]
    {:lock-prefixes ["a\u0000"]} :locks ["a\u0000" "a\u0000b"] ["a" "ab" ["a\u0000"]]))

(deftest typed-grants-are-stored-as-text-and-give-no-raw-rights
  (let [spec   (zipmap [:read-edn :write-edn :data :locks :queues :logs :produce-queues :administer-logs]
                       (repeat ["" :a [1] (LocalDate/of 2026 1 1)]))
        record (binding [*print-length* 1] (grant (assoc spec :groups [""])))]
    (is (= {:read [], :write [], :admin? false} (select-keys record [:read :write :admin?])))
    (is (every? string? (flatten (vals (dissoc record :admin?))))))
  (is (= {:read ["a"], :write [], :admin? false, :hash (tokens/hashed "secret")} (grant {:read ["a"]}))))

(deftest invalid-tokens-are-rejected-without-revealing-the-secret
  (doseq [spec (concat ["hunter2" {} {"hunter2" :admin} {:token ""} {:token (.repeat "hunter2" 200)}]
                       (for [more [{:admin true} {:admin? "false"} {:name "a\nb"} {:read "a"} {:read [:a]} {:locks :a}
                                   {:metrics? 1} {:produce [:a]} {:lock-prefixes [:a]} {:consume-logs [{}]}
                                   {:queues [{}]} {:data [[]]} {:groups [1]} {:write ["\ud800"]}]]
                         (assoc more :token "hunter2"))
                       [{:token "${hunter2}"} {:token "$hunter2"}])
          :let [thrown (try (tokens/record spec) (catch ExceptionInfo e e))]]
    (is (= :raft/invalid (:error (ex-data thrown))) (pr-str spec))
    (is (not (str/includes? (str thrown) "hunter2")))))

(def ^:private admin "the-admin-token-of-this-test")

(defn- quorate
  "Runs a command as the admin. A JVM cannot set its own QUORATE_TOKEN."
  [url & words]
  (let [ask http/ask]
    (with-redefs [http/ask #(ask %1 %2 %3 (assoc-in %4 [:headers "Authorization"] (str "Bearer " admin)))]
      (apply client/quorate url words))))

(defn- with-server [f]
  (with-open [cluster (qt/cluster 1 {:default-command-timeout 60000})
              server  (ring/serve (qt/node cluster "a") {:port 0, :admin-token admin})]
    (f cluster (:url server))))

(deftest the-command-line-creates-and-lists-every-kind-of-grant
  (with-server
    (fn [_ url]
      (let [token (quorate url "token" "app" "--read-edn" "[:prices]" "--write-edn" "orders/" "--data" ":config"
                           "--lock" "x" "--lock" "\":x\"" "--queue" "mail" "--log" "events" "--group" "g")]
        (is (= {"name" "app", "admin" false, "read" [], "write" [], "read_edn" ["[:prices]"], "groups" ["g"]
                "write_edn" ["\"orders/\""], "data" [":config"], "locks" ["\"x\"" "\":x\""], "queues" ["\"mail\""]
                "logs" ["\"events\""]}
               (dissoc (last (get (json/read (quorate url "tokens" "--json")) "tokens")) "allows" "warnings")))
        (is (re-find #"(?s)READ-EDN .* GROUPS.*app +no +\[:prices\] +\"orders/\" +:config" (quorate url "tokens")))
        (quorate url "token" "web" "--produce-queue" ":mail" "--lock-prefix" "order-" "--read" "" "--read" "_"
                 "--metrics")
        (is (re-find #"(?s)\nweb:\n  Read all raw.*queue :mail.*with \"order-\".*including those of all.*Warning: "
                     (quorate url "tokens")))
        (are [status method path] (= status (client/status method (str url path) :token token))
          201 "POST" "/_queues/mail"
          200 "GET"  "/_queues/mail/dead"
          403 "POST" "/_queues/mail2"
          201 "POST" "/_logs/events"
          403 "POST" "/_logs/mail"
          403 "PUT"  "/orders/1"
          403 "GET"  "/_tokens"))
      (doseq [grants [{:locks "x"} {:locks [1]} {:locks ["[:a"]} {:logs [":a :b"]} {:data ["#{1}"]} {:lock ["x"]}]
              :let   [body (json/write (assoc grants :name "n"))]]
        (is (= 400 (client/status "POST" (str url "/_tokens") :token admin, :body body)) body)))))

(defn- error-of [f]
  (try (f) nil (catch ExceptionInfo e (:error (ex-data e)))))

(deftest raw-and-typed-keys-stay-distinct-and-old-tokens-reach-only-raw-ones
  (with-server
    (fn [cluster url]
      (let [odd   (str (apply str (map char (range 160))) "\u2028\uD83D\uDD11")
            ;; As 0.3.0 stored it.
            text  (pr-str {:read [""], :write ["a" odd], :admin? false, :hash (tokens/hashed "old")})
            _     (kv/put!! (kv/raw (qt/node cluster "a")) "_tokens/old" (.getBytes text "UTF-8"))
            token (quorate url "token" "typed" "--data" "a")
            old   (qt/client cluster {:token "old"})
            typed (qt/client cluster {:token token})]
        (kv/put!! (kv/raw old) "a" (.getBytes "raw"))
        (kv/put!! (kv/raw old) odd (byte-array 0))
        (kv/put!! typed "a" (.getBytes "typed"))
        (is (= ["raw" "typed"] (map #(slurp (:value (kv/get!! % "a"))) [(kv/raw old) typed])))
        (doseq [store [old (kv/raw typed)]]
          (is (= :raft/denied (error-of #(kv/get!! store "a")) (error-of #(kv/delete!! store "a")))))
        (is (= [200 403 403 200] (for [token ["old" token], path ["/a" "/a?keys=text"]]
                                   (client/status "GET" (str url path) :token token))))
        (testing "an empty prefix reaches queues only in a token that is already stored"
          (is (= [200 403] (for [token ["old" (quorate url "token" "new" "--read" "")]]
                             (client/status "GET" (str url "/_queues/mail/jobs") :token token)))))
        (testing "all raw keys, but not the tokens"
          (is (= [odd "a"]
                 (map :key (:entries (kv/scan!! (kv/raw old) "")))
                 (mapv :key (kv/entries (kv/raw old) ""))))
          (is (= 2 (kv/count-keys!! (kv/raw old) ""))))
        (testing "a revocation applies once it is acknowledged"
          (quorate url "revoke" "typed")
          (is (= :raft/denied (error-of #(kv/get!! typed "a")) (error-of #(qt/client cluster {:token token})))))))))
