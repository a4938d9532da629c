(ns quorate.ring.bootstrap-test
  "What standalone servers find out about each other before they form a cluster."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.ring.client :as client]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.cluster.bootstrap :as bootstrap]
            [quorate.ring.config :as config]
            [quorate.ring.http.server :as server]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.main :as main]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn- configured [folder server variables]
  (config/from-env (update-vals (merge {"NAME" server, "DATA_DIR" (io/file folder server)
                                        "ELECTION_TIMEOUT_MS" clusters/election-ms}
                                       variables)
                                str)))

(defn- healthy? [{:keys [url]}]
  (= 200 (client/status "GET" (str url "/_health"))))

;; Such a server joined at 127.0.0.1, beside the voter that its entry stood for.
(deftest an-empty-server-does-not-advertise-loopback-to-other-machines
  (clusters/with-directory
    (fn [folder]
      ;; The check only compares addresses; it connects to none.
      (let [check #(with-out-str (bootstrap/check-reachable (configured folder "x" (assoc % "INSECURE" true))))
            far   {"CLUSTER" "a=http://192.0.2.1:3000,c=http://127.0.0.2:3000"}]
        (is (re-find #"^Other machines cannot reach this server at 127.0.0.1; set HOST.*NAME, x"
                     (str (:message (clusters/failure (check far))))))
        (is (= "" (check (assoc far "HOST" "192.0.2.4"))) "CLUSTER may omit this server")
        (is (= "" (check {"CLUSTER" "http://localhost:4000,http://[::ffff:127.0.0.1]:5000"})))
        (spit (doto (io/file folder "x" "node") io/make-parents) "")
        (is (str/starts-with? (check far) "Warning: other machines cannot reach"))))))

(deftest an-empty-server-is-not-its-own-peer
  (clusters/with-directory
    (fn [folder]
      (let [[port]   (clusters/server-ports 1)
            alone    (configured folder "x" {"PORT" port})
            misnamed (configured folder "x" {"PORT" port, "HOST" "127.0.0.2", "LISTEN" "127.0.0.1"
                                             "CLUSTER" (str "c=http://localhost:" port)})]
        (is (re-find #"^CLUSTER lists http://localhost:\d+ as another server, but it leads to this one, x at"
                     (str (:message (clusters/failure (main/stop (main/start misnamed)))))))
        (is (not (.exists (io/file folder "x"))))
        (testing "with data it warns"
          (let [running (main/start alone)]
            (try (is (eventually #(healthy? alone)))
                 (finally (main/stop running))))
          (is (str/includes? (with-out-str (main/stop (main/start misnamed))) "Warning: CLUSTER lists")))))))

(defn- reporting
  "Calls `(f url)` with the URL of a server whose `/_node` is the value of `report`."
  [report f]
  (let [http (server/start (fn [_ reply _] (reply {:status 200, :headers {}, :body (.getBytes (pr-str @report))}))
                           {:listen "127.0.0.1", :port 0, :http server/defaults})]
    (try (f (str "http://localhost:" (:port http)))
         (finally (server/stop http)))))

(deftest the-name-of-a-server-that-may-yet-refuse-to-start-is-not-adopted
  (let [report (atom {:name "x", :url "http://127.0.0.2:3000", :raft-port 7})]
    (reporting report
               (fn [url]
                 (let [config {:name "a", :peers [{:name "c", :url url}]}
                       peer   #(:name (first (:peers (cluster/learn (cluster/client config) config))))]
                   (is (= "c" (peer)))
                   (swap! report assoc :status {})
                   (is (= "x" (peer)) "it has started")
                   (swap! report assoc :status nil, :url url)
                   (is (= "x" (peer)) "it is where it is listed"))))))

(defn- with-servers
  "Calls `(f start)`. `(start name)` starts a, b or c, which have Raft ports of their own, and returns its `:url` and
  `:store`."
  [f]
  (clusters/with-directory
    (fn [folder]
      (let [ports   (zipmap ["a" "b" "c"] (map vector (clusters/server-ports 3) (clusters/free-ports 3)))
            listed  (str/join "," (for [[server [port]] ports] (str server "=http://localhost:" port)))
            running (atom [])]
        (try
          (f (fn [server]
               (let [config (configured folder server {"CLUSTER" listed, "RAFT_PORT" (second (ports server))})]
                 (assoc (peek (swap! running conj (main/start config))) :url (:url config)))))
          (finally (run! main/stop @running)))))))

(defn- members [{:keys [store]}]
  (sort (map (juxt :name :voter) (:members (spi/status (:kv @store))))))

(def ^:private three-voters [["a" true] ["b" true] ["c" true]])

;; The first server guessed the others' Raft ports, and never asked again.
(deftest servers-with-their-own-raft-ports-start-in-any-order
  (testing "one after another"
    (with-servers
      (fn [start]
        (let [servers (mapv start ["a" "b" "c"])]
          (doseq [server servers]
            (is (eventually #(healthy? server)))
            (is (eventually #(= three-voters (members server)))))))))
  (testing "the last one after the others have waited for it at a guess of its port"
    (with-servers
      (fn [start]
        (let [[b a] (mapv start ["b" "a"])]
          (is (eventually #(str/includes? (str (:waiting-for (spi/status (:kv @(:store a))))) "no answer from c.")))
          (doseq [server [(start "c") a b]]
            (is (eventually #(healthy? server)))
            (is (eventually #(= three-voters (members server))))))))))

(deftest a-running-server-ignores-twins-and-other-layouts
  (let [report (atom nil)]
    (reporting report
               (fn [url]
                 (let [config {:name "a", :peers [{:name "c", :url url, :raft-port 1}]}
                       port   (fn [more]
                                (reset! report (merge {:name "c", :url url, :raft-port 7} more))
                                (:raft-port (first (:peers (cluster/relearn (cluster/client config) config)))))]
                   (is (= [7 1 1] (map port [{} {:name "a"} {:layout 5}]))))))))

(deftest a-promise-made-while-the-node-closes-keeps-its-list-of-servers
  (clusters/with-directory
    (fn [folder]
      (let [report (atom nil)
            opened (promise)]
        (reporting report
                   (fn [url]
                     (let [config {:name "a", :host "127.0.0.1", :raft-port 2, :data-dir (str folder)
                                   :peers [{:name "c", :url url, :host "127.0.0.1", :raft-port 1}]}]
                       (reset! report {:name "c", :url url, :raft-port 7})
                       (with-redefs [kv-store/close (fn [_] (spit (io/file folder "forming") ""))]
                         (bootstrap/keep-asking! {:client (cluster/client config), :store (atom nil)
                                                  :stopping (atom false), :open opened, :fail opened}
                                                 config)
                         (is (= config (deref opened 60000 :late)))))))))))
