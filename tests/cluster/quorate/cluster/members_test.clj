(ns quorate.cluster.members-test
  "Servers that move to another address, are replaced, and are removed."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]))

(set! *warn-on-reflection* true)

(defn- members
  "Name → URL of the servers that `/_cluster` shows; nil for the URL of one that does not answer."
  [server]
  (into {}
        (for [[_ member url
               reachable]
              (re-seq #"\"name\":\"([^\"]+)\",\"url\":\"([^\"]+)\"(?:,\"raft_port\":\d+)?,\"reachable\":(true|false)"
                      (str (:text (http/fetch server "/_cluster"))))]
          [member (when (= "true" reachable) url)])))

(defn- seen?
  "Waits until the server shows exactly these members."
  [server expected]
  (eventually #(= expected (members server))))

(defn- url [port] (str "http://localhost:" port))

(deftest a-machine-that-is-gone-is-replaced-and-taken-out
  (nodes/with-folder
    (fn [folder]
      (let [[pa pb pc pd] (clusters/server-ports 4)
            [a b c]       (apply nodes/start (map #(nodes/variables folder [pa pb pc] %) [pa pb pc]))
            gone          (str "localhost:" pc)]
        (nodes/wait-formed [a b c])
        (process/kill-9 c)
        (is (= 409 (:status (http/delete a (str "/_members/localhost:" pb))))
            "two would be left, and one of them is gone")
        (let [[d] (nodes/start {"PORT" pd, "DATA_DIR" (str folder "/d"), "JOIN" "true"
                                "CLUSTER" (str (url pa) "," (url pb))})]
          (is (true? (seen? a {(str "localhost:" pa) (url pa), (str "localhost:" pb) (url pb), gone nil
                               (str "localhost:" pd) (url pd)})))
          (is (= 404 (:status (http/delete a "/_members/localhost:1"))))
          (is (= 204 (:status (http/delete d (str "/_members/" gone)))))
          (nodes/wait-formed [a b d])
          (is (= 404 (:status (http/delete a (str "/_members/" gone)))))
          (process/kill-9 b)
          (is (eventually #(= 201 (:status (http/put a "/key" "value")))) "two of three run")
          (is (= "value" (:text (http/fetch d "/key")))))))))

(deftest a-server-with-a-name-moves
  (nodes/with-folder
    (fn [folder]
      (let [[pa pb pc pd] (clusters/server-ports 4)
            ports     {"a" pa, "b" pb, "c" pc}
            variables (fn [server port]
                        {"NAME" server, "PORT" port, "DATA_DIR" (str folder "/" server)
                         "CLUSTER" (str/join "," (for [[other port] ports :when (not= server other)]
                                                   (str other "=" (url port))))})
            [a b c]   (apply nodes/start (map #(variables % (ports %)) ["a" "b" "c"]))]
        (nodes/wait-formed [a b c])
        (is (= 201 (:status (http/put c "/k" "v"))))
        (is (true? (seen? a {"a" (url pa), "b" (url pb), "c" (url pc)})))
        (testing "nobody takes the name of one that runs"
          (let [twin (process/launch (assoc (variables "c" pd) "DATA_DIR" (str folder "/twin"), "CLUSTER" (url pa)
                                            "JOIN" "true"))]
            (is (= 1 (process/wait-exit twin 60)) (process/report twin))
            (is (str/includes? (process/err-text twin) (str "The server at " (url pc) " is also named c"))
                (process/report twin))))
        (process/terminate c)
        (testing "without its name it is told which"
          (let [nameless (process/launch (dissoc (assoc (:variables c) "PORT" pd) "NAME"))]
            (is (= 1 (process/wait-exit nameless 60)))
            (is (str/includes? (process/err-text nameless) "start it with NAME=c.") (process/report nameless))))
        (let [moved (nodes/restart c "PORT" pd)]
          (is (= "v" (:text (http/fetch moved "/k"))))
          (is (true? (seen? a {"a" (url pa), "b" (url pb), "c" (url pd)})))
          (process/terminate moved)
          (testing "where the others know it, it finds itself, and that is no other server"
            (let [moved (nodes/restart moved "RAFT_PORT" (+ 10000 (long pc)))]
              (process/kill-9 b)
              (is (eventually #(= 201 (:status (http/put a "/k" "w")))) "it votes at its new place")
              (is (= "w" (:text (http/fetch moved "/k")))))))))))

(deftest a-new-machine-takes-the-place-of-its-name
  (nodes/with-folder
    (fn [folder]
      (let [[pa pb pc pd] (clusters/server-ports 4)
            ports   {"a" pa, "b" pb, "c" pc}
            [a b c] (apply nodes/start (for [[server port] ports]
                                         {"NAME" server, "PORT" port, "DATA_DIR" (str folder "/" server)
                                          "CLUSTER" (str/join "," (for [[other port] (dissoc ports server)]
                                                                    (str other "=" (url port))))}))]
        (nodes/wait-formed [a b c])
        (is (= 201 (:status (http/put a "/k" "v"))))
        (process/kill-9 c)
        (let [new-one (nodes/restart c "PORT" pd "DATA_DIR" (str folder "/new") "JOIN" "true")]
          (is (true? (seen? a {"a" (url pa), "b" (url pb), "c" (url pd)})) "three members, as before")
          (nodes/wait-formed [a b new-one])
          (process/kill-9 b)
          (is (eventually #(= 201 (:status (http/put a "/k" "w")))))
          (is (= "w" (:text (http/fetch new-one "/k")))))))))
