(ns quorate.cluster.nodes
  "Servers and clusters for the tests, with data in temporary folders."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.test :refer [is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]))

(set! *warn-on-reflection* true)

(def ready-seconds "Time limit for a server to see a quorum. Three JVMs may start on few cores." 240)

(defn variables
  "The environment of the server on `port`, among the servers on `ports`."
  [folder ports port]
  (let [others (remove #{port} ports)]
    (cond-> {"PORT" port, "DATA_DIR" (str folder "/" port), "ELECTION_TIMEOUT_MS" clusters/election-ms}
      (seq others) (assoc "CLUSTER" (str/join "," (map #(str "http://localhost:" %) others))))))

(defn named
  "The environment of the server named `server`, among `ports`, from names to ports."
  [folder ports server & {:as more}]
  (merge {"NAME" server, "PORT" (ports server), "DATA_DIR" (str folder "/" server)
          "ELECTION_TIMEOUT_MS" clusters/election-ms
          "CLUSTER" (str/join "," (for [[other port] (dissoc ports server)] (str other "=http://localhost:" port)))}
         more))

(defn wait-ready
  "Waits until every server sees a quorum. The test fails if one does not."
  [servers]
  (doseq [server servers]
    (is (eventually ready-seconds #(or (http/ready? server) (not (process/alive? server))))
        (process/report server))
    (is (process/alive? server) (process/report server)))
  servers)

(defn wait-formed
  "Waits until each of `servers` has exactly all of them as voters, and returns them. A server that is still joining
  already sees a quorum, but the cluster cannot lose another one yet."
  [servers]
  (doseq [server servers]
    (process/await! "all servers to vote" ready-seconds servers
                    #(let [{:keys [members role]} (:status (edn/read-string (:text (http/fetch server "/_node"))))]
                       (and (contains? #{:leader :follower} role)
                            (= (count servers) (count members))
                            (every? :voter members)))))
  servers)

(defn start
  "Starts servers with these environments, and waits until they have a quorum."
  [& environments]
  (wait-ready (mapv process/launch environments)))

(defn restart
  "Restarts a stopped server, with `changes` of its environment."
  [server & {:as changes}]
  (first (start (merge (:variables server) changes))))

(defn with-folder
  "Calls `(f folder)` with a new folder. Then ends all servers and deletes the folder. An exception gets their output."
  [f]
  (clusters/with-directory #(try (f (str %))
                                 (catch Exception e (throw (process/with-reports e)))
                                 (finally (process/kill-all)))))

(defn leader-port
  "The HTTP port of the leader that the server knows; nil if there is none."
  [server]
  (some->> (:text (http/fetch server "/_cluster"))
           (re-find #"\"leader\":\"localhost:(\d+)\"")
           second
           parse-long))

(defn leader
  "The name of the leader that the server knows, or nil."
  [server]
  (second (re-find #"\"leader\":\"([^\"]+)\"" (str (:text (http/fetch server "/_cluster"))))))

(defn everywhere?
  "Waits until every server has `value` under `path` in its local state."
  [servers path value]
  (every? (fn [server]
            (eventually #(= value (:text (http/local server path)))))
          servers))
