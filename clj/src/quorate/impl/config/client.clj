(ns quorate.impl.config.client
  "Validates the configuration of `connect`."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.config :as config]
            [quorate.impl.config.rules :as rules]
            [quorate.impl.config.settings :as settings]
            [quorate.impl.config.suggest :as suggest]
            [quorate.impl.log-queue :as log-queue])
  (:import (java.util Map)
           (java.util.function Supplier)))

(set! *warn-on-reflection* true)

(def ^:private rows (settings/rows :client))
(def ^:private known (rules/by-key rows))

(def ^:const session-ms-max "A dead client's locks are held for at most this long." abi/client-session-ms-max)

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

(defn- supplier? [token]
  (or (fn? token) (var? token) (instance? Supplier token)))

(defn checked
  "`given` with its defaults. Throws ex-info `:raft/config` with the `:key`."
  [given]
  (log-queue/name-sources!)
  (when-not (instance? Map given)
    (config/refuse! nil "The configuration must be a map, such as {:servers [\"127.0.0.1:23000\"]}."))
  (let [{:keys [servers token] :as given} (into {} (remove (comp nil? val)) (config/from-java given))]
    (doseq [k (keys given)
            :when (not (or (contains? known k) (qualified-keyword? k)))]
      (config/refuse! (when (keyword? k) k) (unknown-key k)))
    (when-not servers
      (config/refuse! :servers "The configuration needs :servers, the client port addresses of one or more servers."))
    (when (and (some? token) (not (supplier? token)) (or (not (string? token)) (str/blank? token)))
      (config/refuse! :token
                      ":token must be a non-empty string, or a function; omit it if the cluster has no tokens."))
    (when (and token (:token-file given))
      (config/refuse! :token-file "Give either :token or :token-file, not both."))
    (config/check-values known given)
    (config/check-types given)
    (merge {:this-server (str "client-" (subs (str (random-uuid)) 24))}
           (select-keys (settings/defaults rows) [:connect-timeout-ms :default-command-timeout :throw-when-failed?])
           given
           {:engine :client, :servers (into [] (comp (map address) (distinct)) servers)})))

(defn for-engine
  "The engine's configuration for a [[checked]] one."
  [{:keys [this-server machine tls group token token-file] :as checked}]
  (cond-> (assoc (rules/for-engine rows checked)
                 :engine  :client
                 :name    (config/server-text this-server)
                 :machine (or machine :hosted))
    (supplier? token) (-> (dissoc :token) (assoc :token-supplier true))
    token-file        (assoc :token-file (.getAbsolutePath (io/file token-file)))
    tls               (assoc :ca (.getAbsolutePath (io/file (:ca tls))))
    group             (assoc :group (config/server-text group))))
