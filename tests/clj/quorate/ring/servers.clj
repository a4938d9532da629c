(ns quorate.ring.servers
  "The server's handler on real nodes whose network a test controls."
  (:require [quorate.impl.futures :refer [done]]
            [quorate.ring.handler :as handler]
            [quorate.ring.json :as json]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.monitoring.metrics :as metrics])
  (:import (java.io ByteArrayInputStream)
           (java.util.concurrent ForkJoinPool)))

(set! *warn-on-reflection* true)

(defn server
  "A handler on `kv`, a store of `quorate.kv`, or nil for a server that is starting."
  [kv & {:as overrides}]
  (let [config    (merge {:command-timeout-ms 4000} overrides)
        store-now (constantly (some-> kv (kv-store/attach config)))]
    (handler/handler (merge config (kv-store/access-options store-now config)
                            {:store-now store-now, :members #(done {}), :report (constantly {}), :anybody? true
                             :registry (metrics/registry), :body-bytes-max 100000, :body-ms 60000
                             :executor (ForkJoinPool/commonPool)}))))

(defn send!
  "A promise of `{:status :headers :text}`. `:with` is merged into the request."
  [handler method target & {:keys [token ^String body headers with]}]
  (let [[_ uri query] (re-matches #"([^?]*)(?:\?(.*))?" target)
        answer        (promise)]
    (handler (merge {:request-method method, :uri uri, :query-string query
                     :headers (merge headers (when token {"authorization" (str "Bearer " token)}))
                     :body    (some-> body (.getBytes "UTF-8") ByteArrayInputStream.)}
                    with)
             #(deliver answer {:status (:status %), :headers (:headers %)
                               :text   (when (bytes? (:body %)) (slurp (:body %)))})
             #(deliver answer {:raised %}))
    answer))

(defn answer [sent] (deref sent 60000 {:status :no-answer}))
(defn ask [& request] (answer (apply send! request)))
(defn status [& request] (:status (apply ask request)))

(defn admin-body [token-name]
  (json/write {:name token-name, :admin true}))

(defn admin!
  "Creates an admin token with the token `by`, and returns it."
  [handler by token-name]
  (let [made (ask handler :post "/_tokens" :token by, :body (admin-body token-name))]
    (assert (= 201 (:status made)) made)
    (get (json/read (:text made)) "token")))
