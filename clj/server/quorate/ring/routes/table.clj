(ns quorate.ring.routes.table
  "The notation of `quorate.ring.routes`. A row is `[method path right handler operation-id summary details]`. One
  without an id and summary stays out of the documentation.

  In the path, `{name}` is one segment, and a final `{*name}` is all the rest. `(handler context request)` returns a
  response, or a future of one. Its request has the `:route`, `:path-params` by keyword, the query's `:params` by name,
  and the body's `:octets`. The right is one of [[rights]]. The details are optional:

  Access
    :subject      `(subject request)` is the raw key, prefix or `[kind name]` to which the token needs the right.
                  Otherwise, and for typed keys, `:check` or the handler must check that
    :offline      why it works without a quorum: `:diagnosis`, `:local-read` if the query asks for one, or `:rescue`
                  if the server has lost its log
    :views        what `?keys=` selects, see `quorate.ring.store.views`
    :any-node?    a node with its own state machine has it too
    :starting     until the store is open: `:serve`, `:refuse` (the default), or `:refuse-path`, where the 503 also
                  replaces 404 and 405

  Matching
    :when         `(when decoded-path request)` is false if the path is left to other rows
    :where        path parameter -> predicate; the path does not exist unless they hold

  Input
    :check        `(check context request)` rejects the request, even before 404 and 405, or returns the context
    :takes        keys of `quorate.ring.openapi.parameters`, besides those in the path, `keys` and `while`
    :query        `:listed` (the default) rejects any others; `:none` rejects any query; `:own` leaves it to the handler
    :body         a schema's name, a content type of `quorate.ring.openapi`, or `:ignored` if it is read and dropped
    :reads-body?  the handler reads the body itself
    :open         `(open context request)` is a future of the handler's context

  Execution
    :quick?       never blocks, so it runs on the server's I/O threads
    :probe?       has threads of its own, so that it never waits behind other requests
    :timed?       fails if the store exceeds the command timeout
    :long-poll?   may wait, and ends when the server stops
    :events?      an EventSource gets failures as events
    :data?        counts as a read or write in the trends

  Documentation
    :tag          its chapter
    :returns      status -> [description content & headers]; 204 by default
    :errors       statuses besides those that any request, or any upload, can get"
  (:require [quorate.ring.openapi.parameters :as parameters]))

(set! *warn-on-reflection* true)

(def rights
  "What a route can require of its caller, and who has that right. For the roles, see `Action` in the engine."
  (array-map :public     "Anyone"
             :token      "Any valid token; the response shows only what it may see"
             :read       "A token that may read the key, prefix, lock, queue or log"
             :write      "A token that may write to it"
             :per-key    "A token that may read or write each key in the body"
             :inspect    "A token with any role for the queue or log, or one that may read it"
             :produce    "A token with that role for the queue or log, or one that may write to it"
             :consume    "The same, for this role"
             :administer "The same, for this role"
             :admin      "An admin token, which has all other rights too"))

(def ^:private choices
  "The details, with their values if those are few."
  (merge (zipmap [:method :path :right :handler :id :summary :subject :any-node? :when :where :check :takes
                  :body :reads-body? :open :quick? :probe? :timed? :long-poll? :events? :data? :tag :returns
                  :errors]
                 (repeat any?))
         {:offline  #{:diagnosis :local-read :rescue}
          :views    #{:keys :names :rights}
          :starting #{:serve :refuse :refuse-path}
          :query    #{:listed :none :own}}))

(defn- expand
  "The rows in `x`, which may be nested, as maps."
  [x]
  (cond (map? x)             [x]
        (keyword? (first x)) (let [[fields [details]] (split-with (complement map?) x)]
                               [(merge details (zipmap [:method :path :right :handler :id :summary] fields))])
        :else                (mapcat expand x)))

(defn with
  "`rows`, with the `details` that they do not set themselves."
  [details & rows]
  (map (partial merge details) (expand rows)))

(defn below
  "`rows`, whose paths continue `parent`."
  [parent & rows]
  (map #(update % :path (partial str parent)) (expand rows)))

(defn ok
  "The `:returns` of a route that responds with `content`."
  [content]
  {200 ["OK" content]})

(defn query-names
  "The names of the query parameters among `takes`."
  [takes]
  (into [] (comp (map parameters/all) (filter #(= "query" (:in %))) (map :name)) takes))

(defn- query-lists [takes]
  (set (query-names (filter #(= "array" (:type (:schema (parameters/all %)))) takes))))

(defn- problem [{:keys [right handler takes] :as route}]
  (cond (not (rights right)) (str "needs one of the rights " (vec (sort (keys rights))))
        (not (fn? handler))  "needs a handler"
        :else (or (some #(when-not (parameters/all %) (str "takes the undeclared parameter " %)) takes)
                  (some (fn [[k v]] (when-not ((choices k #{}) v) (str "has the unknown detail " k " " v))) route))))

(defn routes
  "`rows` as maps, each with its `:query-names`, of which the `:query-lists` may be repeated. Throws if one is
  incomplete or misspelled."
  [& rows]
  (mapv (fn [{:keys [method path takes] :as route}]
          (when-let [problem (problem route)]
            (throw (IllegalArgumentException. (str "The route " method " " path " " problem "."))))
          (merge {:starting :refuse, :query :listed, :query-names (query-names takes), :query-lists (query-lists takes)}
                 route))
        (expand rows)))
