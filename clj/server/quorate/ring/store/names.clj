(ns quorate.ring.store.names
  "The names of queues, logs and locks: strings, or any typed key with `?keys=edn`. A `kind` is `:queues`, `:logs` or
  `:locks`."
  (:require [quorate.ring.access :as access]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.http.request :as request]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn check-right
  "Rejects a client whose `grant` lacks the `right` to the name `x`."
  [grant right kind x]
  (when-not (access/may-use? grant right kind x)
    (let [what (case kind :queues "queue", :logs "log", :locks "lock")]
      (access/refuse grant right "the " what " " (pr-str x)
                     "; it needs " (or (access/missing-role grant right kind) (str "--" what)) "."))))

(defn check
  "Returns the name `x` if it is valid and the client has the `right` to it."
  [{:keys [grant] :as context} right kind x]
  (when (and (not (string? x)) (keyspaces/reserved? {:keyspace :edn} (spi/encode-key (:kv (:store context)) x)))
    (request/refuse 400 "Vectors that start with a :quorate.* keyword are reserved; use another name."))
  (check-right grant right kind x)
  x)

(defn of-segment
  "The name in a path `segment`, if the client has the right that `request` needs."
  [context request kind segment]
  (check context (access/right request) kind (if (:keyspace context) (payloads/read-edn "name" segment) segment)))

(defn enter
  "`context` with the `:name` from the request's path, if that has one."
  [kind context {{segment :name} :path-params, :as request}]
  (cond-> context segment (assoc :name (of-segment context request kind segment))))
