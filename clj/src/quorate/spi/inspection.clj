(ns quorate.spi.inspection
  "What a front end needs to list queues, logs and locks. A `kind` is `:queues`, `:logs` or `:locks`. Reads block."
  (:require [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.locks.inspection :as locks]
            [quorate.impl.logs.overview :as log-overview]
            [quorate.impl.logs.usage :as log-usage]
            [quorate.impl.node :as node]
            [quorate.impl.queues.managing.overview :as queue-overview]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]))

(set! *warn-on-reflection* true)

(defn position
  "The bytes to pass as `:after`, for [[names]] to continue after `object-name`."
  ^bytes [object-name]
  (entries/element-bytes object-name))

(defn names
  "A reducible of the names in key order, read page by page. `opts`: `:timeout-ms`, `:after`, `:consistency`."
  [store kind opts]
  (let [rt (node/store-runtime store)]
    (case kind
      :queues (catalog/names-after rt :queue opts)
      :logs   (catalog/names-after rt :log opts)
      :locks  (locks/names-after rt opts))))

(defn summary
  "The counts of a queue or log on the local replica, as in the HTTP API's listings. The work is bounded."
  [store kind object-name]
  ((case kind :queues queue-overview/summary, :logs log-overview/summary) (node/store-runtime store) object-name))

(defn held-locks
  "A reducible of `{:name :held-ms}` for each lock, except leader elections. `opts`: `:timeout-ms`, `:consistency`."
  [store opts]
  (locks/held (node/store-runtime store) opts))

(defn unconfigured-logs
  "The names of the logs on the local replica that have no stored options, and are therefore never trimmed."
  [store]
  (log-overview/unconfigured-logs (node/store-runtime store)))

(defn with-visible-logs
  "Calls `f`. In it, a node's metrics cover only the logs whose names satisfy `visible?`."
  [visible? f]
  (binding [log-usage/*visible?* visible?]
    (f)))

(def hidden-key "What stands for a key that is not visible." split-keys/hidden)

(defn with-visible-keys
  "Calls `f`. In it, a node's status decodes only the split keys whose stored bytes satisfy `visible?`."
  [visible? f]
  (binding [split-keys/*visible?* visible?]
    (f)))

(defn mask-keys
  "Like [[with-visible-keys]] for a `message` that names keys in hex."
  [message visible?]
  (split-keys/masked message visible?))

(defn name-keys
  "A `message` with the keys that it names in hex as text. Call [[mask-keys]] first."
  [message]
  (split-keys/in-words message))

(defn contenders
  "`quorate.locks/info` with each contender's `:since-ms`. Only `{:capped? true}` if there are more than `:limit`."
  [store lock-name opts]
  (locks/contenders store lock-name opts))
