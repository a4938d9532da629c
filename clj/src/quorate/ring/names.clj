(ns quorate.ring.names
  "The names of queues, logs and locks: strings, or any typed key with `?keys=edn`. A `kind` is `:queues`, `:logs` or
  `:locks`."
  (:require [quorate.ring.access :as access]
            [quorate.ring.futures :refer [then]]
            [quorate.ring.keyspaces :as keyspaces]
            [quorate.ring.payloads :as payloads]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn check-right
  "Rejects a client whose `grant` lacks the `right` to the name `x`."
  [grant right kind x]
  (when-not (access/may-use? grant right kind x)
    (let [what (case kind :queues "queue", :logs "log", :locks "lock")]
      (request/refuse 403 "The token " (:name grant) " is not allowed to " (name right) " the " what " " (pr-str x)
                      "; it needs --" what "."))))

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

(defn- shown [{:keys [keyspace store] :as context} request kind names]
  (cond keyspace             {kind (mapv #(spi/write-edn (:kv store) %) names)}
        (some string? names) {kind (filterv string? names)}

        (and (seq names) (keyspaces/typed-allowed? context request))
        {kind [], :hint (str "There are " (name kind) " whose names are not strings; list them with ?keys=edn.")}

        :else {kind []}))

(defn listing
  "The route that lists the names that the client may read. `(all)` returns a future of all names."
  [{:keys [grant] :as context} request kind all]
  {:answer (fn []
             (request/parameters (:query-string request) [])
             (then (all) (fn [names]
                           (->> (filter #(access/may-use? grant :read kind %) names)
                                (shown context request kind)
                                (response/json 200)))))})
