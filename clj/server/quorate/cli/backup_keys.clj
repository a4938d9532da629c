(ns quorate.cli.backup-keys
  "Lists the keys in a backup file as `GET /_keys` would after a restore. Needs the native library, but no server."
  (:require [quorate.cli.lines :as lines]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.spi.directories :as directories]
            [quorate.tools.answers :refer [refusing stop]]
            [quorate.tools.servers :as servers])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)

(def ^:private field-names {:key "key", :key-base64 "key_base64", :value "value", :base64 "base64", :edn "edn"})

(defn- listed [context {:keys [value], {:keys [ttl-ms expires-at ephemeral?]} :expiry, k :key}]
  (cond-> (update-keys (merge (keyspaces/key-json context k) (keyspaces/value-json context value)) field-names)
    ttl-ms     (assoc "ttl_ms" (max 1 (long ttl-ms)))
    ephemeral? (assoc "ephemeral" true)
    expires-at (assoc "expires_at" (str expires-at))))

(defn- pages [scan keyspace prefix]
  (let [context {:keyspace (keyword keyspace)}]
    (eduction (map (fn [{:keys [entries progress]}]
                     (with-meta (into [] (comp (remove #(keyspaces/reserved? context (:key %)))
                                               (map #(listed context %)))
                                      entries)
                       progress)))
              (scan (some? keyspace) (keyspaces/prefix-bytes context (or prefix ""))))))

(defn- check-store
  "The engine takes any other state for a damaged store."
  [{:keys [store? groups]}]
  (when (false? store?)
    (stop 1 "The backup holds the state of a reducer or another state machine, which has no keys to export. To read "
          "it, run quorate restore, and start your application on that directory."
          (some->> (lines/omitted-groups groups) (str "\n")))))

(defn reading
  "Returns the map `(f pages)`, with the `:skipped-groups` if there are any. `(pages keyspace prefix)` is a reducible of
  vectors of entries, with the progress as metadata. The whole file is checked before the first page, which `report!`
  follows unless it is nil."
  [file report! f]
  (refusing
   (let [options          {:progress-fn report!, :folder (servers/variable "TMPDIR")}
         counts           (try (directories/read-backup file options #(f (partial pages %)))
                               (catch ExceptionInfo e
                                 (when (= :raft/corrupt (:error (ex-data e)))
                                   (check-store (directories/backup-contents file options)))
                                 (throw e)))
         {:keys [groups]} (or (directories/backup-contents file options)
                              (stop 1 "The backup is damaged, or has changed meanwhile; run quorate verify on it."))]
     (cond-> counts (seq groups) (assoc :skipped-groups groups)))))
