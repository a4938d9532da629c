(ns bench.clients.curator
  "The client process for ZooKeeper, which has no linearizable reads."
  (:require [bench.clients.load :as load])
  (:import (java.util.concurrent CompletableFuture)
           (java.util.logging Level Logger)
           (org.apache.curator.framework CuratorFramework CuratorFrameworkFactory)
           (org.apache.curator.framework.api BackgroundCallback PathAndBytesable)
           (org.apache.curator.retry RetryNTimes)))

(set! *warn-on-reflection* true)

(defn- put [^CuratorFramework client path]
  (let [code     (CompletableFuture.)
        callback (reify BackgroundCallback (processResult [_ _ event] (.complete code (.getResultCode event))))]
    (.forPath ^PathAndBytesable (.inBackground (.setData client) callback) path load/payload)
    code))

(defn- connect [address]
  (let [client (doto (CuratorFrameworkFactory/newClient address (RetryNTimes. 5 100)) .start .blockUntilConnected)]
    (doseq [path load/key-names]
      (.forPath (.orSetData (.create client)) path load/payload))
    {:put {:start #(put client (load/key-names %)), :valid? zero?}}))

(defn -main []
  (.setLevel (Logger/getLogger "") Level/SEVERE)
  (load/serve! connect))
