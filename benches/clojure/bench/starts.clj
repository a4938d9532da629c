(ns bench.starts
  "Measures the time from the start of a process until a server is ready, or until a command or a Java program answers.
  Clojure alone is the yardstick. `--archive` is the unpacked archive of `make dist`, and `--jar` the library's jar."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]
            [clojure.java.io :as io]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def defaults {:archive nil, :jar nil, :rounds 7})

(def quick {:rounds 1})

(defn- seconds-until
  "Runs `command` in an empty directory, without the caller's variables, which could name a real cluster."
  [command ready!]
  (harness/scoped
   (fn []
     ;; bin/quorate keeps its class data sharing archive below HOME.
     (let [options {:directory (harness/temporary-directory), :isolated? true
                    :environment (select-keys (System/getenv) ["PATH" "HOME"])}]
       (harness/seconds #(ready! (process/start! (first command) command options)))))))

(defn- until-first-line [& command]
  (seconds-until command process/line!))

(defn- until-ready [& command]
  (let [port (harness/free-http-port)]
    (seconds-until (concat command ["serve" "--port" port]) #(servers/await-health (assoc % :http port)))))

(defn measure! [{:keys [archive jar rounds]}]
  (when-not (and archive jar)
    (throw (ex-info "Name the results of `make dist`: OPTIONS=\"--archive DIRECTORY --jar FILE\"." {})))
  (let [[quorate server jar] (map #(.getAbsolutePath (io/file %))
                                  [(str archive "/bin/quorate") (str archive "/lib/quorate-server.jar") jar])
        libraries (filter #(re-find #"/(clojure|spec\.alpha|core\.specs\.alpha|tools\.logging)-[\d.]+jar$" %)
                          (str/split (System/getProperty "java.class.path") #":"))
        classes   (harness/temporary-directory)
        classpath (str/join ":" (list* classes jar libraries))
        programs  [["Clojure alone" #(until-first-line "java" "-cp" classpath "clojure.main" "-e" "1")]
                   ["quorate help" #(until-first-line quorate "help")]
                   ["quorate serve" #(until-ready quorate)]
                   ["java -jar quorate-server.jar serve" #(until-ready "java" "-jar" server)]
                   ["Java: open, write, read" #(until-first-line "java" "-cp" classpath "Hello")]]]
    (process/execute! ["javac" "-cp" classpath "-d" classes "tests/packages/Hello.java"])
    ;; The first run creates the class data sharing archive.
    (until-first-line quorate "help")
    (doseq [[round [program seconds]] (harness/turns rounds programs)]
      (harness/row! {:system program, :variant "start", :round round, :seconds (seconds)}))))
