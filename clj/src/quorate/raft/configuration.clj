(ns quorate.raft.configuration
  "The configuration of a node: the map that `quorate.raft/start` takes. A nil value counts as absent. Unknown keys are
  kept, since they may be your own. Times are in milliseconds and sizes in bytes."
  (:require [clojure.string :as str]
            [quorate.impl.config :as config]
            [quorate.impl.config.rules :as rules]
            [quorate.impl.config.settings :as settings]
            [quorate.impl.machine.user-snapshots :as user-snapshots]))

(set! *warn-on-reflection* true)

(defn- described [rows]
  (for [row rows
        :when (:doc row)
        :let [facts (remove nil? [(rules/values-text row) (some->> (rules/default-text row) (str "default: "))])
              text  (str/replace (rules/description row) #"\[([^\[\]]+)\]\((\S+\.md\S*?)\)" "$1 (docs/$2)")]]
    (str "\n\n  " (:key row) (when (seq facts) (str " (" (str/join "; " facts) ")"))
         (str/replace text #"(.{1,110})(?: |$)" "\n      $1"))))

;; `(doc quorate.raft.configuration)` lists every key.
(alter-meta! (the-ns 'quorate.raft.configuration) update :doc str
             (str/join (described (settings/rows :node :store)))
             "\n\n  The keys of `quorate.raft/connect` and `quorate.kv/connect`:"
             (str/join (described (settings/rows :client))))

(defn checked
  "`config` as `quorate.raft/start` would use it, with defaults and derived keys such as `:transport`, without starting
  anything. Throws ex-info `:raft/config`, with the `:key` and a message."
  [config]
  (let [found (config/checked config)]
    (user-snapshots/check! found)
    found))
