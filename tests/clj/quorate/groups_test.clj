(ns quorate.groups-test
  "Named groups: independent state machines on the same servers."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.fluree.bus :as bus]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- adding [sum n _ctx] [(+ (long sum) (long n)) (+ (long sum) (long n))])

(def ^:private sums {:reducer adding, :initial-state 0})

(def ^:private long-enough {:timeout-ms 30000})

(defmacro ^:private failure-of [& body]
  `(try ~@body nil (catch ExceptionInfo e# [(:error (ex-data e#)) (ex-message e#)])))

(deftest groups-on-three-servers-count-apart-and-remember
  (clusters/with-nodes ["a" "b" "c"] (fn [config] (raft/start (merge config sums))) raft/close
    (fn [nodes]
      (let [group  (fn [name] (update-vals nodes #(raft/start-group % name sums)))
            orders (group "orders")
            stock  (group :stock)]
        (doseq [[server n] {"a" 1, "b" 2, "c" 3}]
          (raft/submit!! (orders server) n long-enough)
          (raft/submit!! (stock server) (* 10 n) long-enough))
        (raft/submit!! (nodes "a") 100 long-enough)
        (doseq [server ["a" "b" "c"]]
          (is (= [6 60 100]
                 (map #(raft/state (% server) (assoc long-enough :consistency :linearizable)) [orders stock nodes]))))
        (is (= ["orders" "stock"] (keys (raft/groups (nodes "a")))
               (:groups (raft/status (nodes "a")))))
        (is (= ["orders" "a"] ((juxt :group :name) (raft/status (orders "a")))))
        (is (str/starts-with? (pr-str (orders "a")) "#<quorate.raft/Node a/orders "))
        (is (str/includes? (raft/metrics (nodes "a")) "quorate_applied_index{group=\"stock\"} 3\n"))
        (testing "a group runs on some of the servers, and moves to another"
          (let [on     (fn [server servers] (raft/start-group (nodes server) "few" (assoc sums :servers servers)))
                former (on "a" ["a"])]
            (raft/submit!! former 7 long-enough)
            (is (= [:raft/invalid "Group \"few\": It runs on a, not on this server: start and use it there."]
                   (failure-of (on "c" ["a"]))))
            (let [next (on "c" ["a" "c"])]
              (is (eventually #(= [true true] (map :voter (:members (raft/status next))))))
              @(raft/remove-server! next "a" long-enough)
              (raft/close former)
              (is (= 8 (raft/submit!! next 1 long-enough))))))
        (testing "a group closes alone and starts again with its state, also with another reducer"
          (is (= :closed (raft/close (orders "b"))))
          (is (= ["stock"] (keys (raft/groups (nodes "b")))))
          (let [again (raft/start-group (nodes "b") "orders"
                                        (assoc sums :reducer (fn [sum n _] [(- (long sum) (long n)) :less])))]
            (is (= 6 (raft/state again (assoc long-enough :consistency :linearizable))))))
        (testing "closing a node closes its groups"
          (raft/close (nodes "c"))
          (is (= :closed (:role (raft/status (stock "c")))))
          (is (not-any? #(= "c" (:this-server %)) (raft/running)) "their threads have ended, too")
          (is (= :raft/shutdown (first (failure-of (raft/submit!! (stock "c") 1))))))))))

(deftest a-group-can-be-a-key-value-store-and-be-backed-up
  (clusters/with-directory
   (fn [directory]
     (with-open [store (kv/open {:this-server "s", :servers ["s"], :log-directory (io/file directory "s"),
                                 :log-level :error})]
       (let [group (raft/start-group store "stock" {:machine :kv})
             stock (kv/attach group)]
         (kv/put!! store :k "the node's" long-enough)
         (is (= 1 (:revision (kv/put!! stock :k "the group's" long-enough))))
         (is (= ["the node's" "the group's"] (map #(:value (kv/get!! % :k)) [store stock])))
         (is (= 1 (:index (backup/save! group (io/file directory "stock.backup")))))
         (is (= "group-stock" (.getName (.getParentFile (.getParentFile ^java.io.File (raft/logfile group)))))))))))

(defn- with-three
  "Calls `(f nodes orders)` with three nodes under `directory` and their \"orders\" groups. With `join?`, only the
  first may bootstrap a cluster."
  [directory join? f]
  (let [servers (zipmap ["a" "b" "c"] (clusters/free-addresses 3))
        start   #(raft/start (merge sums {:this-server %, :servers servers, :log-directory (io/file directory %),
                                          :log-level :error
                                          :join? (and join? (not= "a" %))}))]
    (with-open [^Closeable a (start "a"), ^Closeable b (start "b"), ^Closeable c (start "c")]
      (f [a b c] (mapv #(raft/start-group % "orders" sums) [a b c])))))

(deftest groups-outlive-a-disaster
  (clusters/with-directory
   (fn [directory]
     (let [place  #(io/file directory %)
           states (fn [nodes orders]
                    (is (= [1 1 1 7 7 7]
                           (map #(raft/state % (assoc long-enough :consistency :linearizable)) (concat nodes orders))))
                    (is (empty? (filter #(re-find #"(\w) has no leader[^\"]* \1 at " (pr-str (raft/explain %)))
                                        (concat nodes orders)))
                        "those that join do not miss the former servers of their names"))]
       (with-three directory false
         (fn [[node b] [orders]]
           (raft/submit!! node 1 long-enough)
           (raft/submit!! orders 7 long-enough)
           (backup/save! b (place "node.backup"))))
       (testing "with their node's directory"
         (run! (comp clusters/delete-tree place) ["b" "c"])
         (is (= ["orders"] (:groups (backup/survey (place "a"))) (:groups (backup/recover! (place "a")))))
         (with-three directory true states))
       (testing "from their node's backup"
         (run! (comp clusters/delete-tree place) ["a" "b" "c"])
         (backup/restore! (place "node.backup") (place "a"))
         (with-three directory true states))))))

(deftest what-belongs-to-the-node-or-cannot-be-is-refused-with-the-way-out
  (clusters/with-directory
   (fn [directory]
     (with-open [node (raft/start (merge sums {:this-server "s", :servers ["s"], :log-directory directory,
                                               :log-level :error}))]
       (let [refused (fn [name config] (failure-of (raft/start-group node name (merge sums config))))]
         (is (= [:raft/config
                 ":timeout-ms is inherited from the node; remove it from the group's configuration."]
                (refused "orders" {:timeout-ms 900})))
         (is (= :raft/config (first (refused "orders" {:servers []}))))
         (is (= :raft/invalid (first (refused "orders" {:servers ["s" "unknown"]}))))
         (is (= :raft/invalid (first (refused "partition-1" nil))))
         (is (= :raft/config (first (refused "orders" {:reducer nil}))) "no state machine")
         (is (= :raft/config (first (refused nil nil))))
         (is (= :raft/invalid (first (refused "Not a name" nil))))
         (is (empty? (raft/groups node)))
         (with-open [orders (raft/start-group node "orders" sums)]
           (is (= :raft/locked (first (refused "orders" nil))))
           (is (= :raft/invalid (first (failure-of (raft/start-group orders "inner" sums))))))
         (raft/close node)
         (is (= :raft/shutdown (first (refused "orders" nil)))))))))

(deftest groups-talk-through-the-node-s-own-transport
  (let [bus   (bus/bus 7 {:lost 0.0, :doubled 0.0, :throws 0.0, :delay-ms 1})
        nodes (:nodes bus)]
    (clusters/with-directory
     (fn [directory]
       (try
         (doseq [server ["a" "b" "c"]]
           (swap! nodes assoc server
                  (raft/start (merge sums {:this-server server, :servers ["a" "b" "c"],
                                           :log-directory (io/file directory server)
                                           :log-level :error, :send-rpc-fn (bus/source-style bus)}))))
         (let [orders (update-vals @nodes #(raft/start-group % "orders" sums))]
           (is (= 5 (raft/submit!! (orders "b") 5 long-enough)))
           (is (eventually #(every? (fn [group] (= 5 (raft/state group))) (vals orders)))))
         (finally
           (run! raft/close (vals @nodes))
           (bus/stop! bus)))))))
