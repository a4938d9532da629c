(ns quorate.cluster.disaster-test
  "Machines that die, and what an operator does then, with the program `quorate`."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.program :refer [quorate]]
            [quorate.clusters :as clusters :refer [eventually]]))

(set! *warn-on-reflection* true)

(defn- names
  "The members that the server on `port` lists."
  [port]
  (re-seq #"(?m)^[a-z]+(?=  )" (second (quorate port "status"))))

(deftest a-dead-server-is-replaced-in-one-step-and-says-why-there-was-an-election
  (nodes/with-folder
    (fn [folder]
      (let [ports (zipmap ["a" "b" "c" "d"] (clusters/server-ports 4))
            three (dissoc ports "d")
            [a b c] (nodes/wait-formed (apply nodes/start (map #(nodes/named folder three %) ["a" "b" "c"])))
            gone  (first (filter #(str/includes? (:text (http/fetch a "/_cluster"))
                                                 (str "\"leader\":\"" (get (:variables %) "NAME") "\"")) [a b c]))
            dead  (get (:variables gone) "NAME")
            port  (ports (first (remove #{dead} ["a" "b" "c"])))]
        (http/put a "/k" "v")
        (process/kill-9 gone)
        (is (eventually #(= 0 (first (quorate port "put" "k" "w")))))
        (is (str/includes? (second (quorate port "explain"))
                           (str dead " is no longer the leader: nothing was heard from it for ")))
        (is (str/includes? (second (quorate port "add" "d")) "quorate serve --name d --join true --cluster "))
        (testing "an old member replaces nobody"
          (let [[status _ said] (quorate port "replace" dead (first (remove #{dead} ["a" "b" "c"])))]
            (is (= 1 status))
            (is (re-find #"^Only 2 of 3 servers would remain.* --force " said) said)
            (is (= ["a" "b" "c"] (sort (names port))))))
        (nodes/start (nodes/named folder ports "d" "JOIN" "true"))
        (is (= [0 (str "d replaced " dead ".\n") ""] (quorate port "replace" dead "d")))
        (is (= (sort (conj (remove #{dead} ["a" "b" "c"]) "d")) (sort (names port))))
        (testing "who never joined replaces nobody"
          (is (= [1 ""
                  (str "There is no member \"" dead "\"; the members are " (str/join ", " (sort (names port))) ".\n")]
                 (quorate port "replace" dead "e"))))))))

(deftest a-backup-founds-a-new-cluster-elsewhere
  (nodes/with-folder
    (fn [folder]
      (let [ports  (zipmap ["a" "x" "y"] (clusters/server-ports 3))
            file   (str folder "/monday.backup")
            server (first (nodes/start (nodes/named folder (select-keys ports ["a"]) "a")))]
        (http/put server "/k" "v")
        (is (= 0 (first (quorate (ports "a") "backup" file))))
        (is (str/starts-with? (second (quorate 0 "verify" file)) "ok     backup    index "))
        (http/put server "/later" "v")
        (process/kill-9 server)
        (clusters/delete-tree (str folder "/a"))
        (is (= 0 (first (quorate 0 "restore" file (str folder "/x")))))
        (is (= 1 (first (quorate 0 "restore" file (str folder "/x")))) "there is data already")
        (let [others  (dissoc ports "a")
              servers [(process/launch (nodes/named folder others "x"))
                       (process/launch (nodes/named folder others "y" "JOIN" "true"))]]
          (nodes/wait-ready servers)
          (is (nodes/everywhere? servers "/k" "v"))
          (is (= 404 (:status (http/fetch (first servers) "/later"))))
          (is (= 201 (:status (http/put (second servers) "/new" "v")))))))))

(deftest one-of-three-that-is-left-founds-a-new-cluster
  (nodes/with-folder
    (fn [folder]
      (let [ports   (zipmap ["a" "b" "c"] (clusters/server-ports 3))
            servers (apply nodes/start (map #(nodes/named folder ports %) ["a" "b" "c"]))
            left    (str folder "/c")]
        (http/put (first servers) "/k" "v")
        (is (nodes/everywhere? servers "/k" "v"))
        (is (= 1 (first (quorate 0 "recover" left))) "it runs")
        (run! process/kill-9 servers)
        (run! #(clusters/delete-tree (str folder "/" %)) ["a" "b"])
        (let [[status text] (quorate 0 "recover" left)]
          (is (re-find #"Tokens revoked since .* are valid again" text))
          (is (= 0 status))
          (is (str/includes? text (str left " has the data of the server c, up to log entry ")))
          (is (str/includes? text "rerun with --force")))
        (is (= 0 (first (quorate 0 "verify" left))))
        (is (str/includes? (second (quorate 0 "log" left)) "put 0x026b \"v\""))
        (is (= 0 (first (quorate 0 "recover" left "--force"))))
        (let [servers (nodes/wait-ready (mapv process/launch
                                              [(nodes/named folder ports "c")
                                               (nodes/named folder ports "a" "JOIN" "true")
                                               (nodes/named folder ports "b" "JOIN" "true")]))]
          (is (nodes/everywhere? servers "/k" "v"))
          (is (= 201 (:status (http/put (second servers) "/new" "v")))))))))
