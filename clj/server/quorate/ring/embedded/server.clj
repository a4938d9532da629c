(ns quorate.ring.embedded.server
  "Runs Jetty for a node that an application owns."
  (:require [clojure.tools.logging :as log]
            [quorate.common.address :as address]
            [quorate.impl.futures :refer [daemon-threads otherwise then]]
            [quorate.ring.embedded :as embedded]
            [quorate.ring.http.server :as server])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defrecord Server [url port]
  Closeable
  (close [this] ((::detach (meta this)))))

(defn- listen
  "The handler needs the port, which is known only after binding, so early requests wait for it."
  [^CompletableFuture handler opts]
  (try
    (server/start (fn [request respond raise]
                    ;; Not the handler's own future: it has already responded to that one's failure.
                    (otherwise (then handler #(do (% request respond raise) nil)) raise))
                  (assoc opts :http (:limits opts)))
    (catch ExceptionInfo e
      (throw (ex-info (ex-message e) {:error :raft/config} e)))))

(defn- detach-on-failure
  "A library must not exit the JVM. Closing the port makes the failure visible to a liveness probe."
  [http detach]
  (then (server/ended http)
        (fn [failure]
          (when failure
            (log/error failure "The HTTP server failed and is stopping; call serve again or restart.")
            ;; This is one of the threads that stopping waits for.
            (.start (.newThread (daemon-threads "http-stop") detach))))))

(defn start
  "See `quorate.ring/serve`."
  [node {:keys [scheme host prefix] :as opts}]
  (let [ready (CompletableFuture.)
        http  (listen ready opts)
        port  (:port http)
        url   (or (:url opts) (str (address/url scheme host port) prefix))]
    (try
      (let [opts                     (assoc opts :port port, :url url, :certificate (:certificate http))
            {:keys [handler detach]} (embedded/attach node opts #(server/stop http))]
        (.complete ready handler)
        (detach-on-failure http detach)
        (with-meta (->Server url port) {::detach detach}))
      (catch Throwable thrown
        (server/stop http)
        (throw thrown)))))
