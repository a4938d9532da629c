(ns tickets.provider
  "The payment provider: the call to its HTTP API, and a stand-in that serves that API."
  (:require [clojure.edn :as edn])
  (:import (com.sun.net.httpserver HttpExchange HttpHandler HttpServer)
           (java.io Closeable IOException)
           (java.net InetAddress InetSocketAddress URI)
           (java.net.http HttpClient HttpRequest HttpRequest$BodyPublishers HttpResponse$BodyHandlers)
           (java.time Duration)))

(def ^:private approved 200)
(def ^:private declined 402)
(def ^:private timeout (Duration/ofSeconds 10))

(defn charger
  "A function `(charge! key payment)` for the provider at `url`. It throws unless the provider has decided."
  [url]
  (let [http (HttpClient/newHttpClient)]
    (fn [key payment]
      (let [request (-> (HttpRequest/newBuilder (URI. url))
                        (.timeout timeout)
                        (.header "Idempotency-Key" (str key))
                        (.POST (HttpRequest$BodyPublishers/ofString (pr-str payment)))
                        .build)
            status  (.statusCode (.send http request (HttpResponse$BodyHandlers/discarding)))]
        (condp = status
          approved true
          declined false
          (throw (IOException. (str "The payment provider answered " status "; the payment will be sent again."))))))))

(defn- decide! [charges ^HttpExchange exchange]
  (let [key     (.getFirst (.getRequestHeaders exchange) "Idempotency-Key")
        payment (edn/read-string (slurp (.getRequestBody exchange)))
        broke?  (= "broke" (:customer payment))]
    (when-not broke?
      (swap! charges assoc key payment))
    (.sendResponseHeaders exchange (int (if broke? declined approved)) -1)
    (.close exchange)))

(defrecord StandIn [^HttpServer server url charges]
  Closeable
  (close [_] (.stop server 0)))

(defn stand-in
  "Serves the API on loopback, at its `:url`. It declines the customer \"broke\", and keeps one charge for each key in
  the atom `:charges`."
  ^Closeable []
  (let [charges (atom {})
        server  (HttpServer/create (InetSocketAddress. (InetAddress/getByName "127.0.0.1") 0) 0)]
    (.createContext server "/charges" (reify HttpHandler (handle [_ exchange] (decide! charges exchange))))
    (.start server)
    (->StandIn server (str "http://127.0.0.1:" (.getPort (.getAddress server)) "/charges") charges)))
