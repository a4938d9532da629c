(ns quorate.cluster.foreign-test
  "Servers that list each other but belong to different clusters."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.program :refer [quorate]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.ring.json :as json]))

(set! *warn-on-reflection* true)

(def ^:private names ["a" "b" "c"])

(defn- start-among [folder ports & groups]
  (apply nodes/start (for [group groups, server group] (nodes/named folder (select-keys ports group) server))))

(defn- listed [server part]
  (set (map #(get % "name") (get (json/read (:text (http/fetch server "/_cluster"))) part))))

(defn- health-remarks? [server status]
  (eventually nodes/ready-seconds
              #(let [answer (http/fetch server "/_health")]
                 (and (= status (:status answer)) (re-find #"(other|different) cluster" (:text answer))))))

(defn- check-lone [{:keys [port variables] :as server}]
  (let [own (variables "NAME")]
    (is (health-remarks? server 503) (process/report server))
    (is (= 503 (:status (http/put server "/lock" own :headers {"If-None-Match" "*"}))))
    (is (= 200 (:status (http/fetch server "/_backup"))))
    (is (eventually nodes/ready-seconds #(= (disj (set names) own) (listed server "foreign"))))
    (is (= #{own} (listed server "members")))
    (is (= 3 (first (quorate port "health"))))
    (is (str/includes? (second (quorate port "status")) "belongs to another cluster"))
    (is (not (str/includes? (process/out-text server) "Joining")))))

(defn- with-ports [f]
  (nodes/with-folder #(f % (zipmap names (clusters/server-ports 3)))))

(deftest servers-that-each-ran-alone-refuse-writes
  (with-ports
    (fn [folder ports]
      (run! process/kill-9 (start-among folder ports ["a"] ["b"] ["c"]))
      (run! check-lone (mapv #(process/launch (nodes/named folder ports % "JOIN" (not= "a" %))) names)))))

(deftest servers-that-were-each-restored-refuse-writes
  (with-ports
    (fn [folder ports]
      (let [[source] (start-among (str folder "/source") ports ["a"])
            file     (str folder "/backup")]
        (is (= 201 (:status (http/put source "/k" "v"))))
        (is (= 0 (first (quorate (ports "a") "backup" file))))
        (process/kill-9 source)
        (doseq [server names]
          (is (= 0 (first (quorate 0 "restore" file (str folder "/" server))))))
        (doseq [server (mapv #(process/launch (nodes/named folder ports %)) names)]
          (check-lone server)
          (is (= "v" (:text (http/fetch server "/k")))))))))

(deftest a-majority-only-warns-of-a-stray-peer
  (with-ports
    (fn [folder ports]
      (run! process/kill-9 (start-among folder ports ["a" "b"] ["c"]))
      (let [[a _ c] (mapv #(process/launch (nodes/named folder ports %)) names)]
        (check-lone c)
        (is (health-remarks? a 200) (process/report a))
        (is (re-matches #"ok\nwarning: \"c\" .*\n" (second (quorate (ports "a") "health"))))
        (is (= 201 (:status (http/put a "/k" "v"))))
        (is (= [#{"a" "b"} #{"c"}] (map #(listed a %) ["members" "foreign"])))))))
