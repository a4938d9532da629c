(ns quorate.cluster.upgrade-embedded
  "The second half of `make upgrade`: runs `quorate.released.rolling` with a process for each member."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.test :as test]
            [quorate.clusters :as clusters]
            [quorate.cluster.process :as process]
            [quorate.released.rolling :as rolling])
  (:import (java.lang ProcessBuilder$Redirect)
           (java.util List)))

(set! *warn-on-reflection* true)

(defn- launch [library classpath options]
  ;; An earlier release has its own version of the member.
  (let [^List command (conj process/java (str "-Dquorate.library=" library) "-cp" (str "tests/clj:" classpath)
                            "clojure.main" "-m" "quorate.released.member" (pr-str options))]
    (.start (.redirectError (ProcessBuilder. command) ProcessBuilder$Redirect/INHERIT))))

(defn- remote-member [^Process process]
  (fn [command]
    (doto (.outputWriter process) (.write (prn-str command)) .flush)
    ;; Listings of jobs have instants, which print as #object.
    (or (edn/read-string {:default tagged-literal} (.readLine (.inputReader process)))
        {:error :exited, :message "The process has exited."})))

(defn- stop! [^Process process]
  (.close (.outputWriter process))
  (test/is (= 0 (process/wait-exit {:process process} 120)) "the member shuts down cleanly"))

(defn- upgrade! [[old-library old-classpath from new-library new-classpath to] directory]
  (let [addresses (zipmap rolling/servers (map #(str "127.0.0.1:" %) (clusters/server-ports 3)))
        running   (atom {})
        start!    (fn [library classpath server]
                    (some-> (@running server) stop!)
                    (let [started (launch library classpath {:this-server server, :servers addresses
                                                             :log-directory (str (io/file directory server))})]
                      (swap! running assoc server started)
                      (remote-member started)))]
    (try
      (rolling/check! (zipmap rolling/servers (map #(start! old-library old-classpath %) rolling/servers))
                      #(start! new-library new-classpath %)
                      (parse-long from) (parse-long to))
      (finally
        (run! #(process/kill-9 {:process %}) (vals @running))))))

(defn -main
  "Takes the library, class path and cluster version of each release. Exits with 0 if all checks succeeded."
  [& args]
  (binding [test/*report-counters* (ref test/*initial-report-counters*)]
    (clusters/with-directory #(upgrade! args %))
    (let [{:keys [pass fail error]} @test/*report-counters*]
      (println "Queues, logs and locks:" pass "checks passed," (+ fail error) "failed.")
      (System/exit (min 1 (+ fail error))))))
