(ns bench.clients.jetcd
  "The client process for etcd. Its reads are linearizable by default."
  (:require [bench.clients.load :as load])
  (:import (io.etcd.jetcd ByteSequence Client KeyValue)
           (io.etcd.jetcd.kv GetResponse)
           (java.net URI)))

(set! *warn-on-reflection* true)

(defn- connect [address]
  (let [^Iterable endpoints [(URI. (str "http://" address))]
        store (-> (Client/builder) (.endpoints endpoints) .build .getKVClient)
        ks    (mapv #(ByteSequence/from (.getBytes ^String %)) load/key-names)]
    {:put {:start #(.put store (ks %) (ByteSequence/from ^bytes load/payload)), :valid? some?}
     :get {:start  #(.get store (ks %))
           :valid? #(load/payload? (.getBytes (.getValue ^KeyValue (first (.getKvs ^GetResponse %)))))}}))

(defn -main []
  (load/serve! connect))
