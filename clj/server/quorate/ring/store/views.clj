(ns quorate.ring.store.views
  "The query parameters that many routes share: `keys` selects a keyspace, and `while` fences writes with a lock.

  A route's `:views` says what they apply to: `:keys`, which takes both; the `:names` of locks, queues or logs; or the
  caller's `:rights`."
  (:require [clojure.string :as str]
            [quorate.ring.api.tickets :as tickets]
            [quorate.ring.http.request :as request]
            [quorate.ring.store :as store]
            [quorate.ring.store.keyspaces :as keyspaces]))

(set! *warn-on-reflection* true)

(defn requested?
  "False if `query` cannot have either parameter."
  [query]
  (and query (or (str/includes? query "keys=") (str/includes? query "while="))))

(defn parameters
  "Those that a route with these `views` takes with `method`."
  [views method]
  (cond (nil? views)                                                 []
        (and (= :keys views) (not (contains? #{:get :head} method))) [:while :keys]
        :else                                                        [:keys]))

(defn- keyspace [views text]
  (case text
    (nil "raw") nil
    ;; Names are strings by default.
    "text"      (when-not (= :names views) :text)
    "edn"       :edn
    (request/refuse 400 "keys must be raw, text or edn.")))

(defn parse
  "Moves the route's [[parameters]] from the query to the request's `:keyspace` and `::ticket`. Other routes reject them
  as unknown."
  [{{:keys [views]} :route, :keys [query-string request-method] :as request}]
  (if (requested? query-string)
    (let [known (into #{} (map name) (parameters views request-method))
          {ours true, others false} (group-by #(contains? known (re-find #"^[^=]*" %)) (str/split query-string #"&"))
          given (request/parameters (str/join "&" ours) known)]
      (when (and (nil? views) (re-find #"(?:^|&)keys=text" query-string))
        (request/refuse 400 "This path is reserved; write the key in double quotes, with keys=edn."))
      (assoc request
             :query-string (str/join "&" others), :keyspace (keyspace views (given "keys")), ::ticket (given "while")))
    ;; An application's middleware may use the same key.
    (dissoc request :keyspace)))

(defn enter
  "The context for an admitted request from [[parse]], with its `:keyspace` and the matching `:store`."
  [{:keys [store] :as context} {:keys [route keyspace] ::keys [ticket] :as request}]
  (if (and store (or keyspace ticket))
    (do (keyspaces/check-typed context request)
        (cond-> (assoc context :keyspace keyspace)
          (= :keys (:views route))
          (assoc :store (store/view store keyspace (some->> ticket (tickets/redeem context))))))
    context))
