(ns quorate.ring.config-test
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.config :as config]
            [quorate.ring.http.server :as server])
  (:import (clojure.lang ExceptionInfo)))

(defn- refusal
  "The message with which the environment is refused; nil if it is accepted."
  [env]
  (try (config/from-env env) nil
       (catch ExceptionInfo e
         (is (= :ring/config (:error (ex-data e))))
         (ex-message e))))

(deftest the-defaults-are-a-single-node-on-loopback
  (is (= {:name "localhost:3000" :former-name nil :url "http://localhost:3000" :scheme "http" :host "127.0.0.1"
          :listen "127.0.0.1" :port 3000 :raft-port 13000 :data-dir "data/3000"
          :join? false :insecure? false :admin-token nil :allowed-hosts []
          :client-address nil :read-replica? false :read-replica-ttl-ms nil :shutdown-delay-ms 0 :tuning {}
          :assume-no-tokens? false :layout nil :tls nil :http server/defaults :command-timeout-ms 4000 :peers []}
         (config/from-env {}))))

(deftest an-advertised-client-address-needs-a-client-port
  (let [env {"QUORATE_CLIENT_ADVERTISE" "db1.example:7"}]
    (is (= "db1.example:7" (:client-advertise (config/from-env (assoc env "CLIENT_PORT" "23000")))))
    (is (re-find #"without CLIENT_PORT" (refusal env)))))

(deftest three-terminals-agree-on-names-and-addresses
  (let [envs [{"CLUSTER" "http://localhost:4000,http://localhost:5000"}
              {"CLUSTER" "http://127.0.0.1:3000/, http://LOCALHOST:5000" "PORT" "4000"}
              {"CLUSTER" "http://localhost:3000,http://localhost:4000" "PORT" "5000" "HOST" "localhost"}]
        seen (map (comp cluster/servers config/from-env) envs)]
    (is (= {"localhost:3000" "127.0.0.1:13000", "localhost:4000" "127.0.0.1:14000", "localhost:5000" "127.0.0.1:15000"}
           (first seen)))
    (is (apply = seen))
    (is (= ["localhost:4000" "localhost:5000"] (map :name (:peers (config/from-env (first envs))))) "in the order of the list")))

(deftest one-list-serves-all-servers
  (let [shared {"CLUSTER" "a=http://app_a_1:3100,\n b=http://app_b_1:3100", "INSECURE" "true", "RAFT_PORT" "7000"}]
    (doseq [own  [{"NAME" "b"} {"HOST" "app_b_1", "PORT" "3100"} {"NAME" "b", "HOST" "app_b_1"}]
            :let [config (config/from-env (merge shared own))]]
      (is (= ["b" "http://app_b_1:3100" ["a"]] [(:name config) (:url config) (map :name (:peers config))]))
      (is (= {"a" "app_a_1:7000", "b" "app_b_1:7000"} (cluster/servers config)))))
  (are [env own] (= (config/from-env env) (config/from-env (assoc env "CLUSTER" own)))
    {}             "http://localhost:3000"
    {"HOST" "::1"} "http://[0:0:0:0:0:0:0:1]:3000"))

(deftest only-tuning-that-is-set-reaches-the-engine
  (are [env tuning] (= tuning (:tuning (config/from-env env)))
    {"STORAGE" "Fjall"}                                  {:storage :fjall}
    {"ELECTION_TIMEOUT_MS" "2000", "HEARTBEAT_MS" "400"} {:timeout-ms 2000, :heartbeat-ms 400}))

(deftest a-tilde-is-the-home-directory
  (is (= (str (or (not-empty (System/getenv "HOME")) (System/getProperty "user.home")) "/q")
         (:data-dir (config/from-env {"DATA_DIR" "~/q"})))))

(deftest the-client-port-binds-loopback-unless-told-otherwise
  (are [env address] (= address (:client-address (config/from-env (assoc env "CLIENT_PORT" "23000"))))
    {}                                             "127.0.0.1:23000"
    {"HOST" "::1"}                                 "[::1]:23000"
    {"LISTEN" "0.0.0.0", "INSECURE" "true"}        "127.0.0.1:23000"
    {"CLIENT_LISTEN" "localhost"}                  "127.0.0.1:23000"
    {"CLIENT_LISTEN" "::", "INSECURE" "true"}      "[::]:23000"
    {"CLIENT_LISTEN" "0.0.0.0", "INSECURE" "true"} "0.0.0.0:23000"))

(deftest a-read-replica-never-bootstraps
  (is (= [true true] ((juxt :read-replica? :join?)
                      (config/from-env {"READ_REPLICA" "true", "JOIN" "false", "CLUSTER" "http://localhost:4000"})))))

(deftest nonsense-is-refused-with-a-sentence
  (are [env pattern] (re-find pattern (str (refusal env)))
    {"PORT" "seventy"}
    #"PORT is \"seventy\"; it must be an integer from 1 to 65535\."
    {"REPLICAS" "0"}                                      #"REPLICAS"
    {"SPLIT_BYTES" "1023"}                                #"SPLIT_BYTES.*1024"
    {"SPLIT_AT" "a,"}                                     #"empty entry"
    {"SPLIT_AT" "100%"}                                   #"%25"
    {"SPLIT_AT" "gr\uFFFDn"}                              #"cannot be decoded"
    {"SPLIT_AT" "_tokens"}                                #"in no partition"
    {"SPLIT_AT" (str/join "," (range 64))}                #"the limit is 63"
    {"PORT" "0"}                                          #"PORT"
    {"PORT" "65536"}                                      #"PORT"
    {"PORT" "60000"}                                      #"use an HTTP port up to 55535"
    {"RAFT_PORT" "-1"}                                    #"RAFT_PORT"
    {"CLIENT_PORT" "0"}                                   #"CLIENT_PORT"
    {"CLIENT_PORT" "3000"}                                #"HTTP port; choose a separate"
    {"CLIENT_PORT" "13000"}                               #"Raft port; choose a separate"
    {"CLIENT_LISTEN" "127.0.0.1"}                         #"without CLIENT_PORT"
    {"CLIENT_LISTEN" "127.0.0.1:23000"}                   #"give only the host"
    {"CLIENT_LISTEN" "0.0.0.0" "CLIENT_PORT" "23000"}     #"restricted to loopback"
    {"READ_REPLICA" "true"}                               #"READ_REPLICA is true, but CLUSTER lists no server"
    {"READ_REPLICA_TTL_MS" "5000"}                        #"set READ_REPLICA=true"
    {"JOIN" "maybe"}                                      #"JOIN is \"maybe\""
    {"JOIN" "true"}                                       #"lists no server to join"
    {"COMMAND_TIMEOUT_MS" "4s"}                           #"COMMAND_TIMEOUT_MS"
    {"CLUSTER" "localhost:4000"}                          #"\"localhost:4000\".*http://localhost:4000"
    {"CLUSTER" "https://localhost:4000"}                  #"not an http URL"
    {"CLUSTER" "http://:4000"}                            #"has no host"
    {"CLUSTER" "http://local host:4000"}                  #"not a URL"
    {"CLUSTER" "http://localhost:4000/path"}              #"more than a host and a port"
    {"CLUSTER" "http://localhost:99999"}                  #"port is not from"
    {"CLUSTER" "http://localhost:60000"}                  #"above 65535"
    {"CLUSTER" "http://localhost:4000,http://127.0.0.1:4000"} #"twice"
    {"NAME" "a b"}                                        #"NAME is \"a b\"; it must have"
    {"CLUSTER" "a b=http://localhost:4000"}               #"name is not valid"
    {"CLUSTER" "=http://localhost:4000"}                  #"name is not valid"
    {"CLUSTER" "a=http://localhost:4000,a=http://localhost:5000"} #"lists a twice"
    {"CLUSTER" "a=http://localhost:4000,http://localhost:4000"}   #"lists http://localhost:4000 twice"
    {"NAME" "a" "PORT" "3000" "CLUSTER" "a=http://localhost:4000"} #"HOST and PORT put it at localhost:3000"
    {"NAME" "a" "CLUSTER" "http://localhost:3000"}        #"write the entry as a=http://localhost:3000"
    {"NAME" "x" "CLUSTER" "a=http://localhost:3000"}      #"but NAME is x"
    {"JOIN" "true" "CLUSTER" "http://localhost:3000"}     #"lists no server to join"
    {"CLUSTER" "http://user@a_1:4000"}                    #"more than a host and a port"
    {"STORAGE" "rocksdb"}                                 #"sled or fjall"
    {"HEARTBEAT_MS" "251"}                                #"ELECTION_TIMEOUT_MS \(500\) must be at least twice"
    {"DATA_DIR" "\"/data\""}                              #"write the plain path"
    {"DATA_DIR" "$HOME/data"}                             #"write the plain path"
    {"DATA_DIR" "/var/Gr\uFFFD\uFFFDe"}                 #"DATA_DIR is \"/var/Gr.*start it with LC_ALL=C.UTF-8"
    {"TLS_CERT" "\uFFFD.pem"}                            #"TLS_CERT is .*LC_ALL=C.UTF-8"
    {"HOST" "0.0.0.0"}                                    #"other servers cannot connect"
    {"HOST" "10.0.0.1"}                                   #"INSECURE=true"
    {"CLUSTER" "http://10.0.0.2:3000"}                    #"INSECURE=true"
    {"TLS_CERT" "project.clj"}
    #"TLS_KEY is not set; set TLS_CERT, TLS_KEY and TLS_CA together"
    {"TLS_CERT" "project.clj" "TLS_KEY" "nowhere" "TLS_CA" "project.clj"} #"TLS_KEY is \"nowhere\", which is not a file"
    {"HOST" "10.0.0.1" "TLS_CERT" "project.clj" "TLS_KEY" "project.clj" "TLS_CA" "project.clj"} #"HTTP is unencrypted"
    {"HTTP_CONNECTIONS" "0"}                              #"HTTP_CONNECTIONS is \"0\"; it must be an integer from 8"
    {"HTTP_HEADER_MS" "soon"}                             #"HTTP_HEADER_MS"
    {"HTTP_BODY_BYTES" "8388609"}                         #"HTTP_BODY_BYTES"
    {"HOST" "a host"}                                     #"not a host name or address"))

(deftest servers-on-other-machines-need-a-word-of-trust
  (let [config (config/from-env {"HOST" "10.0.0.1" "CLUSTER" "http://Node-2.lan:3000,http://[fe80::1]:3000" "INSECURE" "true" "RAFT_PORT" "9000"})]
    (is (= {"10.0.0.1:3000" "10.0.0.1:9000", "node-2.lan:3000" "Node-2.lan:13000", "[fe80::1]:3000" "[fe80::1]:13000"}
           (cluster/servers config)))))

(deftest each-address-of-loopback-is-itself
  (let [seen (fn [host & others]
               (cluster/servers (config/from-env {"HOST" host
                                                  "CLUSTER" (str/join "," (map #(str "http://" % ":3000") others))})))]
    (is (= {"localhost:3000" "127.0.0.1:13000", "127.0.0.2:3000" "127.0.0.2:13000", "[::1]:3000" "[::1]:13000"}
           (seen "127.0.0.1" "127.0.0.2" "[::1]")
           (seen "127.0.0.2" "localhost" "[::1]")
           (seen "::1" "127.0.0.1" "127.0.0.2"))))
  (is (= ["http://[::1]:3000" "::1"] ((juxt :url :host) (config/from-env {"HOST" "[::1]"})))))

(deftest a-name-is-apart-from-the-address
  (let [config (config/from-env {"NAME" "c", "PORT" "5000"
                                 "CLUSTER" "a=http://localhost:3000, http://localhost:4000"})]
    (is (= {"c" "127.0.0.1:15000", "a" "127.0.0.1:13000", "localhost:4000" "127.0.0.1:14000"} (cluster/servers config)))
    (is (= "http://localhost:5000" (:url config))))
  (is (= "localhost:3000"
         (:name (config/from-env {"NAME" (str/trim (slurp "/proc/sys/kernel/hostname")), "WSL_DISTRO_NAME" "Debian"})))
      "Windows' Linux sets NAME to that of the machine"))

(deftest blank-variables-are-as-good-as-none
  (testing "as a shell script leaves them"
    (is (= (config/from-env {}) (config/from-env {"PORT" "" "CLUSTER" " " "JOIN" "" "HOST" "" "DATA_DIR" ""})))))

(deftest limits-and-certificates-come-from-the-environment
  (let [file   "project.clj"
        config (config/from-env {"TLS_CERT" file "TLS_KEY" file "TLS_CA" file "HTTP_CONNECTIONS" "99" "HTTP_HEADER_MS" "500"})]
    (is (= {:cert file, :key file, :ca file} (:tls config)))
    (is (= (assoc server/defaults :connections-max 99 :header-ms 500) (:http config)))))
