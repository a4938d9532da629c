(ns quorate.ring.views
  "The query parameters that many routes share: `keys` selects a keyspace, and `while` fences writes with a lock."
  (:require [clojure.string :as str]
            [quorate.ring.api.tickets :as tickets]
            [quorate.ring.keyspaces :as keyspaces]
            [quorate.ring.request :as request]
            [quorate.ring.view-store :as view-store]))

(set! *warn-on-reflection* true)

(defn requested?
  "False if `query` cannot have either parameter."
  [query]
  (and query (or (str/includes? query "keys=") (str/includes? query "while="))))

(defn- named? [k]
  (re-find #"^_(?:queues|logs|locks)(?:/|\z)" k))

(defn- keyed? [k]
  (if (str/starts-with? k "_")
    (re-find #"^_(?:ttl/|(?:keys|changes|txn)\z)" k)
    (not (contains? #{"" "metrics"} k))))

(defn- keyspace [k text]
  (case text
    (nil "raw") nil
    ;; Names are strings by default.
    "text"      (when-not (named? k) :text)
    "edn"       :edn
    (request/refuse 400 "keys must be raw, text or edn.")))

(defn parse
  "Moves the parameters that apply to the decoded path `k` from the query to the request's `:keyspace` and `::ticket`.
  Other routes reject them as unknown."
  [k {:keys [query-string request-method] :as request}]
  (if (requested? query-string)
    (let [known (cond (or (named? k) (= "_whoami" k)) #{"keys"}
                      (keyed? k) (if (contains? #{:get :head} request-method) #{"keys"} #{"keys" "while"}))
          {ours true, others false} (group-by #(contains? known (re-find #"^[^=]*" %)) (str/split query-string #"&"))
          given (request/parameters (str/join "&" ours) known)]
      (when (and (nil? known) (re-find #"(?:^|&)keys=text" query-string))
        (request/refuse 400 "This path is reserved; write the key in double quotes, with keys=edn."))
      (assoc request
             :query-string (str/join "&" others), :keyspace (keyspace k (given "keys")), ::ticket (given "while")))
    ;; An application's middleware may use the same key.
    (dissoc request :keyspace)))

(defn enter
  "The context for an admitted request from [[parse]], with its `:keyspace` and the matching `:store`."
  [{:keys [store] :as context} k {:keys [keyspace] ::keys [ticket] :as request}]
  (if (and store (or keyspace ticket))
    (do (keyspaces/check-typed context request)
        (cond-> (assoc context :keyspace keyspace)
          (keyed? k) (assoc :store (view-store/view store keyspace (some->> ticket (tickets/redeem context))))))
    context))
