(ns quorate.ring.routes-test
  "The route table: its rights are enforced, and it rejects incomplete rows."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [quorate.ring.api.tickets :as tickets]
            [quorate.ring.json :as json]
            [quorate.ring.routes :as routes]
            [quorate.ring.routes.table :as table]
            [quorate.ring.servers :refer [answer ask send! server status]]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private admin "0123456789abcdef")

(defn- callers
  "Tokens by role. Their grants cover whatever is named k."
  [handler]
  (let [k      ["k" "_queues/k" "_logs/k"]
        create (fn [[role grants]]
                 [role (send! handler :post "/_tokens" :token admin, :body (json/write (assoc grants :name role)))])]
    (-> (into {} (map create) {"nothing" {}, "reader" {:read k}, "writer" {:write k}, "locker" {:locks ["k"]}})
        (update-vals #(get (json/read (:text (answer %))) "token"))
        (assoc "anonymous" nil, "admin" admin))))

(defn- admitted
  "The roles whose request to `route`, about k, gets past the access checks."
  [handler callers {:keys [method path body query-names]}]
  (let [target (-> (str/replace path "{ticket}" (tickets/ticket {:token 1, :id (random-uuid), :edn "\"k\""}))
                   (str/replace "{*file}" "page.js")
                   (str/replace #"\{.*?\}" "k")
                   (str (when (some #{"prefix"} query-names) "?prefix=k")))
        body   (case body :lines "{\"key\":\"k\",\"value\":\"\"}"
                 :Transaction "{\"then\":[{\"delete\":\"k\"}]}", "{}")]
    (set (for [[role token] callers
               :when (not (#{401 403} (status handler method target :token token, :body body)))]
           role))))

(defn- entitled [{:keys [right tag]}]
  (conj (case right
          :public #{"anonymous" "nothing" "reader" "writer" "locker"}
          :token  #{"nothing" "reader" "writer" "locker"}
          :admin  #{}
          #{(cond (= "locks" tag) "locker", (#{:read :inspect} right) "reader", :else "writer")})
        "admin"))

(deftest every-route-enforces-its-right
  (with-open [cluster (qt/cluster 1 {:default-command-timeout 60000})]
    (let [handler (server (qt/node cluster "a") :admin-token admin, :command-timeout-ms 50000, :anonymous-typed :all)
          callers (callers handler)
          outcome (fn [role method target]
                    (let [{:keys [status headers]} (ask handler method target :token (callers role))]
                      (or (headers "Allow") status)))]
      (doseq [route routes/all]
        (is (= (entitled route) (admitted handler callers route)) (str (:method route) " " (:path route))))
      ;; Only a caller who may use a route's neighbours learns that it does not exist.
      (are [method target results] (= results (map #(outcome % method target) ["anonymous" "nothing" "reader" "admin"]))
        :get     "/_unknown"              [401 403 403 400]
        :get     "/_members/a/unknown"    [401 403 403 404]
        :get     "/_members/a"            [401 403 403 "DELETE"]
        :get     "/_partitions/split/x"   [401 403 403 404]
        :get     "/_queues/k/unknown"     [401 403 404 404]
        :get     "/_queues/k/take"        [401 403 "POST" "POST"]
        :put     "/_queues/k"             [401 403 403 "GET, HEAD, POST, DELETE"]
        :get     "/_queues/"              [401 403 403 404]
        :get     "/_logs%2Fk/other"       [401 403 404 404]
        :get     "/_locks/k/ticket/"      [401 404 404 404]
        :options "/k"                     [401 403 403 "GET, HEAD, PUT, DELETE"]
        :post    "/_health"               (repeat 4 "GET, HEAD")))))

(deftest an-incomplete-or-misspelled-row-fails-to-load
  (are [row message] (thrown-with-msg? IllegalArgumentException message (table/routes row))
    [:get "/_x" identity "getX" "Read x"]         #":get /_x needs one of the rights"
    [:get "/_x" :admn identity]                   #"needs one of the rights"
    [:get "/_x" :admin]                           #"needs a handler"
    [:get "/_x" :read identity {:subjct :uri}]    #"unknown detail :subjct"
    [:get "/_x" :admin identity {:offline :fast}] #"unknown detail :offline :fast"
    [:get "/_x" :admin identity {:takes [:x]}]    #"undeclared parameter :x"))
