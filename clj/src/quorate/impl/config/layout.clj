(ns quorate.impl.config.layout
  "Configuration of a partitioned key-value store."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.config.settings :as settings]))

(set! *warn-on-reflection* true)

(def ^:private rows (settings/rows :store))

(defn- refuse! [k message]
  (throw (errors/error :raft/config message {:key k})))

(defn- split-key [k encode x]
  (let [text (try
               (encode x)
               (catch clojure.lang.ExceptionInfo e
                 (refuse! k (str k " must contain only valid keys. " (ex-message e)))))]
    (when (split-keys/everywhere? text)
      (refuse! k (str (pr-str (split-keys/readable text)) " in " k
                      " is one of Quorate's own keys, which are never partitioned; remove it.")))
    text))

(defn- encoded-split-keys
  "The distinct split keys of `config`, in hex and sorted, or nil if it is not partitioned. Throws ex-info
  `:raft/config`."
  [{:keys [replicas split-at raw-split-at]}]
  (when (or replicas split-at raw-split-at)
    (-> (sorted-set)
        (into (map #(split-key :split-at split-keys/typed %)) split-at)
        (into (map #(split-key :raw-split-at split-keys/raw %)) raw-split-at)
        vec)))

(defn check!
  "Throws ex-info `:raft/config` if the partition settings are invalid. `group?` is true for a group's configuration."
  [config group?]
  (when-let [k (first (filter config (map :key rows)))]
    (cond
      group?                       (refuse! k (str "A group cannot have partitions; pass " k
                                                   " to quorate.kv/open."))
      (not= :kv (:machine config)) (refuse! k (str "Only a key-value store can have partitions; pass " k
                                                   " to quorate.kv/open."))
      :else                        (encoded-split-keys config))))

(defn for-engine
  "The initial partitions in the engine's format; nil for an undivided store."
  [config]
  (when-let [all (encoded-split-keys config)]
    {:replicas   (:replicas config (:replicas (settings/defaults rows)))
     :split-at   (str/join " " all)
     :everywhere (str/join " " split-keys/everywhere)}))
