(ns quorate.cluster.three-test
  "Three servers: reading writes on every server, losing one or two servers, and restarts with and without data."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]))

(set! *warn-on-reflection* true)

(def ^:private command-timeout-ms 4000)

(defn- with-three
  "Calls `(f servers folder)` with three servers that have a quorum."
  [f]
  (nodes/with-folder
    (fn [folder]
      (let [ports (clusters/server-ports 3)]
        (f (nodes/wait-formed (apply nodes/start (map #(nodes/variables folder ports %) ports))) folder)))))

(defn- write-until
  "Writes /w/PREFIX-0, -1, ... through the servers in turn until `stop?`. Adds the acknowledged numbers to `written`."
  [servers prefix written stop?]
  (doseq [[n server] (map-indexed vector (cycle servers))
          :while (not @stop?)]
    (when (= 201 (:status (http/put server (str "/w/" prefix "-" n) (str n))))
      (swap! written update prefix conj n))))

(defn- writes-continue?
  "Waits until every writer has had 50 more writes acknowledged."
  [written]
  (let [before @written]
    (eventually 120 #(every? (fn [[prefix numbers]] (<= (+ 50 (count numbers)) (count (@written prefix)))) before))))

(defn- missing
  "The acknowledged writes that the server does not have."
  [server prefix acknowledged]
  (remove #(= (str %) (:text (http/fetch server (str "/w/" prefix "-" %)))) acknowledged))

(defn- lost-majority [survivor]
  (testing "without a majority nothing is promised"
    (doseq [answer [(http/put survivor "/refused" "v") (http/fetch survivor "/mykey") (http/delete survivor "/mykey")
                    (http/fetch survivor "/_health")]]
      (is (= 503 (:status answer)))
      (is (some? (:retry-after answer)))
      (is (str/ends-with? (str (:text answer)) ".\n"))
      (is (< (long (:ms answer 99999)) (* 2 (long command-timeout-ms)))))
    (is (= 503 (:status (http/ask survivor "POST" "/_queues/idle/take"))) "nobody knows that the queue is empty")
    (is (= "mydata" (:text (http/local survivor "/mykey"))) "a local read still tells what it knows")
    (is (re-find #"^This server could not confirm a leader" (str (:text (http/fetch survivor "/_health")))))
    (is (= [200 "ok\n"] ((juxt :status :text) (http/fetch survivor "/_alive"))) "the process is well")
    (is (= 200 (:status (http/fetch survivor "/_cluster"))))
    (is (= 2 (count (re-seq #"\"reachable\":false" (:text (http/fetch survivor "/_cluster"))))))))

(deftest the-story-of-three-terminals
  (with-three
    (fn [[a b c :as servers] _folder]
      (testing "write on one, read on all"
        (is (= 201 (:status (http/put b "/mykey" "mydata"))))
        (is (= [204 204 204] (map #(:status (http/ask % "POST" "/_queues/idle/take")) servers)))
        (doseq [server servers]
          (is (= "mydata" (:text (http/fetch server "/mykey")))))
        (doseq [[n server] (map-indexed vector servers)]
          (is (= 201 (:status (http/put server "/turn" (str n)))))
          (is (= (repeat 3 (str n)) (map #(:text (http/fetch % "/turn")) servers))))
        (is (= 3 (count (re-seq #"\"reachable\":true" (:text (http/fetch a "/_cluster")))))))
      (testing "one is killed: the consensus stays"
        (process/kill-9 c)
        (is (eventually #(= 201 (:status (http/put a "/without-c" "1")))))
        (is (= "1" (:text (http/fetch b "/without-c")))))
      (process/kill-9 b)
      (lost-majority a)
      (testing "both return and catch up"
        (let [[b c] (nodes/wait-ready [(process/launch (:variables b)) (process/launch (:variables c))])]
          (is (nodes/everywhere? [a b c] "/without-c" "1"))
          (is (= "mydata" (:text (http/fetch c "/mykey"))))
          (is (= 201 (:status (http/put c "/after" "2"))))
          (is (nodes/everywhere? [a b c] "/after" "2")))))))

(deftest the-leader-is-killed-under-writes
  (with-three
    (fn [servers _folder]
      (let [stop?     (atom false)
            leader    (let [port (nodes/leader-port (first servers))] (first (filter #(= port (:port %)) servers)))
            survivors (vec (remove #{leader} servers))
            written   (atom {"x" [], "y" []})
            writers   (mapv #(future (write-until survivors % written stop?)) ["x" "y"])]
        (is (some? leader))
        (is (writes-continue? written) "there were writes")
        (process/kill-9 leader)
        (is (writes-continue? written) "and they went on")
        (reset! stop? true)
        (run! deref writers)
        (let [restarted (nodes/restart leader)]
          (doseq [[prefix numbers] @written]
            (doseq [server (conj survivors restarted)]
              (is (empty? (missing server prefix numbers)) (str "lost on " (:port server))))))))))

(deftest a-wiped-server-joins-again
  (with-three
    (fn [[a b c] folder]
      (doseq [n (range 50)]
        (http/put a (str "/k" n) (str n)))
      (process/kill-9 c)
      (clusters/delete-tree (get (:variables c) "DATA_DIR"))
      (nodes/wait-ready [a b])
      (is (= 201 (:status (http/put b "/meanwhile" "v"))))
      (doseq [join ["true" "false"]]
        (let [back (nodes/restart c "JOIN" join)]
          (is (nodes/everywhere? [back] "/meanwhile" "v"))
          (is (every? #(nodes/everywhere? [back] (str "/k" %) (str %)) (range 50)))
          (is (= 201 (:status (http/put back (str "/again-" join) "v"))))
          (is (= "v" (:text (http/fetch a (str "/again-" join)))))
          (process/kill-9 back)
          (clusters/delete-tree (str folder "/" (:port c)))))
      (is (eventually #(= 201 (:status (http/put a "/two-are-enough" "v")))) "it never became a fourth vote")
      (is (= "v" (:text (http/fetch b "/two-are-enough")))))))

(deftest one-of-many-creates-a-key
  (with-three
    (fn [servers _folder]
      (doseq [round (range 5)]
        (let [answers (->> (range 9)
                           (mapv #(future (:status (http/put (nth servers (mod (long %) 3)) (str "/lock/" round) (str %)
                                                             :headers {"If-None-Match" "*"}))))
                           (mapv deref)
                           frequencies)]
          (is (= {201 1, 412 8} answers)))))))
