(ns quorate.ring.embedded
  "Attaches the API to a node that an application owns."
  (:require [quorate.common.address :as address]
            [quorate.kv :as kv]
            [quorate.ring.app :as app]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.handler :as handler]
            [quorate.ring.http.mount :as mount]
            [quorate.ring.http.response :as response]
            [quorate.ring.kv-store :as kv-store]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn- configuration [node opts]
  (let [{:keys [address kv? timeout-ms] :as settings} (spi/settings node)]
    (merge {:scheme "http"} settings opts
           {:raft-port          (address/port-of address)
            :operations-only?   (not kv?)
            :embedded?          true
            :anybody?           (:insecure? opts)
            :http               (:limits opts)
            :command-timeout-ms (:timeout-ms opts timeout-ms)})))

(defn- until-stopped [handler stopped]
  (fn [request respond raise]
    (if (realized? stopped)
      (respond (handler/negotiate (response/unavailable "This node is closed; use another server.") request))
      (handler request respond raise))))

(defn attach
  "Returns the asynchronous `:handler` for `node` and an idempotent `:detach` function, which first calls `on-detach`.
  Closing the node detaches too."
  [node opts on-detach]
  (let [config (configuration node opts)
        client (cluster/client config)
        store  (kv-store/attach (cond-> node (:kv? config) kv/attach) config)
        api    (app/start config client (constantly store))
        ended  (promise)
        stop   (delay (try (deliver ended true)
                           ((:drain api))
                           (on-detach)
                           (finally ((:stop api)))))]
    (try
      (let [deregister (spi/register! node (:url config) #(force stop))]
        {:handler (mount/wrap (until-stopped (:handler api) ended) config)
         :detach  (fn [] (deregister) (force stop))})
      (catch Throwable thrown
        (force stop)
        (throw thrown)))))

(defn handler
  "See `quorate.ring/handler`."
  [node opts]
  (let [handle (:handler (attach node (assoc opts :blocking-io? true) (fn [])))]
    (fn
      ([request]
       (let [outcome (promise)]
         (handle request outcome outcome)
         (if (instance? Throwable @outcome) (throw @outcome) @outcome)))
      ([request respond raise]
       (handle request respond raise)
       nil))))
