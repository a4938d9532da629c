(ns quorate.misuse.http-api
  "The routes, for `quorate.misuse.check`. Their parameters are those of the route table, and their JSON fields those of
  the OpenAPI schemas."
  (:require [clojure.string :as str]
            [quorate.misuse.check :as check]
            [quorate.misuse.scenes :as scenes]
            [quorate.ring.api :as api]
            [quorate.ring.json :as json]
            [quorate.ring.openapi.parameters :as parameters]
            [quorate.ring.routes :as routes]
            [quorate.tools.http :refer [escaped]]))

(set! *warn-on-reflection* true)

(defn- answer [{:keys [http]} line & options]
  (let [{:keys [status text] :as response} (apply api/call http line options)]
    (assert (< (long status) 500) (str line " " status " " text))
    (if (< (long status) 400) response (throw (ex-info (str status " " text) {})))))

(defn- ticket [scene part path]
  (scenes/the scene part)
  (last (str/split (:location (answer scene (str "POST /_queues/q" path "/take"))) #"/")))

(defn- first-ref [scene part path]
  (scenes/the scene part)
  (-> (answer scene (str "GET /_queues/q" path)) :json :jobs first :ref))

(defmethod scenes/build :scene/job-ticket [_ scene] (ticket scene :scene/queue ""))
(defmethod scenes/build :scene/letter-ticket [_ scene] (ticket scene :scene/buried "/dead"))
(defmethod scenes/build :scene/letter-ref [_ scene] (first-ref scene :scene/buried "/dead"))
(defmethod scenes/build :scene/failed-ref [_ scene] (first-ref scene :scene/buried-twice "/dead/dead"))
(defmethod scenes/build :scene/lease [_ scene] (:json (answer scene "POST /_locks/held?ttl=600")))
(defmethod scenes/build :scene/lock-ticket [_ scene] (:ticket (scenes/the scene :scene/lease)))
(defmethod scenes/build :scene/fencing-token [_ scene] (str (:token (scenes/the scene :scene/lease))))

(defmethod scenes/build :scene/token [_ scene]
  (run! #(answer scene "POST /_tokens" :body {:name %, :admin true}) ["t" "other"])
  "t")

(defmethod scenes/build :scene/entry-id [_ scene]
  (scenes/the scene :scene/log)
  (-> (answer scene "GET /_logs/l") :json :entries first :id))

(def ^:private any-text {:means {:other :literal}})
(def awaited-name "Any other text would be a server to wait for." {:wrong [[:nil check/omitted] [:empty ""]]})
(def ^:private any-bytes {:valid "v", :wrong [[:nil nil] [:empty ""]], :means :literal})

(def ^:private meanings
  "The parameters for which a wrong value has a meaning."
  (merge (zipmap [:path/key :path/name :path/schedule :path/reader :prefix :worker :split/at :or :ref]
                 (repeat any-text))
         {:id                 (assoc any-text :twice? true)
          :job/key            any-text
          :key_edn            any-text
          :note               {:means :literal}
          :X-Forwarded-Prefix {:means :omitted}}))

(defn- fields
  "A JSON body: `valid`, with wrong values for each field of the `schema` at each of the `paths`."
  [valid schemas-by-path exceptions]
  {:valid valid, :means (exceptions [])
   :parts (merge (into {} (for [[path schema] schemas-by-path
                                field         (keys (:properties schema))]
                            [(conj path (name field)) {:nil :literal}]))
                 (dissoc exceptions []))})

(defn- rows
  "`{operation-id details}`, where `:given` has the valid call's parameters."
  [schema]
  (let [put     {"put" "k", "value" "v"}
        text    {:nil :literal, :empty :literal, :other :literal}
        resets  {:nil :resets, :empty :resets}
        workers (fn [id queue ticket]
                  (into {(str "take" id) {:needs [queue]}}
                        (for [verb ["renew" "acknowledge" "requeue" "release" "reject"]]
                          [(str verb id) {:given {:path/job ticket}}])))
        letters (fn [id queue ref]
                  {(str "retry" id "s") {:given {:ref ref}, :params {:ref {:means {:nil :omitted, :other :literal}}}}
                   (str "cancel" id)    {:given {:ref ref}}
                   (str "purge" id "s") {:needs [queue]}})]
    (merge
     {"putKey"         {:body any-bytes}
      "deleteKey"      {}
      "deleteKeys"     {:given {:prefix "k"}, :params {:cursor {:means {:empty :omitted}}}}
      "loadKeys"       {:body (fields {"key" "k", "value" "v"} {[] (schema :LoadLine)}
                                      {[] {:nil :literal, :empty :literal}, ["value"] text, ["revision"] text})}
      "runTransaction" {:given {:keys "text"}
                        :body  (fields {"if"   [{"key" "k", "revision" 1} {"key" "k", "exists" false}]
                                        "then" [{"delete" "other"}]
                                        "else" [put {"add" "n", "by" 1}]}
                                       {["else" 0] (schema :PutValue), ["else" 1] (schema :Add)}
                                       {[] {:empty :literal}, ["if"] {:nil :all, :empty :all}, ["if" 0] nil
                                        ["if" 0 "key"] text, ["if" 0 "revision"] nil, ["if" 1 "exists"] nil
                                        ["then" 0 "delete"] text, ["else" 0 "put"] text, ["else" 0 "value"] text
                                        ["else" 1 "add"] text})}

      "acquireLock"   {}
      "evictFromLock" {:given {:fencing_token :scene/fencing-token}}
      "renewLock"     {:given {:path/ticket :scene/lock-ticket}}
      "releaseLock"   {:given {:path/ticket :scene/lock-ticket}}

      "enqueueJob"      {:needs [:scene/queue], :body any-bytes}
      "deleteQueue"     {:needs [:scene/queue]}
      "pauseQueue"      {:needs [:scene/queue]}
      "resumeQueue"     {:needs [:scene/queue]}
      "purgeJobs"       {:needs [:scene/queue]}
      "cancelJob"       {:needs [:scene/queue], :given {:id "j"}}
      "rescheduleJob"   {:needs [:scene/queue], :given {:id "j", :delay "600"}}
      "setQueueOptions" {:needs [:scene/queue]
                         :body  (fields {"attempts" 3, "limit" {"count" 8}} {[] (schema :QueueOptions)}
                                        {[] {:empty :literal}, ["limit"] resets, ["limit" "count"] {:nil :resets}
                                         ["dead"] text, ["dead_edn"] text})}
      "putSchedule"     {:needs [:scene/scheduled], :given {:cron "@yearly"}, :body any-bytes}
      "runSchedule"     {:needs [:scene/scheduled]}
      "deleteSchedule"  {:needs [:scene/scheduled]}

      "appendEntry"   {:needs [:scene/log], :body any-bytes}
      "deleteLog"     {:given {:upto :scene/entry-id}}
      "deleteReader"  {:needs [:scene/read-log]}
      "setLogOptions" {:needs [:scene/log]
                       :body  (fields {"keep" {"count" 8}, "limit" {"count" 8}} {[] (schema :LogOptions)}
                                      {[] {:empty :literal}, ["keep"] resets, ["keep" "count"] {:nil :resets}
                                       ["limit"] resets, ["limit" "count"] {:nil :resets}})}

      "createToken" {:body (fields {"name" "new", "read" ["k"]} {[] (schema :TokenRequest)}
                                   {["read"] {:nil :literal, :empty :literal}, ["read" 0] {:empty :all}})}
      "revokeToken" {:given {:path/name :scene/token}}

      "removeMember"       {:refused? true}
      "replaceMember"      {:refused? true, :given {:by "a"}, :params {:by awaited-name}}
      "transferLeadership" {}
      "movePartition"      {:refused? :at-once, :given {:to "a"}}
      "unpinPartition"     {:refused? :at-once}
      "recoverPartition"   {:refused? :at-once}
      "splitPartition"     {:refused? true, :given {:split/at "k"}}
      "cancelSplit"        {}
      "startCompaction"    {}
      "recordBackup"       {:refused? true, :given {:backup/id "00000000-1"}}}
     (workers "Job" :scene/queue :scene/job-ticket)
     (workers "DeadLetter" :scene/buried :scene/letter-ticket)
     (letters "DeadLetter" :scene/buried :scene/letter-ref)
     (letters "FailedLetter" :scene/buried-twice :scene/failed-ref))))

(def ^:private writing (filter #(and (:id %) (not= :get (:method %))) routes/all))

(defn unlisted
  "The routes that change something and have no row."
  []
  (remove (rows (constantly nil)) (map :id writing)))

(defn- path-values [{:keys [path tag]}]
  (select-keys {:path/key    "k", :path/name (get {"queues" "q", "logs" "l"} tag "held"), :path/schedule "s"
                :path/reader "r", :path/server "a", :path/number "1"}
               (map #(keyword "path" (second %)) (re-seq #"\{\*?(\w+)}" path))))

(defn- send! [{:keys [method path]} scene {:keys [body] :as values}]
  (let [in    (fn [place] (for [[k x] values, :when (= place (:in (parameters/all k)))] [(name k) x]))
        path  (str/replace path #"\{\*?(\w+)}" #(escaped (values (keyword "path" (second %)) "")))
        query (str/join "&" (for [[k x] (in "query")] (str k "=" (escaped x))))]
    (answer scene (str (str/upper-case (name method)) " " path (when (seq query) "?") query)
            :body body, :headers (into {} (in "header")))
    nil))

(defn- operation [{:keys [id takes views] :as route} {:keys [given body params] :as details}]
  (let [given (merge (path-values route) given)]
    (merge details
           {:name   id
            :call   (partial send! route)
            :params (cond-> (vec (for [k (distinct (concat (keys given) takes
                                                           (when views [:keys]) (when (= :keys views) [:while])))]
                                   (merge {:name k, :wrong [[:empty ""] [:other "x"]]}
                                          (when (given k)
                                            {:valid (given k), :given? true
                                             :wrong [[:nil check/omitted] [:empty ""] [:other "x"]]})
                                          (get params k (meanings k)))))
                      body (conj (assoc body :name :body, :given? true)))})))

(defn operations
  "The operations of all routes that have a row."
  [current]
  (let [schemas (get-in (json/read (api/text (:http @current) "GET /_openapi.json")) ["components" "schemas"])
        rows    (rows #(hash-map :properties (not-empty (get-in schemas [(name %) "properties"]))))]
    (for [route writing :when (rows (:id route))]
      (operation route (rows (:id route))))))
