(ns tickets.server
  "One of the three servers."
  (:require [clojure.edn :as edn]
            [quorate.raft :as raft]
            [tickets.duties :as duties]
            [tickets.office :as office]
            [tickets.provider :as provider]))

(defn- config [server {:keys [servers client-ports directory tokens]}]
  (merge office/machine
         {:this-server   server
          :servers       servers
          :log-directory (str directory "/" server)
          :clients       {:listen (client-ports server)
                          :tokens [{:name "sales", :token (:sales tokens), :submit? true}
                                   {:name "reports", :token (:reports tokens), :query? true}]}}))

(defn -main
  "Runs `server` until the input ends. The input begins with the settings, whose tokens must not show in `ps`."
  [server]
  (let [settings (edn/read *in*)]
    (with-open [node (raft/start (config server settings))]
      (duties/start! node (provider/charger (:provider settings)))
      (slurp *in*))
    (shutdown-agents)))
