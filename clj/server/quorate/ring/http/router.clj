(ns quorate.ring.http.router
  "Finds the route for a request, among rows from `quorate.ring.routes.table`.

  The decoded path selects an *area*: one path such as `/_keys`, or a prefix such as `/_queues/`. Within a prefix,
  segments are decoded one by one, so a name may contain an escaped slash.

  Every request gets a route. One that responds with 404 or 405 has the details that its neighbours share, so a caller
  must pass their checks before it learns what exists."
  (:require [clojure.string :as str]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]))

(set! *warn-on-reflection* true)

;; --- routes for 404 and 405

(defn- shared-details [routes]
  (into {} (for [k     [:subject :views :any-node? :starting :where :check :quick? :long-poll? :events? :data?]
                 :when (apply = (map k routes))]
             [k (k (first routes))])))

(defn- refusal
  "A function from a method to the route that gives `answer` on behalf of `routes`, which are part of `area`."
  [area routes answer]
  (let [rights (set (map :right area))
        right  (cond (nil? (next rights))  (first rights)
                     (not (rights :write)) (rights :admin))
        route  (-> (shared-details routes)
                   (update :starting #(if (= :refuse-path %) % :serve))
                   (assoc :query :own, :handler (constantly answer)))
        read   (assoc route :right (or right :read))
        write  (assoc route :right (or right :write))]
    #(if (contains? #{:get :head} %) read write)))

(defn- by-method
  "A function from any method to its route, for the `routes` of one path."
  [area routes]
  (let [found   (into {} (map (juxt :method identity)) routes)
        found   (cond-> found (:get found) (assoc :head (:get found)))
        allowed (for [method ["GET" "HEAD" "POST" "PUT" "PATCH" "DELETE"]
                      :when  (some #(.equalsIgnoreCase ^String method (name %)) (keys found))]
                  method)
        refused (refusal area routes (response/not-allowed allowed))]
    (assert (apply distinct? (map :method routes)) (str "Two routes have the same method: " (:path (first routes))))
    #(or (found %) (refused %))))

;; --- segments

(defn- pattern
  "A string for each literal segment of `path`, and a keyword for each parameter."
  [path]
  (mapv #(or (keyword (second (re-matches #"\{(\w+)\}" %))) %) (rest (str/split path #"/"))))

(defn- bind
  "The path parameters if `segments` begin like `pattern`, otherwise nil."
  [pattern where segments]
  (when (<= (count pattern) (count segments))
    (reduce-kv (fn [params i wanted]
                 (let [segment (segments i)]
                   (cond (string? wanted)                  (if (= wanted segment) params (reduced nil))
                         ((get where wanted any?) segment) (assoc params wanted segment)
                         :else                             (reduced nil))))
               {} pattern)))

(defn- common-start [patterns]
  (into [] (comp (take-while #(apply = %)) (map first)) (apply map vector patterns)))

(defn- segment-matcher [area]
  (let [where   (:where (shared-details area))
        paths   (vec (for [[path routes] (group-by :path area)]
                       [(pattern path) (:where (first routes)) (by-method area routes)]))
        start   (common-start (map (comp pattern :path) area))
        missing (refusal area area response/no-such-path)]
    (fn [_ {:keys [uri request-method] :as request}]
      (let [segments (request/segments uri)]
        (or (some (fn [[pattern where route]]
                    (when-let [params (and (= (count pattern) (count segments)) (bind pattern where segments))]
                      (assoc request :route (route request-method), :path-params params)))
                  paths)
            (assoc request :route (missing request-method), :path-params (bind start where segments)))))))

;; --- areas

(defn- area-of
  "The `:exact` decoded path of a route's area, or its `:prefix`, perhaps with the parameter for the `:remainder`."
  [{:keys [path] applies? :when}]
  (let [[_ literal remainder] (re-matches #"/([^{]*)\{\*(\w+)\}" path)
        [_ root]              (re-find #"^/([^/]*/)" path)]
    (assoc (cond remainder {:prefix literal, :remainder (keyword remainder)}
                 root      {:prefix root}
                 :else     {:exact (subs path 1)})
           :applies? applies?)))

(defn- matcher
  "A function that adds the route and its parameters to a request for a decoded path in the area."
  [{:keys [exact prefix remainder]} area]
  (if (or exact remainder)
    (let [route (by-method area area)]
      (fn [k request]
        (assoc request
               :route       (route (:request-method request))
               :path-params (when remainder {remainder (subs k (count prefix))}))))
    (segment-matcher area)))

(defrecord ^:private Area [exact prefix applies? matcher])

(defn router
  "Indexes `routes`. An exact path goes first, then the longest prefix. One prefix must be empty."
  [routes]
  (let [areas (->> (group-by area-of routes)
                   (map (fn [[place area]] (map->Area (assoc place :matcher (matcher place area)))))
                   (sort-by (comp nil? :applies?)))]
    {:exact    (group-by :exact (filter :exact areas))
     ;; By first character, so that a request for a key passes none of the others.
     :prefixed (group-by (comp first :prefix) (sort-by (comp count :prefix) > (filter :prefix areas)))}))

(defn- first-match [areas ^String k request]
  (reduce (fn [_ {:keys [prefix applies? matcher]}]
            (when (and (or (nil? prefix) (.startsWith k prefix)) (or (nil? applies?) (applies? k request)))
              (reduced (matcher k request))))
          nil areas))

(defn match
  "`request` with its `:route` and `:path-params`. Rejects a malformed path."
  [{:keys [exact prefixed]} {:keys [uri] :as request}]
  (request/check-path uri)
  (let [k (request/path-key uri)]
    (or (first-match (exact k) k request)
        (first-match (prefixed (first k)) k request)
        (first-match (prefixed nil) k request))))
