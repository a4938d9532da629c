(ns quorate.ring.api
  "Real HTTP servers on a test cluster, and concise requests to them."
  (:require [clojure.string :as str]
            [clojure.walk :as walk]
            [quorate.ring :as ring]
            [quorate.ring.client :as client]
            [quorate.ring.json :as json]
            [quorate.test :as qt]
            [quorate.tools.http :refer [escaped]]))

(set! *warn-on-reflection* true)

(def patient "A node configuration for overloaded machines." {:default-command-timeout 60000})
(def admin "0123456789abcdef")

(defn serve
  "A server that stops with `store`. Assoc a `:token` to send that."
  [store & {:as opts}]
  {:url (:url (ring/serve store (merge {:port 0, :timeout-ms 50000} opts))), :token (:admin-token opts)})

(defmacro with-server
  "Binds the `store` of a single node with `config`, and its server with `opts`."
  [[store http & [config opts]] & body]
  `(with-open [cluster# (qt/cluster 1 (merge patient ~config))]
     (let [~store (qt/node cluster# "a"), ~http (serve ~store ~opts)]
       ~@body)))

(defn call
  "Sends `line`, such as \"GET /[:a 1]?keys=edn\". A map `:body` is sent as JSON, and `:edn` as application/edn.
  The response's JSON is in `:json`."
  [{:keys [url token]} line & {:keys [body edn headers]}]
  (let [[method target] (str/split line #" " 2)
        response        (client/request method (str url (str/replace target #"[^\w/?&=%.-]+" escaped))
                                        :token token, :body (or edn (cond-> body (map? body) json/write))
                                        :headers (cond-> headers edn (assoc "Content-Type" "application/edn")))]
    (cond-> response
      (= "application/json" (:type response)) (assoc :json (walk/keywordize-keys (json/read (:text response)))))))

(def status (comp :status call))
(def text (comp str/trim :text call))
(def data (comp :json call))

(defn pages
  "All pages of a listing, whose `line` has a query."
  [server line]
  (vec (iteration #(let [response (call server (str line (some->> % (str "&cursor="))))]
                     (assert (= 200 (:status response)) response)
                     (:json response))
                  :kf :next)))

(defn with-token
  "`server` as seen with a new token that has these `grants`."
  [server grants]
  (let [made (call server "POST /_tokens" :body (merge {:name (str (random-uuid))} grants))]
    (assert (= 201 (:status made)) made)
    (assoc server :token (:token (:json made)))))

;; --- one server for several tests

(def ^:private ^:dynamic *shared*)

(defn share-server
  "A fixture that starts the server of [[with-shared-server]]."
  [tests]
  (with-server [store http {:session-ms 600000}]
    (binding [*shared* [store http]]
      (tests))))

(defn emptied
  "The shared `[store server]`, without the keys of earlier tests."
  []
  (doseq [keyspace ["raw" "edn"]
          :let [deleted (call (second *shared*) (str "DELETE /_keys?all=true&keys=" keyspace))]]
    (assert (false? (:more (:json deleted))) deleted))
  *shared*)

(defmacro with-shared-server
  "Like [[with-server]], for a test that creates no token and injects no fault. The queues, logs and locks of other
  tests remain, so it needs names of its own."
  [[store http] & body]
  `(let [[~store ~http] (emptied)]
     ~@body))
