(ns tickets.main
  "Starts the three servers as processes and a stand-in for the payment provider, and then acts as a client that answers
  one command for each line of input."
  (:require [clojure.edn :as edn]
            [quorate.raft :as raft]
            [tickets.provider :as provider])
  (:import (java.lang ProcessBuilder$Redirect)
           (java.lang.management ManagementFactory)
           (java.util List)))

(def ^:private defaults
  {:servers      {"a" "127.0.0.1:7201", "b" "127.0.0.1:7202", "c" "127.0.0.1:7203"}
   :client-ports {"a" "127.0.0.1:7211", "b" "127.0.0.1:7212", "c" "127.0.0.1:7213"}
   :directory    "data/tickets"})

(def ^:private start-ms "How long three JVMs may take to start." 120000)

(defn- launch!
  "Starts `server` in a JVM like this one. It stops when its input ends, so also when this process dies."
  ^Process [server settings]
  (let [options (filter #(re-find #"^-(Dquorate|XX:|-enable-native-access)" %)
                        (.getInputArguments (ManagementFactory/getRuntimeMXBean)))
        command (concat [(str (System/getProperty "java.home") "/bin/java")] options
                        ["-cp" (System/getProperty "java.class.path") "clojure.main" "-m" "tickets.server" server])
        process (-> (ProcessBuilder. ^List (vec command))
                    (.redirectOutput ProcessBuilder$Redirect/INHERIT)
                    (.redirectError ProcessBuilder$Redirect/INHERIT)
                    .start)]
    (doto (.outputWriter process) (.write (prn-str settings)) .flush)
    process))

(defn- stop! [^Process process]
  (.close (.getOutputStream process))
  (.waitFor process))

(defn- crash!
  "Kills `server` as `kill -9` does, and starts it again."
  [{:keys [processes settings]} server]
  (if-let [^Process process (@processes server)]
    (do (.waitFor (.destroyForcibly process))
        (swap! processes assoc server (launch! server settings))
        {:restarted server})
    {:refused :no-such-server}))

(defn- execute [{:keys [sales reports payments] :as service} command]
  (cond
    (= :leader command)  (:leader (raft/status sales))
    (= :charges command) @(:charges payments)
    (:crash command)     (crash! service (:crash command))
    (:ask command)       (raft/query!! reports command)
    :else                (raft/submit!! sales command)))

(defn- answer [service line]
  (try
    (execute service (edn/read-string line))
    (catch RuntimeException e
      {:error (:error (ex-data e)), :message (ex-message e)})))

(defn- connect ^java.io.Closeable [{:keys [client-ports tokens]} role]
  (raft/connect {:servers (vec (vals client-ports)), :token (role tokens), :connect-timeout-ms start-ms}))

(defn run
  "Runs the service and calls `(f execute)`, where `(execute line)` returns the answer to a command."
  [settings f]
  (with-open [payments (provider/stand-in)]
    (let [tokens    {:sales (str (random-uuid)), :reports (str (random-uuid))}
          settings  (merge defaults settings {:provider (:url payments), :tokens tokens})
          processes (atom {})]
      (try
        (doseq [server (keys (:servers settings))]
          (swap! processes assoc server (launch! server settings)))
        (with-open [sales   (connect settings :sales)
                    reports (connect settings :reports)]
          (f (partial answer {:sales sales, :reports reports, :payments payments, :processes processes
                              :settings settings})))
        (finally
          (run! stop! (vals @processes)))))))

(defn -main []
  (run {} (fn [execute]
            (println "The box office is open. Try {:op :hold :seat 7 :customer \"ann\"}; Ctrl-D stops it.")
            (doseq [line (take-while some? (repeatedly read-line))]
              (prn (execute line)))))
  (shutdown-agents))
