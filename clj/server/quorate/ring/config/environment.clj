(ns quorate.ring.config.environment
  "Reads the configuration from an environment that the server shares with other programs.

  Most variables also have a name with the prefix QUORATE_, which takes precedence and must be valid.
  An invalid value under the plain name probably belongs to another program, so it is ignored where that is safe.
  The prefix shows that a variable is meant for Quorate, so it is refused on a setting that does not take it."
  (:require [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.ring.config :as config]
            [quorate.ring.config.settings :as settings])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)

(def prefixed
  "The variables that also have a name with the prefix. PORT is not among them: Kubernetes sets QUORATE_PORT."
  (into #{} (comp (filter :plain-name) (map :variable)) (vals settings/all)))

(def ^:private lenient
  "The defaults of the others could expose the server, fix another layout permanently, or break other servers' leases."
  (into #{} (filter #(= :ignored (:plain-name (settings/all %)))) prefixed))

(defn- safe-to-ignore?
  "Whether the invalid `value` of a [[lenient]] variable may be ignored, given the configuration without it."
  [variable value {:keys [listen], ::keys [named-servers?]}]
  (case variable
    ;; The default is HOST, which may be open to more clients.
    "LISTEN"       (address/loopback? listen)
    ;; Among named servers, this one would join as a stranger.
    "NAME"         (not named-servers?)
    ;; A database's address is unrelated, but a misspelt "true" must not make this server a voter.
    "READ_REPLICA" (re-find #"\w[.:/@]+\w" value)
    true))

(defn- prefixed-values
  "The values that `env` has for `variables` with the prefix. Kubernetes sets QUORATE_PORT to a URL for a Service named
  quorate, QUORATE_CLIENT_PORT for quorate-client, and so on."
  [env variables]
  (into {} (for [variable variables
                 :let     [value (get env (str "QUORATE_" variable))]
                 :when    (not (or (str/blank? value)
                                   (and (str/ends-with? variable "PORT") (re-find #"^(?:tcp|udp|sctp)://" value))))]
             [variable value])))

(defn- unset
  "The variables that have no value, in order."
  [env given]
  (sort (filter #(and (str/blank? (get env %)) (not (contains? given %))) config/variables)))

(defn- check-surplus-prefixes
  "Without its DATA_DIR, JOIN or CLUSTER, a server would bootstrap a second cluster."
  [env given]
  (when-let [meant (seq (sort (keys (prefixed-values env (remove prefixed (unset env given))))))]
    (settings/refuse "Not every setting takes the prefix QUORATE_; rename "
                     (str/join ", " (map #(str "QUORATE_" % " to " %) meant)) ", or unset "
                     (if (next meant) "those that belong" "it if it belongs") " to another program.")))

(defn- missing-prefixes
  "Only warnings, because names such as ZONE are common."
  [env given]
  (for [variable (unset env given)
        :let     [[_ plain] (re-matches #"QUORATE_(.+)" variable)]
        :when    (and plain (not (str/blank? (get env plain))))]
    (str "Warning: ignoring " plain ", which may belong to another program. If it is meant for Quorate, name it "
         variable ".")))

(defn- without-invalid
  "The `:config` of `variables`, and the errors of those in `optional` that it has `:ignored`."
  [variables optional]
  (try
    {:config (config/from-env variables), :ignored ()}
    (catch ExceptionInfo e
      (let [{:keys [variable]} (ex-data e)]
        (if (contains? optional variable)
          (update (without-invalid (dissoc variables variable) (disj optional variable)) :ignored conj e)
          (throw e))))))

(defn- warning
  "Omits the value, which may be another program's secret."
  [error]
  (let [{:keys [variable]} (ex-data error)]
    (str "Warning: ignoring " variable ", which may belong to another program. "
         (str/replace (ex-message error) #"(?s)\".*\"" "\"...\"")
         " If it is meant for Quorate, correct it, and name it QUORATE_" variable " to have mistakes refused.")))

(defn configuration
  "The `:config` that the environment `env` and the variables `given` as flags or in files describe, and `:warnings`
  about what it ignores. Throws like [[config/from-env]]."
  [env given]
  (check-surplus-prefixes env given)
  (let [own       (apply dissoc (prefixed-values env prefixed) (keys given))
        variables (merge (into {} env) own given)
        optional  (apply disj lenient (concat (keys own) (keys given)))]
    (try
      (let [{:keys [config ignored]} (without-invalid variables optional)
            facts (assoc config ::named-servers? (str/includes? (get variables "CLUSTER" "") "="))]
        (doseq [error ignored
                :let  [{:keys [variable]} (ex-data error)]
                :when (not (safe-to-ignore? variable (variables variable) facts))]
          (throw error))
        {:config config, :warnings (into (mapv warning ignored) (missing-prefixes env given))})
      (catch ExceptionInfo e
        (let [variable (re-find #"^[A-Z_]+(?= )" (ex-message e))]
          (throw (if (contains? own variable) (ex-info (str "QUORATE_" (ex-message e)) (ex-data e)) e)))))))
