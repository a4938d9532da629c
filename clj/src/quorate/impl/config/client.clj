(ns quorate.impl.config.client
  "Validates the configuration of `connect`."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.impl.config :as config]
            [quorate.impl.config.suggest :as suggest])
  (:import (java.util Map)))

(set! *warn-on-reflection* true)

(def ^:const session-ms-max "A dead client's locks are held for at most this long." 300000)

(def ^:private known
  (merge (select-keys config/known [:this-server :machine :default-command-timeout :pause-ms :insecure :log-level
                                    :readers :writers :validate :leader-change-fn :close-fn :error-fn
                                    :transaction-consistency])
         {:servers            ["a vector of client port addresses, \"host:port\""
                               #(and (sequential? %) (seq %) (every? string? %))]
          :token              ["checked separately, so that it is never printed" any?]
          :tls                ["{:ca file}, since a client has no certificate of its own"
                               #(and (map? %) (= [:ca] (keys %)) (config/path? (:ca %)))]
          :group              ["a string or a keyword" config/server-name?]
          :throw-when-failed? ["true or false" boolean?]
          :connect-timeout-ms ["a positive whole number of milliseconds" pos-int?]
          :session-ms         [(str "a number of milliseconds from 1000 to " session-ms-max)
                               #(and (int? %) (<= 1000 (long %) session-ms-max))]}))

(defn- unknown-key [k]
  (cond
    (= :timeout-ms k)          (str ":timeout-ms is a member's election timeout; a client has :connect-timeout-ms and"
                                    " :default-command-timeout.")
    (contains? config/known k) (str k " applies only to members; remove it from the client's configuration.")
    (keyword? k)               (str "The configuration key " k " is unknown"
                                    (if-let [near (suggest/nearest k (keys known))]
                                      (str "; did you mean " near "?")
                                      "."))
    :else                      "The keys of the configuration must be keywords."))

(defn- address [text]
  (or (config/address :servers text)
      (config/refuse! :servers (str (if (str/includes? text "/") "A URL" (pr-str text))
                                    " is not a valid entry of :servers; use \"host:port\" with the client port."))))

(defn checked
  "`given` with its defaults. Throws ex-info `:raft/config` with the `:key`."
  [given]
  (when-not (instance? Map given)
    (config/refuse! nil "The configuration must be a map, such as {:servers [\"127.0.0.1:23000\"]}."))
  (let [{:keys [servers token] :as given} (into {} (remove (comp nil? val)) (config/from-java given))]
    (doseq [k (keys given)
            :when (not (or (contains? known k) (qualified-keyword? k)))]
      (config/refuse! (when (keyword? k) k) (unknown-key k)))
    (when-not servers
      (config/refuse! :servers "The configuration needs :servers, the client port addresses of one or more servers."))
    (when (and (some? token) (or (not (string? token)) (str/blank? token)))
      (config/refuse! :token ":token must be a non-empty string; omit it if the cluster has no tokens."))
    (config/check-values known given)
    (config/check-types given)
    (merge {:this-server             (str "client-" (subs (str (random-uuid)) 24))
            :connect-timeout-ms      10000
            ;; Longer than a member's: a client must first notice that its server is unresponsive.
            :default-command-timeout 10000}
           given
           {:engine :client, :servers (into [] (comp (map address) (distinct)) servers)})))

(defn for-engine
  "The engine's configuration for a [[checked]] one."
  [{:keys [this-server machine tls group] :as checked}]
  (cond-> (assoc (select-keys checked [:engine :servers :token :insecure :session-ms :pause-ms :log-level])
                 :name    (config/server-text this-server)
                 :machine (or machine :hosted))
    tls   (assoc :ca (.getAbsolutePath (io/file (:ca tls))))
    group (assoc :group (config/server-text group))))
