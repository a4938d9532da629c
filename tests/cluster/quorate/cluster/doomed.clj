(ns quorate.cluster.doomed
  "A server that loses its listening socket or its selector once it has started."
  (:require [quorate.ring.main :as main])
  (:import (java.io Closeable)
           (org.eclipse.jetty.io ManagedSelector)
           (org.eclipse.jetty.server ServerConnector)
           (quorate.http JettyServer)))

(set! *warn-on-reflection* true)

(defn- break! [running part]
  (let [field                      (doto (.getDeclaredField JettyServer "connector") (.setAccessible true))
        ^ServerConnector connector (.get field (:jetty (:http running)))
        ^ManagedSelector selector  (.getBean (.getSelectorManager connector) ManagedSelector)]
    (case part
      "socket"   (.close ^Closeable (.getTransport connector))
      "selector" (.close (.getSelector selector)))))

(defn -main [part & flags]
  (let [start main/start]
    (with-redefs [main/start #(doto (start %) (break! part))]
      (main/serve flags))))
