(ns bench.clients.quorate
  "The client process for Quorate."
  (:require [bench.clients.load :as load]
            [quorate.kv :as kv]))

(set! *warn-on-reflection* true)

(defn- connect [address]
  (let [store (kv/connect {:servers [address], :connect-timeout-ms 60000, :default-command-timeout 60000
                           :log-level :warn})]
    {:put {:start #(kv/put! store (load/key-names %) load/payload), :valid? :succeeded?}
     :get {:start  #(kv/get store (load/key-names %) {:consistency :linearizable})
           :valid? (comp load/payload? :value)}}))

(defn -main []
  (load/serve! connect))
