(ns quorate.cli.connection-test
  "Failover, redirects, proxies, tokens, HTTPS and path prefixes."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.cli.requests :as requests]
            [quorate.cli.support :refer [certificate! failure objects output run]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.common.connection :as connection]
            [quorate.load.http :as load-http]
            [quorate.load.nodes :as nodes]
            [quorate.load.options :as options]
            [quorate.load-stub :as stub]
            [quorate.ring.api :as api]
            [quorate.ring.config :as config]
            [quorate.ring.config.flags :as flags]
            [quorate.test :as qt]
            [quorate.tools.http :as http]
            [quorate.tools.terminal :as terminal])
  (:import (java.net InetAddress InetSocketAddress ServerSocket Socket)))

(set! *warn-on-reflection* true)

(defn- hung-server ^ServerSocket []
  (ServerSocket. 0 50 (InetAddress/getByName "127.0.0.1")))

(deftest dead-hung-and-leaderless-servers-are-passed-over
  (with-open [cluster (clusters/start 3 (assoc api/patient :timeout-ms 1000))
              hung    (hung-server)
              dead    (doto (Socket.) (.bind (InetSocketAddress. "127.0.0.1" 0)))]
    (let [[a b]       (mapv #(:url (api/serve (qt/node cluster %) :assume-no-tokens? true)) ["a" "b"])
          [hung dead] (map #(str "127.0.0.1:" %) [(.getLocalPort hung) (.getLocalPort dead)])]
      (output a "put" "k" "1")
      (is (eventually #(= 0 (first (run a "status")))))
      (qt/partition! cluster "a")
      (output b "health" "--wait" 60)
      (is (eventually #(= 3 (first (run a "health")))))
      (output [dead hung a b] "put" "k" "2")
      (is (= "2" (:value (first (objects [a b] "get" "k")))))
      (testing "status prints what it knows, and fails"
        (run! #(qt/kill! cluster %) ["b" "c"])
        (let [[status table message] (run [dead a] "status")]
          (is (= 3 status))
          (is (re-find #"SERVER +URL" table))
          (is (re-find #"No majority" message))))
      (testing "every server's failure is named"
        (let [message (failure [dead hung] "put" "k" "3" "--timeout" 1)]
          (is (every? #(str/includes? message %) ["3 No server" dead hung "timed out"]))
          (is (not (str/includes? message "taken effect"))))))))

(deftest a-token-file-is-read-or-its-mistake-is-named
  (api/with-server [_ {:keys [url]} nil {:admin-token api/admin}]
    (clusters/with-directory
     (fn [directory]
       (let [file (io/file directory "token")]
         (doseq [[text encoding pattern] [["%s\r\n" "UTF-16" #"^0 $"]
                                          ["\"%s\"\n" "UTF-8" #"(?s)^1 .*has quotation marks"]
                                          ["QUORATE_TOKEN=%s\n" "UTF-8" #"(?s)^1 .*has a variable's name"]]]
           (spit file (format text api/admin) :encoding encoding)
           (let [message (failure url "keys" "--token-file" file)]
             (is (and (re-find pattern message) (not (str/includes? message api/admin))) message))))))))

(deftest a-token-in-place-of-its-file-is-not-shown
  (doseq [secret ["hush-0123456789abcdef" "hush/0123456789+abc=" (.repeat "hush" 100)]
          :let   [message (failure "localhost:1" "keys" "--token-file" secret)]]
    (is (re-find #"^2 .*no such file.*QUORATE_TOKEN\b" message))
    (is (not (str/includes? message "hush")))))

(deftest add-gives-the-new-member-a-client-port
  (doseq [[host variables place expected]
          [["localhost" {} [] " --port 3002 --client-port 7002"]
           ["10.0.0.1" {"INSECURE" "true", "CLIENT_LISTEN" "10.0.0.1"} ["10.0.0.3:3000"]
            " --client-port 7001 --client-listen 10.0.0.3"]]
          :let [own     (config/from-env (assoc variables "HOST" host, "PORT" "3001", "CLIENT_PORT" "7001"))
                members [{:name "a", :url (str "http://" host ":3000")} {:name "b", :url (:url own)}]]]
    (with-redefs [requests/data (constantly {:name "b", :members members, :join-flags (flags/for-joining own)})]
      (is (str/ends-with? (:command (first (apply objects "localhost:1" "add" "c" place))) expected)))))

(deftest a-hung-server-does-not-block-an-upload
  (with-open [hung (hung-server)]
    (let [server (str "127.0.0.1:" (.getLocalPort hung))
          value  (.repeat "x" 8000000)
          within #(deref (future (%)) 120000 "blocked")]
      (is (re-find #"timed out" (within #(failure server "put" "k" value "--timeout" 1))))
      (with-redefs [load-http/slowest-bytes-per-ms Long/MAX_VALUE]
        (is (= {"timeout" 1}
               (within #(:errors (stub/run-load (str "k " value) "--timeout-ms" "300" "--retry-ms" "0" server)))))))))

(deftest only-a-read-is-repeated-when-its-outcome-is-unknown
  (doseq [fault [{:break? true} {:status 503, :text "A write may still take effect."} {:status 504}]
          :let  [received (atom 0)
                 ;; Some commands list the queues first, to warn of a misspelled name.
                 aside?   #(re-matches #"/_health|/_queues(\?.*)?" (:path %))
                 answer   #(if (or (aside? %) (< 1 (swap! received inc))) {:status 200} fault)]]
    (stub/with-server answer
      (fn [a]
        (stub/with-server answer
          (fn [b]
            (doseq [words [["queues" "put" "q" "v"] ["logs" "append" "l" "v"] ["put" "k" "v"] ["delete" "k"]
                           ["queues" "purge" "q"] ["delete" "--prefix" "p"] ["token" "t"]]]
              (reset! received 0)
              (is (re-find #"(?s)^3 .*may (have taken|still take) effect" (apply failure [a b] words)))
              (is (= 1 @received) words))
            (reset! received 0)
            (output [a b] "get" "k" "--json")
            (is (= 2 @received))))))))

(defn- shell-words [command]
  (pop (str/split (:out (shell/sh "sh" "-c" (str "printf '%s\\0' " command))) #"\x00" -1)))

(deftest quoted-words-survive-the-shell
  (let [chance (java.util.Random. 1)
        words  (repeatedly 300 (fn [] (str/join (repeatedly (.nextInt chance 6)
                                                            #(nth "q '\"\\$*?[]~#=!{},\n" (.nextInt chance 18))))))]
    (is (= words (shell-words (terminal/shell-command words))))))

(deftest commands-and-the-loader-reach-a-protected-server
  (clusters/with-directory
   (fn [directory]
     (with-open [cluster (qt/cluster 1 api/patient)]
       (with-redefs [connection/socket-address #(InetSocketAddress. "127.0.0.1" (int %2))]
         (let [{:keys [ca key] :as tls} (certificate! directory)
               serve  #(:url (api/serve (qt/node cluster "a") :tls tls, :admin-token api/admin, :prefix %))
               at     #(str/replace %1 #"(?<=//)[^:]+" %2)
               url    (at (serve "/kv") "quorate_a_1")
               token  (doto (str directory "/token") (spit (str api/admin "\r\n")))
               access ["--ca" ca "--token-file" token]
               ok     #(apply output url (concat access %&))]
           (is (= 1 (:operations (apply stub/run-load "k v\n" url "--timeout" "60" access))))
           (is (= "{\"key\":\"k\",\"value\":\"v\"}" (second (str/split-lines (ok "export")))))
           (ok "lock" "l" "--ttl" 600 "--" "true")
           (ok "backup" (io/file directory "backup"))
           (are [pattern server words] (re-find pattern (apply failure server "put" "k" "v" words))
             #"^1 .*QUORATE_TOKEN"     url                    ["--ca" ca]
             #"^3 .*--ca"              url                    []
             #"^3 .*does not name"     (at url "quorate_b_1") access
             #"^3 .*does not name"     (at url "localhost")   access
             #"^2 .*--ca"              url                    ["--ca" token]
             #"^2 .*only the token"    url                    ["--token-file" ca]
             #"^2 .*cannot be read"    url                    ["--token-file" (str token "s")])
           (let [{:keys [errors invalid-lines why]} (stub/run-load "k v\n" url "--timeout" "60" "--ca" ca)]
             (is (= [{"status 401" 1} 0] [errors invalid-lines]))
             (is (re-find #"QUORATE_TOKEN" why)))
           (let [plain (at (serve nil) "127.0.0.1")
                 wrong #(nodes/wrong-prefix (:nodes (options/parse (cons % access))) 60000)]
             (is (= [nil (str plain "/kv")] (map wrong [url (str plain "/kv")])))
             (testing "the command that add prints is a valid configuration"
               (let [[{:keys [command]}] (apply objects plain "add" "b" "[::1]:4000" "--tls-cert" ca "--tls-key" key
                                                "--tls-ca" ca access)
                     ;; An ephemeral port may leave no room for the default Raft port.
                     words (shell-words (str/replace command #"(a=https://[^:]+):\d+" "$1:3000"))]
                 (is (= ["b" "https" "::1" 4000 true tls]
                        ((juxt :name :scheme :host :port :join? :tls)
                         (config/from-env (flags/variables (drop 2 words)))))))))))))))

(deftest redirects-are-followed-and-the-token-stays-with-its-origin
  (let [echo (fn [request] {:status 200, :text (pr-str (mapv request [:method :target :body :authorization]))})]
    (stub/with-server echo
      (fn [other]
        (stub/with-server #(case (:path %)
                             "/near" {:status 302, :location "/a%2Fb?x=1"}
                             "/far"  {:status 307, :location (str "http://" other "/k")}
                             "/tls"  {:status 301, :location (str "https://" other "/k")}
                             "/loop" {:status 308, :location "loop"}
                             "/bad"  {:status 302, :location "a b"}
                             (echo %))
          (fn [server]
            (let [ask #(http/ask server %1 %2 {:credentials {:authorization "Bearer t"}, :wait-ms 60000
                                               :body        (when (= "PUT" %1) (.getBytes "v"))})]
              (is (= (pr-str ["GET" "/a%2Fb?x=1" "" "Bearer t"]) (http/text (ask "GET" "/near"))))
              (is (= (pr-str ["PUT" "/k" "v" nil]) (http/text (ask "PUT" "/far"))))
              (is (= [301 308 302] (map #(:status (ask "GET" %)) ["/tls" "/loop" "/bad"])))
              (is (= 302 (:status (ask "PUT" "/near")))))))))))

(defn- with-proxy
  "Calls `f` with the JVM's settings for a proxy on `port`. Every host name resolves to loopback."
  [scheme port f]
  (let [wanted {(str scheme ".proxyHost") "127.0.0.1", (str scheme ".proxyPort") (str port)
                "http.nonProxyHosts"      "direct.test"}
        before (mapv (fn [[k v]] [k (System/setProperty k v)]) wanted)]
    (try (with-redefs [connection/socket-address #(InetSocketAddress. "127.0.0.1" (int %2))] (f))
         (finally (doseq [[k v] before] (if v (System/setProperty k v) (System/clearProperty k)))))))

(defn- port-of [server]
  (:port (connection/endpoint server)))

(deftest the-jvm-s-proxy-settings-apply
  (stub/with-server (fn [request] {:status 200, :text (:target request)})
    (fn [server]
      (let [port   (port-of server)
            target #(http/text (http/ask (str % ":" port "/kv") "GET" "/k" {:wait-ms 60000}))]
        (is (= [(str "http://far.test:" port "/kv/k") "/kv/k"]
               (with-proxy "http" port #(mapv target ["far.test" "direct.test"]))))))))

(defn- tunnel-once!
  "Accepts one CONNECT, delivers its lines to `head`, and relays it to `port`."
  [^ServerSocket listener port head]
  (future
    (with-open [near (.accept listener), far (Socket. "127.0.0.1" (int port))]
      (deliver head (vec (take-while seq (line-seq (io/reader near)))))
      (io/copy "HTTP/1.1 200 OK\r\n\r\n" (.getOutputStream near))
      (future (io/copy (.getInputStream far) (.getOutputStream near)))
      (io/copy (.getInputStream near) (.getOutputStream far)))))

(deftest https-is-tunnelled-through-a-proxy
  (clusters/with-directory
   (fn [directory]
     (let [tls   (certificate! directory)
           token (doto (str directory "/token") (spit api/admin))
           head  (promise)]
       (api/with-server [_ server nil {:tls tls, :admin-token api/admin}]
         (with-open [listener (hung-server)]
           (let [place (str "quorate_a_1:" (port-of (:url server)))]
             (tunnel-once! listener (port-of place) head)
             (with-proxy "https" (.getLocalPort listener)
               #(output (str "https://" place) "put" "k" "v" "--ca" (:ca tls) "--token-file" token))
             (is (= [(str "CONNECT " place " HTTP/1.1") (str "Host: " place)] (deref head 0 nil))))))))))
