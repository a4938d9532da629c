(ns quorate.console.application
  "An application's own HTTP server: a synchronous Ring adapter on the JDK's server."
  (:require [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (com.sun.net.httpserver HttpExchange HttpHandler HttpServer)
           (java.net InetAddress InetSocketAddress)
           (java.util.concurrent Executors)))

(set! *warn-on-reflection* true)

(defn- request [^HttpExchange exchange]
  {:request-method (keyword (str/lower-case (.getRequestMethod exchange)))
   :uri            (.getRawPath (.getRequestURI exchange))
   :query-string   (.getRawQuery (.getRequestURI exchange))
   :headers        (into {} (for [[k values] (.getRequestHeaders exchange)] [(str/lower-case k) (str/join "," values)]))
   :remote-addr    (.getHostAddress (.getAddress (.getRemoteAddress exchange)))
   :body           (.getRequestBody exchange)})

(defn- respond! [^HttpExchange exchange {:keys [status headers body]}]
  (doseq [[k text] headers]
    (.add (.getResponseHeaders exchange) k (str text)))
  (.sendResponseHeaders exchange (int status) (if body 0 -1))
  (with-open [out (.getResponseBody exchange)]
    (some-> body (io/copy out))))

(defn with-server
  "Serves the Ring `handler` on loopback, and calls `f` with its origin."
  [handler f]
  (with-open [threads (Executors/newVirtualThreadPerTaskExecutor)]
    (let [server (doto (HttpServer/create (InetSocketAddress. (InetAddress/getLoopbackAddress) 0) 0)
                   (.setExecutor threads)
                   (.createContext "/" (reify HttpHandler
                                         (handle [_ exchange] (respond! exchange (handler (request exchange))))))
                   .start)]
      (try (f (str "http://localhost:" (.getPort (.getAddress server))))
           (finally (.stop server 0))))))
