(ns quorate.cluster.upgrade
  "Upgrades three servers of the last release one by one while clients write. `make upgrade` runs it.

  Every write has its own key and is sent once. An acknowledged write is lost if its key is missing. A write is doubled
  if its key has another revision than the acknowledgement, or was modified after it was created.

  A client of each release works throughout: see `quorate.cluster.upgrade-client`. The old one also runs the workers of
  `quorate.cluster.upgrade-jobs`."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.cluster.clients :as clients]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.upgrade-jobs :as jobs]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv])
  (:import (java.io File)
           (java.util List)
           (java.util.concurrent Callable ExecutorService Executors Future)))

(set! *warn-on-reflection* true)

(def ^:private writers "Clients that write at the same time." 8)
(def ^:private pause-ms
  "Pause between two writes of a client. It limits their number, since each is read again on every server." 20)
(def ^:private calm-ms "Time between two replacements, under load." 3000)
(def ^:private ready-seconds "Time limit for a server to see a quorum; generous, since the processors may be busy." 400)
(def ^:private settle-seconds "Time limit for the voters and the cluster version." 60)
(def ^:private old-cluster-version "It stays until the last server is upgraded, so that the others can go back." 4)
(def ^:private new-cluster-version 5)

(def ^:private session-ms "The clients' session timeout: the default." 10000)

(def ^:private failures (atom 0))

(defn check
  "Prints `what` with `found`, and counts a failure unless it `holds?`."
  [holds? what found]
  (println (format "%-7s %-62s %s" (if holds? "ok" "FAILED") what found))
  (flush)
  (when-not holds? (swap! failures inc)))

;; --------------------------------------------------------------------------------------------------- servers

(defn launch
  "Starts a server of `release`, `{:library :classpath}`, with the `variables`."
  [{:keys [library classpath]} variables]
  (System/setProperty "quorate.library" library)
  (System/setProperty "quorate.server.classpath" classpath)
  (process/launch variables))

(defn wait-ready [server]
  (process/await! "a quorum" ready-seconds [server] #(and (process/alive? server) (http/ready? server)))
  server)

(defn- figure
  "The value of the server's metric `metric`; nil if there is none."
  [server metric]
  (some->> (:text (http/fetch server "/metrics"))
           (re-find (re-pattern (str "(?m)^" metric " (\\d+)")))
           second
           parse-long))

(defn- term [servers]
  (apply max (keep #(figure % "quorate_term") servers)))

;; ------------------------------------------------------------------------------------------------------ load

(defn write-until
  "Writes through the servers in turn until `stop?`. Returns path → the acknowledgement's ETag, nil where there was
  none."
  [servers stop? writer]
  (loop [n 0, written {}]
    (if @stop?
      written
      (let [path   (str "/upgrade/" writer "-" n)
            now    @servers
            answer (http/put (nth now (mod (+ n (long writer)) (count now))) path path)]
        (Thread/sleep (long pause-ms))
        (recur (inc n) (assoc written path (when (= 201 (:status answer)) (:etag answer))))))))

(defn in-parallel
  "What `f` gives for each of `xs`, in order."
  [^ExecutorService pool f xs]
  (mapv #(.get ^Future %) (mapv #(.submit pool ^Callable (fn [] (f %))) xs)))

(defn- mark! [server path]
  (process/await! "a write" 30 [server] #(#{200 201 204} (:status (http/put server path "mark")))))

;; --------------------------------------------------------------------------------------------------- clients

(defn- launch-client [servers {:keys [library classpath]} own other]
  (let [err           (doto (File/createTempFile "quorate-client" ".err") .deleteOnExit)
        ^List command (conj process/java "-Xlog:disable" (str "-Dquorate.library=" library)
                            "-cp" (str classpath ":tests/cluster") "clojure.main" "-m" "quorate.cluster.upgrade-client"
                            (pr-str (clients/options servers :session-ms session-ms)) own other)]
    {:name own, :err err, :process (.start (.redirectError (ProcessBuilder. command) err))}))

(defn- start-clients
  "A working client of each release."
  [old new servers]
  (let [both [(launch-client servers old "old" "new") (launch-client servers new "new" "old")]]
    ;; Both watch before either writes.
    (doseq [command [:report :start], client both]
      (clients/ask-all client command))
    both))

(defn- check-clients-work
  "Each client must write, see changes and consume jobs from now on."
  [both stage]
  (doseq [client both
          :let [report    #(clients/ask-all client :report)
                counts    (fn [{:keys [written seen consumed]}] [written (seen "old") (seen "new") consumed])
                before    (counts (report))
                advanced? #(every? true? (map < before (counts %)))
                ended?    (clusters/in-time? clients/wait-seconds
                                             #(let [now (report)] (or (seq (:failures now)) (advanced? now))))
                now       (report)]]
    (check (and ended? (empty? (:failures now)) (advanced? now))
           (str "the " (:name client) " client works " stage) now)))

(defn- check-clients-finish
  "Each client must have seen all writes of both, consumed all jobs of the other, and kept its session."
  [both]
  (let [written (into {} (for [client both] [(:name client) (:written (clients/ask-all client :stop))]))]
    (doseq [[{own :name :as client} other] [both (reverse both)]
            :let [expected {:seen written, :consumed (written (:name other)), :failures []}
                  found    #(select-keys (clients/ask-all client :report) (keys expected))]]
      (check (clusters/in-time? clients/wait-seconds #(= expected (found)))
             (str "the " own " client missed no change and no job") (found)))
    (doseq [{own :name :as client} both
            :let [found (clients/ask-all client :final)]]
      (check (= {:counter (written own), :jobs-left 0, :lock-held? true, :others-lock-free? false, :ephemeral? true
                 :failures []}
                found)
             (str "the " own " client kept its writes and its session") found))
    (doseq [client both
            :let [status (clients/exit! client)]]
      (check (= 0 status) (str "the " (:name client) " client's exit status") status))))

;; ----------------------------------------------------------------------------------------------------- checks

(defn- stored-revisions
  "The revisions at which each of the written keys was created and last modified."
  [store]
  (loop [found [], options nil]
    (let [{:keys [entries more?] :as page} @(kv/raw-scan store (.getBytes "upgrade/" "UTF-8") options)
          found (into found (map (juxt :create-revision :mod-revision)) entries)]
      (if more? (recur found {:after (:next page)}) found))))

(defn- check-writes
  "Compares each server's own state with the acknowledged writes."
  [pool servers written revisions]
  (let [acknowledged (filter val written)
        modified     (remove #(apply = %) revisions)]
    (check (< 100 (count acknowledged)) "writes acknowledged" (count acknowledged))
    (println (format "        %-62s %d" "writes refused or not answered; they may have taken effect"
                     (- (count written) (count acknowledged))))
    (doseq [server servers]
      (http/fetch server "/last")               ; a linearizable read: after it the server has everything
      (let [found   (in-parallel pool (fn [[path etag]] [path etag (http/local server path)]) written)
            there   (filter (fn [[_ _ answer]] (= 200 (:status answer))) found)
            lost    (remove (fn [[path etag answer]] (or (nil? etag) (= path (:text answer)))) found)
            doubled (filter (fn [[_ etag answer]] (and etag (= 200 (:status answer)) (not= etag (:etag answer))))
                            found)]
        (check (empty? lost) (str "lost writes, on port " (:port server))
               (str (count lost) (when (seq lost) (str ", " (ffirst lost)))))
        (check (and (empty? doubled) (empty? modified) (= (count revisions) (count there)))
               (str "doubled writes, on port " (:port server))
               (str (max (count doubled) (count modified)) " (" (count there) " of " (count revisions) " keys)"))))))

(defn- check-downgrade
  "The last release must refuse a directory of the upgraded cluster, and leave it intact."
  [old new {:keys [variables] :as server}]
  (process/terminate server)
  (let [refused (launch old variables)
        status  (process/wait-exit refused ready-seconds)
        message (re-find #"(?i).*(?:newer|format).*" (process/err-text refused))]
    (check (and status (not= 0 status) message) "the last release refuses the upgraded directory"
           (or message (process/report refused)))
    (process/kill-9 refused))
  (let [found (:text (http/fetch (wait-ready (launch new variables)) "/last"))]
    (check (= "mark" found) "the new release then rejoins" found)))

(defn status [server]
  (-> (http/fetch server "/_node") :text edn/read-string :status))

(defn- replace-all
  "Replaces the servers one by one, and waits until each is ready. The first one rolls back on the way."
  [old new servers both]
  (doseq [[i release] [[0 new] [1 new] [0 old] [0 new] [2 new]]]
    (Thread/sleep (long calm-ms))
    (let [server (nth @servers i)
          stage  (str "port " (:port server) " was " (if (identical? new release) "upgraded" "rolled back"))
          before (term @servers)]
      (process/terminate server)
      (swap! servers assoc i (wait-ready (launch release (:variables server))))
      (let [elections (- (long (term @servers)) (long before))]
        (check (<= elections 1) (str "elections while " stage) elections))
      (check-clients-work both (str "after " stage)))))

(defn- check-cluster [servers cluster-version stage]
  (let [found #(mapv (comp (juxt :level (fn [{:keys [members]}] (count (filter :voter members)))) status) servers)]
    (check (clusters/in-time? settle-seconds #(every? #{[cluster-version 3]} (found)))
           (str "the cluster version and the voters " stage) (found))))

(defn- upgrade [old new folder pool]
  (let [ports   (clusters/server-ports 3)
        servers (atom (mapv wait-ready (mapv #(launch old (clients/with-port (nodes/variables folder ports %)))
                                             ports)))
        _       (check-cluster @servers old-cluster-version "before the upgrade")
        _       (mark! (first @servers) "/first")
        _       (System/setProperty "quorate.library" (:library new))
        stop?   (atom false)]
    (with-open [store (clients/connect @servers)]
      (let [both    (start-clients old new @servers)
            job-run {:old #(clients/ask-all (first both) %), :store store, :check check}
            stored  (jobs/prepare! job-run)
            load    (mapv #(future (write-until servers stop? %)) (range writers))]
        (try
          (check-clients-work both "before the upgrade")
          (replace-all old new servers both)
          (check-cluster @servers new-cluster-version "after the upgrade")
          ;; Long enough for a session to expire, should the new servers not renew it.
          (Thread/sleep (long (+ session-ms calm-ms)))
          (check-clients-work both "after the upgrade")
          (jobs/check-upgraded job-run stored)
          (check-clients-finish both)
          (finally
            (reset! stop? true)
            (run! process/kill-9 both)))
        (let [written (into {} (map deref) load)]
          (mark! (first @servers) "/last")
          (check-writes pool @servers written (stored-revisions store)))))
    (check-downgrade old new (first @servers))))

(defn run-and-exit
  "Calls `(scenario old new folder pool)` with the releases that the command line gives, each as its library and class
  path. Exits with 0 if all checks succeeded."
  [what scenario [old-library old-classpath new-library new-classpath]]
  (.addShutdownHook (Runtime/getRuntime) (Thread. ^Runnable process/kill-all))
  (let [folder (str (clusters/new-directory))
        pool   (Executors/newFixedThreadPool writers)]
    (try
      (scenario {:library old-library, :classpath old-classpath} {:library new-library, :classpath new-classpath}
                folder pool)
      (catch Exception e
        (check false what (ex-message e)))
      (finally
        (.shutdownNow pool)
        (process/kill-all)
        (clusters/delete-tree folder))))
  (println (if (zero? (long @failures)) (str (str/capitalize what) " succeeded.") (str @failures " checks failed.")))
  (shutdown-agents)
  (System/exit (min 1 (long @failures))))

(defn -main [& releases]
  (run-and-exit "the upgrade" upgrade releases))
