(ns quorate.cli.backup-keys
  "Lists the keys in a backup file as `GET /_keys` would after a restore. Needs the native library, but no server."
  (:require [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.spi.directories :as directories]
            [quorate.tools.answers :refer [refusing]]
            [quorate.tools.servers :as servers]))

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

(defn reading
  "Returns `(f pages)`. `(pages keyspace prefix)` is a reducible of vectors of entries, with the progress as metadata.
  The whole file is checked before the first page, which `report!` follows unless it is nil."
  [file report! f]
  (refusing (directories/read-backup file {:progress-fn report!, :folder (servers/variable "TMPDIR")}
                                     #(f (partial pages %)))))
