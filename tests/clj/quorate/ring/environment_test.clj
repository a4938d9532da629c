(ns quorate.ring.environment-test
  "Variables of other programs, such as STORAGE=s3, used to stop the server."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [quorate.ring.config :as config]
            [quorate.ring.config.environment :as environment])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)

(defn- refusal [env given]
  (try (environment/configuration env given) nil
       (catch ExceptionInfo e (ex-message e))))

(def ^:private unrelated
  [["STORAGE" "s3"] ["CLIENT_PORT" "http"] ["CLIENT_PORT" "3000"] ["CLIENT_LISTEN" "0.0.0.0"]
   ["ALLOWED_HOSTS" "* https://shop.example"] ["ASSUME_NO_TOKENS" "perhaps"] ["HEARTBEAT_MS" "30000"]
   ["HEARTBEAT_MS" "1s"] ["SHUTDOWN_DELAY_MS" "5s"] ["SPLIT_BYTES" "64M"] ["REPLACE_AFTER_MS" "1h"]
   ["READ_REPLICA_TTL_MS" "1h"] ["LISTEN" "0.0.0.0:8080"] ["NAME" "My Shop"]
   ["READ_REPLICA" "postgres://shop:secret@db/shop"]])

(deftest an-unrelated-value-is-ignored-with-a-warning
  (doseq [[variable value] unrelated
          :let [{:keys [config warnings]} (environment/configuration {variable value} {})]]
    (is (= (config/from-env {}) config) variable)
    (is (= 1 (count warnings)) variable)
    (is (str/includes? (first warnings) (str "QUORATE_" variable))))
  (let [{:keys [config warnings]} (environment/configuration (into {"DATA_DIR" "d"} unrelated) {})]
    (is (= (config/from-env {"DATA_DIR" "d"}) config))
    (is (not (re-find #"secret|Shop|s3" (str/join warnings))))))

(deftest prefixed-variables-and-flags-are-strict
  (doseq [[variable value] unrelated]
    (is (refusal {(str "QUORATE_" variable) value} {}) variable)
    (is (refusal {variable value} {variable value}) variable))
  (is (= "QUORATE_STORAGE is \"s3\"; it must be sled or fjall." (refusal {"QUORATE_STORAGE" "s3"} {}))))

(deftest nothing-is-ignored-at-the-cost-of-safety
  (are [env pattern] (re-find pattern (str (refusal env {})))
    {"ADMIN_TOKEN" "short"}                                   #"^ADMIN_TOKEN"
    {"HTTPS" "on"}                                            #"^HTTPS"
    {"REPLICAS" "three"}                                      #"^REPLICAS"
    {"SPLIT_AT" "a,"}                                         #"^SPLIT_AT"
    {"ELECTION_TIMEOUT_MS" "2s"}                              #"^ELECTION_TIMEOUT_MS"
    {"ELECTION_TIMEOUT_MS" "400", "HEARTBEAT_MS" "300"}       #"at least twice"
    {"READ_REPLICA" "ture"}                                   #"^READ_REPLICA"
    {"READ_REPLICA_TTL_MS" "5000"}                            #"set READ_REPLICA=true"
    {"CLIENT_LISTEN" "0.0.0.0", "CLIENT_PORT" "23000"}        #"restricted to loopback"
    {"NAME" "a b", "CLUSTER" "b=http://localhost:4000"}       #"^NAME"
    {"LISTEN" "::1 ::2", "HOST" "10.0.0.1", "INSECURE" "yes"} #"^LISTEN"
    {"PORT" "http"}                                           #"^PORT"))

(deftest flags-override-prefixed-variables-which-override-plain-ones
  (are [env given storage] (= {:config (config/from-env {"STORAGE" storage}), :warnings []}
                              (environment/configuration env given))
    {"STORAGE" "fjall"}                          {}                 "fjall"
    {"STORAGE" "fjall", "QUORATE_STORAGE" " "}   {}                 "fjall"
    {"STORAGE" "s3", "QUORATE_STORAGE" "fjall"}  {}                 "fjall"
    {"STORAGE" "fjall", "QUORATE_STORAGE" "bad"} {"STORAGE" "sled"} "sled")
  (is (nil? (refusal {"HTTPS" "on", "QUORATE_HTTPS" "false"} {}))))

(deftest the-variables-that-kubernetes-sets-for-services-have-no-effect
  (is (= {:config (config/from-env {}), :warnings []}
         (environment/configuration (zipmap ["QUORATE_PORT" "QUORATE_CLIENT_PORT" "QUORATE_RAFT_PORT"]
                                            (repeat "tcp://10.0.0.1:3000"))
                                    {}))))

(deftest the-variables-of-clients-and-the-launcher-have-no-effect
  (is (= {:config (config/from-env {}), :warnings []}
         (environment/configuration (zipmap (map #(str "QUORATE_" %) '[SERVER SERVERS TOKEN TOKEN_FILE CA LOG CACHE JAR
                                                                       SERVICE_HOST SERVICE_PORT])
                                            (repeat "1"))
                                    {}))))

;; QUORATE_DATA_DIR and QUORATE_JOIN were ignored, so the server bootstrapped a second cluster.
(deftest a-prefix-that-a-setting-lacks-prevents-startup
  (doseq [variable (remove (some-fn environment/prefixed #(str/starts-with? % "QUORATE_")) config/variables)
          :let     [message (str (refusal {(str "QUORATE_" variable) "hush", variable ""} {}))]]
    (is (str/includes? message (str "QUORATE_" variable " to " variable)) variable)
    (is (not (str/includes? message "hush"))))
  (is (re-find #"QUORATE_CLUSTER to CLUSTER, QUORATE_DATA_DIR to DATA_DIR"
               (str (refusal {"QUORATE_DATA_DIR" "d", "QUORATE_CLUSTER" "http://localhost:1", "JOIN" "true"} {}))))
  (are [env given] (= {:config (config/from-env {"DATA_DIR" "d"}), :warnings []} (environment/configuration env given))
    {"QUORATE_DATA_DIR" "e", "DATA_DIR" "d"} {}
    {"QUORATE_DATA_DIR" "e"}                 {"DATA_DIR" "d"}
    {"QUORATE_CLUSTER" "e", "DATA_DIR" "d"}  {"CLUSTER" ""}
    {"QUORATE_JOIN" " ", "DATA_DIR" "d"}     {}))

(deftest a-missing-prefix-is-warned-of
  (doseq [variable (filter #(str/starts-with? % "QUORATE_") config/variables)
          :let     [{:keys [config warnings]} (environment/configuration {(subs variable 8) "hush"} {})]]
    (is (= (config/from-env {}) config))
    (is (= [[true false]] (for [warning warnings] (map #(str/includes? warning %) [variable "hush"]))) variable))
  (are [env given] (= [] (:warnings (environment/configuration env given)))
    {"ZONE" "a", "QUORATE_ZONE" "b"} {}
    {"ZONE" "a"}                     {"QUORATE_ZONE" "b"}
    {"ZONE" ""}                      {}))

(deftest every-variable-since-0-2-0-has-a-prefixed-name
  (is (= #{"CLUSTER" "COMMAND_TIMEOUT_MS" "DATA_DIR" "HOST" "HTTP_BODY_BYTES" "HTTP_BODY_MS" "HTTP_CONNECTIONS"
           "HTTP_HEADER_BYTES" "HTTP_HEADER_MS" "HTTP_IDLE_MS" "HTTP_SEND_MS" "INSECURE" "JOIN" "PORT" "RAFT_PORT"
           "TLS_CA" "TLS_CERT" "TLS_KEY"}
         (set (remove (some-fn environment/prefixed #(str/starts-with? % "QUORATE_")) config/variables)))))
