(ns quorate.cluster.client-faults-test
  "Clients of `quorate serve` when either process is paused or ends."
  (:require [clojure.java.shell :as shell]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.clients :as clients :refer [ask]]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.program :as program]
            [quorate.clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(defn- elect! [servers leader]
  (is (eventually #(or (= leader (nodes/leader (servers leader)))
                       (zero? (first (program/quorate (:port (servers leader)) "lead" leader)))))))

(defn- signal! [{:keys [^Process process]} signal]
  (is (zero? (:exit (shell/sh "kill" (str "-" signal) (str (.pid process)))))))

(defn- holder [store lock]
  (:token (first (:holders (l/info store lock)))))

(deftest a-paused-jvm-keeps-its-lock-for-pause-ms
  (clients/with-servers ["a" "b" "c"]
    (fn [servers]
      (with-open [observer (clients/connect (vals servers))]
        (let [keeper  (clients/launch-pausable (clients/options (vals servers)) "kept")
              loser   (clients/launch-pausable (clients/options (vals servers) :pause-ms 15000) "lost")
              kept    (ask keeper :lock)
              lost    (ask loser :lock)
              gateway (eventually #(ask keeper :gateway))]
          (elect! servers gateway)
          (with-open [_ (clients/pause! loser)]
            (testing "25 seconds with the default settings, while its gateway and leader dies"
              (with-open [_ (clients/pause! keeper)]
                (.destroyForcibly ^Process (:process (servers gateway)))
                (Thread/sleep 25000))
              (is (= kept (holder observer "kept")))
              (is (true? (ask keeper :held?)))
              (is (true? (ask keeper :fenced)))
              (is (not (:lost? (ask keeper :report)))))
            (is (eventually #(nil? (holder observer "lost"))) "a pause beyond :pause-ms frees the lock"))
          (testing "the former holder is fenced off and notified"
            (is (false? (ask loser :held?)))
            (is (= :locks/lost (:error (ask loser :fenced))))
            (is (nil? (kv/get!! observer [:fenced "lost"])))
            (is (eventually #(:lost? (ask loser :report)))))
          (testing "its handle recovers"
            (is (< lost (ask loser :lock)))
            (is (true? (ask loser :fenced)))))))))

(defn- freeze-gateway [servers store role]
  (let [seen    (atom [])
        _       (kv/watch! store role {} #(when-not (= :progress (:type %)) (swap! seen conj (:value % %))))
        grant   (l/acquire!! store role)
        gateway (eventually #(:gateway (raft/status store)))
        add!    #(:value (kv/add!! store role 1 {:while grant}))]
    (elect! servers (if (= :leader role) gateway (first (keys (dissoc servers gateway)))))
    (is (= 1 (add!)))
    (signal! (servers gateway) "STOP")
    (is (= 2 (add!)))
    (is (not= gateway (:gateway (raft/status store))))
    (signal! (servers gateway) "CONT")
    (nodes/wait-ready (vals servers))
    (is (= 3 (add!)) "the copy in the frozen server's socket has no effect")
    (is (l/held? grant))
    (is (eventually #(= [1 2 3] @seen)) (pr-str @seen))))

(deftest a-client-leaves-a-frozen-gateway-before-its-session-expires
  (clients/with-servers ["a" "b" "c"]
    (fn [servers]
      (doseq [role [:follower :leader]]
        (testing role
          (with-open [store (clients/connect (vals servers))]
            (freeze-gateway servers store role)))))))

(deftest a-jvm-exits-without-closing-its-client
  (clients/with-servers ["a"]
    (fn [{:strs [a]}]
      (with-open [observer (clients/connect [a])]
        (let [application (clients/launch (clients/options [a] :session-ms 10000) ["work"])
              token       (ask application :lock)]
          (is (true? (ask application :write)))
          (is (= 0 (clients/exit! application)) (process/err-text application))
          (is (< token (:token (l/acquire!! observer "work")))))))))
