(ns quorate.cluster.application
  "A stateless application process, driven by `quorate.cluster.clients`. It answers one command per line, and returns
  from `-main` at the end of its input without closing anything."
  (:require [clojure.edn :as edn]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private write-interval-ms 100)

(defn- write!
  "Increments the client's own counter, whose value reveals a lost or repeated write."
  [{:keys [store id state]}]
  (let [began (System/nanoTime)
        value (:value (kv/add!! store [:writes id] 1))
        ms    (quot (- (System/nanoTime) began) 1000000)
        {:keys [writes]} (swap! state #(-> % (update :writes inc) (update :slowest-ms max ms)))]
    (when (not= writes value)
      (throw (ex-info (str "Write " writes " returned " value) {})))))

(defn- write-until-closed [{:keys [state] :as client}]
  (try (while (not (:closing? @state))
         (write! client)
         (Thread/sleep (long write-interval-ms)))
       (catch Throwable t
         (swap! state assoc :failure (str t)))))

(defn- report [{:keys [state]}]
  (select-keys @state [:writes :slowest-ms :failure :lost?]))

(defn- execute [{:keys [store id state] :as client} command]
  (case command
    :gateway (:gateway (raft/status store))
    :lock    (let [grant (l/acquire!! store id {:on-lost (fn [_] (swap! state assoc :lost? true))})]
               (swap! state assoc :grant grant)
               (:token grant))
    :held?   (l/held? (:grant @state))
    :fenced  (:succeeded? (kv/put!! store [:fenced id] true {:while (:grant @state)}))
    :write   (do (write! client)
                 (swap! state assoc :writer (doto (Thread. #(write-until-closed client)) (.setDaemon true) .start))
                 true)
    :report  (report client)
    :close   (do (.join ^Thread (:writer (swap! state assoc :closing? true)))
                 ;; Closing calls :on-lost, so the report comes first.
                 (let [final (report client)]
                   (kv/close store)
                   final))))

(defn -main
  "Connects one client for each of `ids` with the EDN map `options`. Each command applies to all of them."
  [options & ids]
  (let [connect #(hash-map :id %, :store (kv/connect (edn/read-string options))
                           :state (atom {:writes 0, :slowest-ms 0}))
        clients (mapv connect ids)]
    (doseq [line (take-while some? (repeatedly read-line))]
      (prn (mapv #(try (execute % (edn/read-string line))
                       (catch Exception e {:error (:error (ex-data e)), :failure (str e)}))
                 clients)))))
