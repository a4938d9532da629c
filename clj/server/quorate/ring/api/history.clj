(ns quorate.ring.api.history
  "`/_history`: the keys as they were at an earlier time or revision. The caller needs the right to read them now."
  (:require [quorate.impl.futures :refer [done then-compose]]
            [quorate.ring.api.keys :as keys]
            [quorate.ring.formats.times :as times]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.ring.store.scans :as scans]
            [quorate.spi :as spi])
  (:import (java.time Instant)
           (java.util.concurrent Semaphore)))

(set! *warn-on-reflection* true)

(def ^:private ^Semaphore turns
  "Limits the pages that are being built to half the heap. One with a value of the largest size takes about 64 MiB."
  (Semaphore. (int (max 1 (min 1024 (quot (.maxMemory (Runtime/getRuntime)) (* 2 64 1024 1024))))) true))

(defn- page-json [context {:keys [revision entries more?]}]
  (cond-> {:revision revision
           :keys     (mapv #(dissoc (keys/entry-json context true %) :revision) (scans/visible context entries))}
    more? (assoc :next (request/encode-cursor (scans/past-reserved context (:key (peek entries)))))))

(defn- page-response
  "Blocks until it is this request's turn."
  [context node at prefix after]
  (.acquire turns)
  (try
    (let [{:keys [progress] :as page} (spi/past-page node at prefix after)]
      (if progress
        (response/json 202 (assoc (select-keys progress [:phase :done :total]) :at (str at)))
        (response/json 200 (page-json context page))))
    (finally (.release turns))))

(defn listing
  "The answer to `GET /_history`, a future."
  [{:keys [store keyspace grant] :as context} {{:strs [prefix at cursor] :or {prefix ""}} :params}]
  (let [prefix (keyspaces/check context :read (keyspaces/prefix-bytes context prefix) prefix)
        at     (times/past at (Instant/now))
        after  (some-> cursor request/decode-cursor)
        node   (spi/byte-view (:kv store) (some? keyspace))]
    ;; The log always has some deleted values. Only retention makes them part of a token's right to read.
    (when (and grant (not (:admin? grant)) (not (spi/retains-history? node)))
      (request/refuse 403 "This server has no QUORATE_HISTORY_RETENTION_MS, so only an admin token may read its past."))
    ;; A server that lags would take the end of its log for the present. A partitioned store is refused at once.
    (-> (if (spi/partitioned? node) (done nil) (spi/barrier! node (:timeout-ms store)))
        (then-compose (fn [_] (spi/run-blocking! node #(page-response context node at prefix after)))))))
