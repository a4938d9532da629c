(ns quorate.cluster.upgrade-embedded
  "The second half of `make upgrade`: runs `quorate.released.rolling` and `quorate.released.rolling-ledger` with a
  process for each member."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.test :as test]
            [quorate.clusters :as clusters]
            [quorate.cluster.process :as process]
            [quorate.released.rolling :as rolling]
            [quorate.released.rolling-ledger :as rolling-ledger])
  (:import (java.lang ProcessBuilder$Redirect)
           (java.util List)))

(set! *warn-on-reflection* true)

(defn- execute! [^Process process command]
  (doto (.outputWriter process) (.write (prn-str command)) .flush)
  ;; Listings of jobs have instants, which print as #object.
  (or (edn/read-string {:default tagged-literal} (.readLine (.inputReader process)))
      {:error :exited, :message "The process has exited."}))

(defn- stop! [^Process process]
  (.close (.outputWriter process))
  (test/is (= 0 (process/wait-exit {:process process} 120)) "the member shuts down cleanly"))

(defn- launch!
  "Runs the namespace `main` on a release. Returns functions to `:execute` a command, and to `:stop!` the process."
  [main {:keys [library classpath]} options]
  ;; The last release has its own version of the member.
  (let [^List command (conj process/java (str "-Dquorate.library=" library) "-cp" (str "tests/clj:" classpath)
                            "clojure.main" "-m" main (pr-str options))
        started       (.start (.redirectError (ProcessBuilder. command) ProcessBuilder$Redirect/INHERIT))]
    (.addShutdownHook (Runtime/getRuntime) (Thread. #(.destroyForcibly started)))
    {:execute #(execute! started %), :stop! #(stop! started)}))

(defn- upgrade-stores! [{:keys [old new]} directory]
  (let [addresses (zipmap rolling/servers (map #(str "127.0.0.1:" %) (clusters/server-ports 3)))
        running   (atom {})
        start!    (fn [release server]
                    (when-let [{:keys [stop!]} (@running server)]
                      (stop!))
                    (let [member (launch! "quorate.released.member" release
                                          {:this-server   server, :servers addresses
                                           :log-directory (str (io/file directory server))})]
                      (swap! running assoc server member)
                      (:execute member)))]
    (try
      (rolling/check! (zipmap rolling/servers (map #(start! old %) rolling/servers)) #(start! new %))
      (finally
        (run! #((:stop! %)) (vals @running))))))

(defn- upgrade-ledger! [releases kind]
  (rolling-ledger/check! kind #(launch! "quorate.released.ledger" (releases %1) %2)))

(defn- failures
  "Runs `f`, prints how many of its checks passed, and returns the number of the others."
  [what f]
  (binding [test/*report-counters* (ref test/*initial-report-counters*)]
    (try (f)
         (catch Exception e
           (test/do-report {:type :error, :message what, :actual e})))
    (let [{:keys [pass fail error]} @test/*report-counters*]
      (println (str what ":") pass "checks passed," (+ fail error) "failed.")
      (+ fail error))))

(defn -main
  "Takes the library and class path of each release. Exits with 0 if all checks succeeded."
  [& args]
  (let [releases (zipmap [:old :new] (for [[library classpath] (partition 2 args)]
                                       {:library library, :classpath classpath}))
        failed   (+ (failures "Queues, logs and locks" #(clusters/with-directory (partial upgrade-stores! releases)))
                    (reduce + (for [kind rolling-ledger/kinds]
                                (failures (:title kind) #(upgrade-ledger! releases kind)))))]
    (System/exit (min 1 failed))))
