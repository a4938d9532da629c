(ns bench.idle-clients.process
  "A process with many idle Quorate clients, each with its own connection, session, lock and watch."
  (:require [bench.process :as process]
            [quorate.kv :as kv]
            [quorate.locks :as l]))

(set! *warn-on-reflection* true)

(def ^:private timeout-ms 60000)

(defn- open [servers i]
  (let [store    (kv/connect {:servers servers, :connect-timeout-ms timeout-ms, :default-command-timeout timeout-ms
                              :log-level :warn})
        notified (promise)]
    (kv/watch! store [:watched i] {} #(when (= :put (:type %)) (deliver notified true)))
    {:store store, :k [:watched i], :notified notified, :grant (l/acquire!! store [:lock i])}))

(defn- verify!
  "Throws unless the client still has its lock and its watch."
  [{:keys [store k notified grant]}]
  (kv/put!! store k true {:while grant})
  (when-not (deref notified timeout-ms false)
    (throw (ex-info (str "The watch on " k " missed a write.") {}))))

(defn -main []
  (let [clients (atom nil)]
    (process/answering! (fn [{:keys [op servers n]}]
                          (case op
                            :open   (count (reset! clients (mapv #(open servers %) (range n))))
                            :verify (run! verify! @clients)))))
  (.halt (Runtime/getRuntime) 0))
