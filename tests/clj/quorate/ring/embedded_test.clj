(ns quorate.ring.embedded-test
  "`quorate.ring` and its Java twin on embedded nodes."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli.support :as cli]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.futures :refer [done]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring :as ring]
            [quorate.ring.client :refer [quorate request status]]
            [quorate.ring.cluster :as cluster]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable IOException)
           (java.net Socket URI)
           (java.time Duration)
           (java.util.function Function)
           (quorate.java HttpApi KvStore Quorate QuorateException TestCluster)))

(set! *warn-on-reflection* true)

(def ^:private secret "0123456789abcdef")
(def ^:private any-port {:port 0, :timeout-ms 30000})

(defn- rows
  "Server → `[url role]` from `quorate status`; leaders and followers are `:up`."
  [url]
  (into {} (for [line (take-while seq (rest (str/split-lines (second (cli/run url "status")))))
                 :let [[server url role] (str/split line #"  +")]]
             [server [url (if (#{"leader" "follower"} role) :up role)]])))

(deftest status-is-right-for-members-with-and-without-http
  (doseq [layout [{} {:replicas 2, :split-at [[:users 5]], :raw-split-at ["m"]}]]
    (with-open [cluster (clusters/start 3 layout)
                a       (ring/serve (qt/node cluster "a") any-port)
                b       (ring/serve (qt/node cluster "b") (assoc any-port :prefix "/q"))]
      (let [shows? (fn [expected] (eventually #(= (assoc expected "a" [(:url a) :up]) (rows (:url a)))))]
        (is (= 201 (status "PUT" (str (:url b) "/k") :body "v")))
        (is (= "v" (slurp (:value @(kv/raw-get (qt/node cluster "c") (.getBytes "k") {:timeout-ms 30000})))))
        (.close (ring/serve (qt/node cluster "b") any-port))
        (is (shows? {"b" [(:url b) :up], "c" ["-" :up]}) (rows (:url a)))
        (.close b)
        (qt/kill! cluster "c")
        (is (shows? {"b" ["-" :up], "c" ["-" "no answer"]}) (rows (:url a)))))))

(deftest only-advertised-or-listed-http-urls-are-shown
  (let [status  {:name "a", :members [{:name "a"} {:name "b"} {:name "localhost:1", :address "127.0.0.1:10001"}]}
        reports [{:name "b", :reachable true, :url "javascript:1", :status {}} {:name "localhost:1", :reachable false}]]
    (is (= [[nil true] [nil false]]
           (map (juxt :url :reachable)
                (rest (:members @(cluster/members nil {:scheme "http"} status (done reports)))))))))

(deftest a-reducers-node-has-the-operational-routes
  (clusters/with-directory
   (fn [directory]
     (with-open [^Closeable node (raft/start {:this-server :a, :servers [:a], :log-directory (io/file directory "a")
                                              :reducer (fn [n _ _] [(inc n) nil]), :initial-state 0, :log-level :error})
                 open            (ring/serve node any-port)
                 guarded         (ring/serve node (assoc any-port :admin-token secret))]
       (raft/submit!! node :tick {:timeout-ms 30000})
       (is (= "ok" (quorate (:url open) "health" "--wait" "30")))
       (is (= {"a" [(:url open) :up]} (rows (:url open))))
       (quorate (:url open) "lead" "a")
       (doseq [path ["/metrics" "/_cluster" "/_explain" "/_trends" "/_backup"]]
         (is (= [401 200] (map #(status "GET" (str (:url guarded) path) :token %) [nil secret])) path))
       (is (not (re-find #"quorate_metrics_truncated" (slurp (str (:url open) "/metrics")))) "it has no queues to miss")
       (doseq [[method path] [["PUT" "/k"] ["GET" "/_keys"] ["POST" "/_txn"] ["POST" "/_tokens"] ["POST" "/_queues/q"]]]
         (is (= 404 (status method (str (:url open) path) :body "{}")) path))
       (is (= 403 (status "GET" (str (:url open) "/_backup") :headers {"X-Forwarded-For" "192.0.2.1"})))
       (.close node)
       (is (thrown? IOException (status "GET" (str (:url open) "/_alive"))) "the server stops with its node")
       (is (= :raft/shutdown (try (ring/serve node any-port) (catch ExceptionInfo e (:error (ex-data e))))))))))

(deftest public-routes-name-a-reducers-problems-without-its-data
  (clusters/with-directory
   (fn [directory]
     (let [resume  (promise)
           reducer (fn [state entry _]
                     (when (= :slow entry) (deref resume 60000 nil))
                     [(assoc state entry (Object.)) nil])]
       (with-open [^Closeable node (raft/start {:this-server :a, :servers [:a], :log-directory (io/file directory "a")
                                                :reducer reducer, :initial-state {}, :log-level :error})
                   server          (ring/serve node (assoc any-port :admin-token secret))]
         (let [public #(pr-str (request "GET" (str (:url server) %)))]
           (raft/submit!! node "private-key" {:timeout-ms 30000})
           (is (thrown-with-msg? ExceptionInfo #"private-key" @(raft/snapshot! node)))
           (is (re-find #"private-key" (:problem (raft/status node))))
           (is (re-find #"did not write its snapshot" (public "/_node")))
           (raft/submit node :slow)
           (is (eventually #(re-find #"did not catch up with its leader" (public "/_health"))))
           (is (not-any? #(re-find #"private-key" (public %)) ["/_node" "/_health"]))
           (deliver resume true)))))))

(deftest a-mounted-handler-fails-closed
  (with-open [cluster (qt/cluster 1)]
    (let [node   (qt/node cluster "a")
          local  {:request-method :get, :uri "/_keys", :remote-addr "127.0.0.1", :headers {"host" "localhost"}}
          strict (ring/handler node {:allow-local? true})
          open   (ring/handler node {:insecure? true})
          remote (assoc local :remote-addr "192.0.2.1")]
      (are [expected changes] (= expected (:status (strict (merge local changes))))
        200 {}
        200 {:remote-addr "[0:0:0:0:0:0:0:1]"}
        200 {:context "/app", :uri "/app/_keys"}
        403 remote
        403 {:remote-addr nil}
        403 {:headers {"x-forwarded-for" "127.0.0.1"}}
        403 {:headers {"host" "other.example"}}
        415 {:request-method :put, :uri "/k", :body {"parsed" "json"}})
      (is (= 403 (:status ((ring/handler node) local))) "a bare proxy_pass looks exactly like this")
      (is (= 200 (:status (open remote))))
      (is (= 201 (:status (strict (assoc local :request-method :post, :uri "/_tokens"
                                         :body (io/input-stream (.getBytes "{\"name\":\"ops\",\"admin\":true}")))))))
      (is (= [401 401] (map :status [(open remote) ((ring/handler node) local)])))
      (qt/kill! cluster "a")
      (doseq [uri ["/k" "/_queues/q" "/_health" "/_alive"]]
        (is (= 503 (:status (strict (assoc local :uri uri)))) uri)))))

(deftest slow-clients-of-a-blocking-adapter-stall-no-one-else
  (with-open [cluster (qt/cluster 1)]
    (let [handler (ring/handler (qt/node cluster "a") {:insecure? true})
          writing (atom 0)
          release (promise)]
      (dotimes [_ 40]
        (handler {:request-method :get, :uri "/k", :headers {}} (fn [_] (swap! writing inc) @release) identity))
      (is (eventually #(= 40 @writing)))
      (deliver release true))))

(deftest an-interrupted-thread-can-close-a-server
  (with-open [cluster (qt/cluster 1)
              server  (ring/serve (qt/node cluster "a") any-port)]
    (is (= 200 (status "GET" (str (:url server) "/_alive"))))
    (.interrupt (Thread/currentThread))
    (try (.close server)
         (finally (is (Thread/interrupted))))))

(deftest invalid-options-are-rejected
  (with-open [cluster (qt/cluster 1)
              taken   (ring/serve (qt/node cluster "a") any-port)]
    (are [opts message] (thrown-with-msg? ExceptionInfo message
                                          (ring/serve (qt/node cluster "a") (merge any-port opts)))
      {:admin-tokn secret}   #"Unknown option :admin-tokn"
      {:admin-token nil}     #"at least 16"
      {:insecure? "false"}   #"true or false"
      {:prefix "/q/"}        #"trailing slash"
      {:url "localhost:1"}   #"must be a URL"
      {:limits {:idle-ms 1}} #"from 100"
      {:tls {}}              #"existing files"
      {:port (:port taken)}  #"Cannot listen"
      {:host "kv.example", :listen "127.0.0.1"} #"restricted to loopback"))
  (is (thrown-with-msg? ExceptionInfo #"kv/open" (ring/handler {}))))

(deftest java-serves-a-store
  (with-open [cluster (TestCluster/start 1 (reify Function (apply [_ server] (Quorate/kv server))))]
    (let [builder (-> (HttpApi/of ^KvStore (.node cluster "a"))
                      (.prefix "/q") (.adminToken secret) (.limit "body-bytes-max" 3) (.timeout (Duration/ofSeconds 30))
                      (.allowedHosts (into-array ["kv.example"])))]
      (with-open [api (.serve builder 0)]
        (is (= [401 201 413] (map #(status "PUT" (str (.url api) "/k") :token %1, :body %2)
                                  [nil secret secret] ["v" "v" "long"])))
        (is (thrown-with-msg? QuorateException #"Cannot listen" (.serve builder (.port api))))))))

(deftest an-anonymous-client-learns-why-it-is-refused
  (with-open [cluster (TestCluster/start 1 (reify Function (apply [_ server] (Quorate/kv server))))]
    (doseq [[allow? headers reason] [[true {"Via" "x"} "the Via header"] [false {} "anonymous access is off"]]]
      (with-open [api (-> (HttpApi/of ^KvStore (.node cluster "a"))
                          (.allowLocal (boolean allow?)) (.timeout (Duration/ofSeconds 30)) (.serve 0))]
        (let [{:keys [status text]} (request "GET" (str (.url api) "/f") :headers headers)]
          (is (= 403 status))
          (is (str/includes? text reason))
          (is (not= allow? (str/includes? text ":allow-local?"))))))))

(deftest only-dot-segments-climb-above-the-root
  (with-open [cluster (qt/cluster 1)
              server  (ring/serve (qt/node cluster "a") any-port)]
    (doseq [path ["/../z" "/%2E%2e/z" "/..;/z" "/..;x/z"]
            :let [{:keys [status text]} (request "PUT" (str (:url server) path))]]
      (is (= 400 status) path)
      (is (str/includes? text "with a .. segment (including %2E%2E and ..;x)") path))
    (doseq [path ["/..%2Fx" "/..%3B/z" "/a/..;/z"]]
      (is (= 201 (status "PUT" (str (:url server) path))) path))))

(deftest a-protocol-error-announces-that-the-connection-closes
  (with-open [cluster (qt/cluster 1)
              server  (ring/serve (qt/node cluster "a") any-port)]
    (doseq [path ["/../z" "/%zz" "/a b"]]
      (with-open [socket (Socket. "localhost" (.getPort (URI. (:url server))))]
        (.setSoTimeout socket 30000)
        (io/copy (str "GET " path " HTTP/1.1\r\nHost: localhost\r\n\r\n") (.getOutputStream socket))
        (is (str/includes? (slurp socket) "\r\nConnection: close\r\n") path)))))

(deftest restore-prints-the-layout-and-warns-about-tokens
  (doseq [[layout advice] {{:replicas 2, :raw-split-at ["n" "a,b"]} "--replicas 2 --split-at a%2Cb,n\n"
                           {:split-at [[:users 5]]}                 ":replicas 3, :split-at [[:users 5]]"}]
    (clusters/with-directory
     (fn [directory]
       (with-open [cluster (qt/cluster 1 layout)
                   server  (ring/serve (qt/node cluster "a") any-port)]
         (let [file (str (io/file directory "backup"))]
           (raft/sync (qt/node cluster "a") {:timeout-ms 30000})
           (backup/save! (qt/node cluster "a") file)
           (testing layout
             (let [output (quorate (:url server) "restore" file (str (io/file directory "new")))]
               (is (str/includes? output advice))
               (is (str/includes? output "Tokens revoked since the backup are valid again"))))))))))

(deftest an-event-stream-keeps-carriage-returns
  (with-open [cluster (qt/cluster 1)
              server  (ring/serve (qt/node cluster "a") any-port)]
    (let [log (str (:url server) "/_logs/l")]
      (is (= 201 (status "POST" log :body "a\rb")))
      (is (str/includes? (:text (request "GET" log :headers {"Accept" "text/event-stream"}))
                         "event: base64\ndata: YQ1i\n")))))
