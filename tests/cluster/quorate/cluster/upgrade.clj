(ns quorate.cluster.upgrade
  "Upgrades three servers of an earlier release one by one while clients write. `make upgrade` runs it.

  Every write has its own key and is sent once. An acknowledged write is lost if its key is missing. A write is doubled
  if its key has another revision than the acknowledgement, or if the store's revision grew by more than the number of
  keys."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.cluster.clients :as clients]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.kv :as kv])
  (:import (java.util.concurrent Callable ExecutorService Executors Future)))

(set! *warn-on-reflection* true)

(def ^:private writers "Clients that write at the same time." 8)
(def ^:private pause-ms
  "Pause between two writes of a client. It limits their number, since each is read again on every server." 20)
(def ^:private calm-ms "Time between two replacements, under load." 3000)
(def ^:private ready-seconds "Time limit for a server to see a quorum; generous, since the processors may be busy." 400)
(def ^:private settle-seconds "Time limit for the cluster to reach the new release's level." 60)
(def ^:private clients-level "The cluster version that clients need." 2)

(def ^:private failures (atom 0))

(defn- check
  "Prints `what` with `found`, and counts a failure unless it `holds?`."
  [holds? what found]
  (println (format "%-7s %-62s %s" (if holds? "ok" "FAILED") what found))
  (flush)
  (when-not holds? (swap! failures inc)))

;; --------------------------------------------------------------------------------------------------- servers

(defn- launch
  "Starts a server of `release`, `{:library :classpath}`, with the `variables`."
  [{:keys [library classpath]} variables]
  (System/setProperty "quorate.library" library)
  (System/setProperty "quorate.server.classpath" classpath)
  (process/launch variables))

(defn- wait-ready [server]
  (when-not (process/eventually ready-seconds #(and (process/alive? server) (http/ready? server)))
    (throw (ex-info (str "The server on port " (:port server) " was not ready within " ready-seconds " s.\n"
                         (process/report server)) {})))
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

(defn- format-line
  "The first line of the node file, which has the format of the server's directory."
  [{:keys [variables]}]
  (with-open [in (io/reader (io/file (variables "DATA_DIR") "node"))]
    (first (line-seq in))))

;; ------------------------------------------------------------------------------------------------------ load

(defn- write-until
  "Writes through the servers in turn until `stop?`. Returns path → the acknowledgement's ETag, nil where there was
  none."
  [servers stop? writer]
  (loop [n 0, written {}]
    (if @stop?
      written
      (let [path   (str "/upgrade/" writer "-" n)
            answer (http/put (nth @servers (mod (+ n (long writer)) 3)) path path)]
        (Thread/sleep (long pause-ms))
        (recur (inc n) (assoc written path (when (= 201 (:status answer)) (:etag answer))))))))

(defn- in-parallel
  "What `f` gives for each of `xs`, in order."
  [^ExecutorService pool f xs]
  (mapv #(.get ^Future %) (mapv #(.submit pool ^Callable (fn [] (f %))) xs)))

(defn- revision [etag]
  (parse-long (str/replace etag "\"" "")))

(defn- mark!
  "Writes `path` and returns the store's revision."
  [server path]
  (or (process/eventually 30 #(let [answer (http/put server path "mark")]
                                (when (= 201 (:status answer)) (revision (:etag answer)))))
      (throw (ex-info (str "The server on port " (:port server) " accepted no write within 30 s.\n"
                           (process/report server)) {}))))

;; ----------------------------------------------------------------------------------------------------- checks

(defn- check-writes
  "Compares each server's own state with the acknowledged writes."
  [pool servers written grown]
  (let [acknowledged (filter val written)]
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
        (check (and (empty? doubled) (= grown (count there)))
               (str "doubled writes, on port " (:port server))
               (str (max (count doubled) (- (long grown) (count there))) " (" (count there) " keys, " grown
                    " revisions)"))))))

(defn- check-downgrade
  "The earlier release must refuse the directory if the level has risen, and otherwise serve from it."
  [old new server]
  (process/terminate server)
  (let [now   (format-line server)
        again (launch old (:variables server))]
    (if (= (:level old) (:level new))
      (check (= "mark" (:text (http/fetch (wait-ready again) "/last"))) "the earlier release can rejoin" now)
      (let [status   (process/wait-exit again ready-seconds)
            sentence (last (remove str/blank? (str/split-lines (process/err-text again))))]
        (check (and (some? status) (not= 0 status) (str/includes? (str sentence) "use a newer one"))
               "the earlier release refuses the directory" sentence)))))

(defn- check-client-refused
  "A client of the `upgraded` servers must be told exactly which ones are `outdated`."
  [upgraded outdated]
  (let [message (atom nil)
        named   (fn []
                  (reset! message (:message (clients/refusal upgraded :connect-timeout-ms 2000)))
                  (filter #(str/includes? (str @message) (str "localhost:" (:port %))) (concat upgraded outdated)))]
    (check (process/eventually settle-seconds #(= outdated (named))) "connect names the outdated servers" @message)))

(defn- check-client-admitted [waiting]
  (with-open [^java.io.Closeable store @waiting]
    (let [value (:value (kv/add!! store :upgraded 1))]
      (check (= 1 value) "a client that waited for the upgrade can write" value))))

(defn- replace-all
  "Replaces each server by one of release `new`, and waits until it is ready."
  [old new servers]
  (doseq [i (range 3)]
    (Thread/sleep (long calm-ms))
    (let [server (nth @servers i)
          before (term @servers)
          took   (process/terminate server)]
      (swap! servers assoc i (wait-ready (launch new (:variables server))))
      (let [elections (- (long (term @servers)) (long before))]
        (check (and took (<= elections 1)) (str "elections while the server on port " (:port server) " was replaced")
               elections))
      (when (and (< i 2) (< (:level old) clients-level))
        (apply check-client-refused (split-at (inc i) @servers))))))

(defn- check-voters [servers stage]
  ;; Release 0.2.0 has no metric for this.
  (let [members #(-> (http/fetch % "/_node") :text edn/read-string :status :members)
        voters  (fn [] (mapv #(count (filter :voter (members %))) servers))]
    (check (process/eventually settle-seconds #(= [3 3 3] (voters))) (str "voters " stage) (voters))))

(defn- check-level
  "Waits until the cluster has the level of `release`. Release 0.2.0 has level 0 and does not report it."
  [servers release]
  (let [levels (fn [] (mapv #(or (figure % "quorate_level") 0) servers))]
    (check (process/eventually settle-seconds #(every? #{(:level release)} (levels)))
           "the cluster's level, on each server" (levels))))

(defn- upgrade [old new folder pool]
  (let [ports   (process/free-ports 3)
        servers (atom (mapv wait-ready (mapv #(launch old (clients/with-port (nodes/variables folder ports %)))
                                             ports)))
        _       (check-voters @servers "before the upgrade")
        _       (check-level @servers old)
        began   (mark! (first @servers) "/first")
        _       (System/setProperty "quorate.library" (:library new))
        waiting (future (clients/connect @servers :connect-timeout-ms (* 1000 ready-seconds)))
        stop?   (atom false)
        load    (mapv #(future (write-until servers stop? %)) (range writers))]
    (try
      (replace-all old new servers)
      (check-voters @servers "after the upgrade")
      (check-level @servers new)
      (Thread/sleep (long calm-ms))
      (finally (reset! stop? true)))
    (let [written (into {} (map deref) load)
          grown   (- (long (mark! (first @servers) "/last")) (long began) 1)]
      (check-writes pool @servers written grown))
    (check-client-admitted waiting)
    (check-downgrade old new (first @servers))))

(defn -main
  "Takes the library, class path and level of each release. Exits with 0 if all checks succeeded."
  [old-library old-classpath old-level new-library new-classpath new-level]
  (.addShutdownHook (Runtime/getRuntime) (Thread. ^Runnable process/kill-all))
  (let [folder (process/temporary-folder)
        pool   (Executors/newFixedThreadPool writers)]
    (try
      (upgrade {:library old-library, :classpath old-classpath, :level (parse-long old-level)}
               {:library new-library, :classpath new-classpath, :level (parse-long new-level)}
               folder pool)
      (catch Exception e
        (check false "the upgrade" (ex-message e)))
      (finally
        (.shutdownNow pool)
        (process/kill-all)
        (process/delete-folder folder))))
  (println (if (zero? (long @failures)) "The upgrade succeeded." (str @failures " checks failed.")))
  (shutdown-agents)
  (System/exit (min 1 (long @failures))))
