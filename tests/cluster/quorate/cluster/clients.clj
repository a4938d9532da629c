(ns quorate.cluster.clients
  "Servers with client ports, and application processes that connect to them."
  (:require [clojure.edn :as edn]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv])
  (:import (com.sun.jdi Bootstrap VirtualMachine)
           (com.sun.jdi.connect AttachingConnector Connector$Argument)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(def wait-seconds "Generous, for an overloaded machine." 120)

(defn with-port
  "A server's `variables` with a free CLIENT_PORT."
  [variables]
  (assoc variables "CLIENT_PORT" (first (clusters/server-ports 1))))

(defn members
  "Maps each member that `server` knows to whether it votes."
  [server]
  (into {} (map (juxt :name :voter)) (-> (http/fetch server "/_node") :text edn/read-string :status :members)))

(defn with-servers
  "Calls `f` with a map from `names` to running voters. Then kills all servers and applications."
  [names f]
  (nodes/with-folder
    (fn [folder]
      (let [ports   (zipmap names (clusters/server-ports (count names)))
            servers (apply nodes/start (map #(with-port (nodes/named folder ports %)) names))]
        (doseq [server servers]
          (process/await! "all servers to vote" wait-seconds [server] #(every? (members server) names)))
        (f (zipmap names servers))))))

(defn options
  "The options of `kv/connect` for `servers`."
  [servers & {:as more}]
  (merge {:servers (mapv #(str "127.0.0.1:" (get-in % [:variables "CLIENT_PORT"])) servers), :log-level :error
          :connect-timeout-ms (* 1000 wait-seconds), :default-command-timeout (* 1000 wait-seconds)}
         more))

(defn connect
  "A client in this JVM."
  ^Closeable [servers & {:as more}]
  (kv/connect (options servers more)))

(defn refusal
  "The `:error` and `:message` with which connecting fails; nil if it succeeds."
  [servers & {:as more}]
  (try (.close (connect servers more))
       (catch Exception e {:error (:error (ex-data e)), :message (ex-message e)})))

(defn launch
  "Starts a `quorate.cluster.application` with one client for each of `ids`."
  [options ids & jvm-options]
  (process/interactive jvm-options 'quorate.cluster.application (cons (pr-str options) ids)))

(defn ask-all
  "The results of `command`, one for each of the application's clients."
  [{:keys [^Process process] :as application} command]
  (doto (.outputWriter process) (.write (prn-str command)) .flush)
  (edn/read-string
   (or (deref (future (.readLine (.inputReader process))) (* 2000 wait-seconds) nil)
       (throw (ex-info (str "No answer to " command ":\n" (process/err-text application)) {})))))

(defn ask [application command]
  (first (ask-all application command)))

(defn exit!
  "Lets the application's main thread return. Returns its exit status, or nil if it keeps running."
  [{:keys [^Process process] :as application}]
  (.close (.outputWriter process))
  (process/wait-exit application wait-seconds))

(defn launch-pausable
  "Like [[launch]], for [[pause!]]."
  [options id]
  (let [[port] (clusters/server-ports 1)
        agent  (str "-agentlib:jdwp=transport=dt_socket,server=y,suspend=n,quiet=y,address=127.0.0.1:" port)]
    (assoc (launch options [id] agent) :debug-port port)))

(defn pause!
  "Suspends all of the application's Java threads until the result is closed. As in a stop-the-world collection,
  native threads keep running and JNI calls cannot return; but a debugger's pause has any length and costs no CPU."
  ^Closeable [{:keys [debug-port]}]
  (let [^AttachingConnector connector (->> (.attachingConnectors (Bootstrap/virtualMachineManager))
                                           (filter #(= "com.sun.jdi.SocketAttach" (.name ^AttachingConnector %)))
                                           first)
        arguments (.defaultArguments connector)]
    (doseq [[k value] {"hostname" "127.0.0.1", "port" debug-port, "timeout" (* 1000 wait-seconds)}]
      (.setValue ^Connector$Argument (get arguments k) (str value)))
    (let [^VirtualMachine vm (doto (.attach connector arguments) .suspend)]
      (reify Closeable (close [_] (.dispose vm))))))
