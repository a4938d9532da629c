(ns quorate.impl.config.layout
  "The keys of a configuration that divide a key-value store into partitions."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.split-keys :as split-keys]))

(set! *warn-on-reflection* true)

(def config-keys "All keys that concern partitions." [:replicas :split-at :raw-split-at :replace-after-ms])

(def ^:private ^:const replicas-default 3)

(defn- refuse! [k message]
  (throw (errors/error :raft/config message {:key k})))

(defn- border [k encode x]
  (let [text (try
               (encode x)
               (catch clojure.lang.ExceptionInfo e
                 (refuse! k (str k " must have only keys. " (ex-message e)))))]
    (when (split-keys/everywhere? text)
      (refuse! k (str (pr-str (split-keys/readable text)) " in " k " is one of Quorate's own keys, which every server has; leave it out.")))
    text))

(defn borders
  "The borders of `config` in hex, ascending, each once; nil for a store without partitions. Throws ex-info `:raft/config`."
  [{:keys [replicas split-at raw-split-at]}]
  (when (or replicas split-at raw-split-at)
    (-> (sorted-set)
        (into (map #(border :split-at split-keys/typed %)) split-at)
        (into (map #(border :raw-split-at split-keys/raw %)) raw-split-at)
        vec)))

(defn check!
  "Throws ex-info `:raft/config` if `config`, that of a group if `group?`, cannot be divided as it says."
  [config group?]
  (when-let [k (first (filter config config-keys))]
    (cond
      group?                       (refuse! k (str "A group cannot have partitions; give " k " to quorate.kv/open."))
      (not= :kv (:machine config)) (refuse! k (str "Only a key-value store can have partitions; give " k " to quorate.kv/open."))
      (nil? (borders config))      (refuse! k (str k " concerns partitions; also give :replicas or :split-at, or leave it out.")))))

(defn for-engine
  "The engine's keys for the partitions of `config`; nil if it has none."
  [config]
  (when-let [all (borders config)]
    (assoc (select-keys config [:replace-after-ms])
           :replicas   (:replicas config replicas-default)
           :split-at   (str/join " " all)
           :everywhere (str/join " " split-keys/everywhere))))
