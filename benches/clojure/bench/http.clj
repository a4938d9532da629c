(ns bench.http
  "Measures three durable ring servers, as processes on loopback. This process sends requests to the leader with the client of
  `quorate.load`, and with wrk if it is installed. A closed loop: each connection sends its next request after the last answer.

      lein with-profile +bench run -m bench.http [--quick] [--writes] [--seconds 4] [--rounds 3] [--n 1,16,64] [--bytes 128]

  With etcd installed, the same writes go to three of its servers, too: through its JSON gateway by wrk, and, if go is there to build it, by
  etcd's own client (`benches/clojure/go`). Each etcd listens on the port, and for the others 10,000 higher.

  Rows go to target/bench/http.jsonl. `more` has the processor time per request: of this process (client_us; not with wrk) and of
  the three servers together (servers_us), both from the kernel."
  (:require [bench.harness :as harness]
            [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.tools.cli :as cli]
            [quorate.load :as load]
            [quorate.load.options :as options]
            [quorate.ring.json :as json])
  (:import (java.io File)
           (java.lang ProcessBuilder$Redirect ProcessHandle)
           (java.net HttpURLConnection InetAddress InetSocketAddress ServerSocket URL)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.time Duration)
           (java.util Base64 List Map)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private ready-seconds "Three JVMs start on few cores." 60)
(def ^:private warm-up-requests "Until the JVM's compiler has finished, it takes a third of the leader's processor time." 400000)
(def ^:private warm-up-bytes "A log reuses its files once it has 256 MiB; before that, its syncs take longer." (* 400 1024 1024))
(def ^:private warm-up-turns "The most turns of five seconds for each part of the warm-up." 20)
(def ^:private keys-count 10000)
(def ^:private variants ["PUT" "GET linearizable" "GET local"])

;; ----------------------------------------------------------------------------------------------------------- servers

(defn- free? [port]
  (with-open [socket (ServerSocket.)]
    (try (.bind socket (InetSocketAddress. (InetAddress/getLoopbackAddress) (int port)))
         true
         (catch java.net.BindException _ false))))

(defn- free-ports
  "Three ports that are free, as are those 10,000 higher, for raft."
  []
  (vec (take 3 (filter #(and (free? %) (free? (+ 10000 (long %)))) (range (+ 20000 (long (rand-int 1000))) 22700)))))

(defn- server-command []
  (let [property #(System/getProperty %)]
    (into [(str (property "java.home") "/bin/java") (str "-Dquorate.library=" (property "quorate.library")) "-Xmx1g"]
          (concat (when (<= 22 (.feature (Runtime/version))) ["--enable-native-access=ALL-UNNAMED"])
                  ["-cp" (property "java.class.path") "clojure.main" "-m" "quorate.ring.main" "server"]))))

(defn- start! ^Process [^File folder ports port]
  (let [builder (ProcessBuilder. ^List (server-command))
        others  (for [other ports :when (not= other port)] (str "http://localhost:" other))
        environment {"PORT" (str port), "CLUSTER" (str/join "," others), "DATA_DIR" (str (io/file folder (str port)))}]
    (doto ^Map (.environment builder)
      (.remove "JOIN")
      (.remove "RAFT_PORT")
      (.putAll environment))
    (-> builder
        (.redirectErrorStream true)
        (.redirectOutput (ProcessBuilder$Redirect/to (io/file folder (str port ".log"))))
        (.start))))

(defn- page
  "The status and the text of a page."
  [port path]
  (let [^HttpURLConnection connection (.openConnection (URL. (str "http://localhost:" port path)))]
    (doto connection
      (.setConnectTimeout 1000)
      (.setReadTimeout 5000))
    (try
      (let [status (.getResponseCode connection)]
        [status (slurp (if (< status 400) (.getInputStream connection) (.getErrorStream connection)))])
      (catch java.io.IOException _ [nil ""])
      (finally (.disconnect connection)))))

(defn- await-true [what f]
  (let [deadline (+ (System/nanoTime) (* 1000000000 (long ready-seconds)))]
    (loop []
      (or (f)
          (do (when (< deadline (System/nanoTime))
                (throw (ex-info (str "Gave up waiting for the " what " after " ready-seconds " s.") {})))
              (Thread/sleep 100)
              (recur))))))

(defn- leader-port [ports]
  (await-true "leader"
              #(some->> (page (first ports) "/_cluster") second (re-find #"\"leader\":\"localhost:(\d+)\"") second parse-long)))

(defn- delete-tree! [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn- post
  "The text that etcd's gateway answers, or nil."
  [port path content]
  (let [{:keys [exit out]} (shell/sh "curl" "-sf" "-m" "5" "-d" content (str "http://localhost:" port path))]
    (when (zero? (long exit)) out)))

(defn- start-etcd! ^Process [^File folder ports port]
  (let [url     (fn [port] (str "http://127.0.0.1:" port))
        peer    (fn [port] (url (+ 10000 (long port))))
        command ["etcd" "--name" (str port) "--data-dir" (str (io/file folder (str port)))
                 "--listen-client-urls" (url port) "--advertise-client-urls" (url port)
                 "--listen-peer-urls" (peer port) "--initial-advertise-peer-urls" (peer port)
                 "--initial-cluster" (str/join "," (map #(str % "=" (peer %)) ports))
                 ;; As Quorate's, far above any pause.
                 "--election-timeout" "2000"]]
    (-> (ProcessBuilder. ^List command)
        (.redirectErrorStream true)
        (.redirectOutput (ProcessBuilder$Redirect/to (io/file folder (str port ".log"))))
        (.start))))

(defn- etcd-leader [ports]
  (await-true "leader of etcd"
              #(first (filter (fn [port]
                                (let [status (str (post port "/v3/maintenance/status" "{}"))]
                                  (when-let [leader (second (re-find #"\"leader\":\"(\d+)\"" status))]
                                    (str/includes? status (str "\"member_id\":\"" leader "\"")))))
                              ports))))

(def ^:private quorate
  {:start start!, :ready? (fn [port] (= 200 (first (page port "/_health")))), :leader leader-port})

(def ^:private etcd
  {:start start-etcd!, :ready? (fn [port] (post port "/v3/maintenance/status" "{}")), :leader etcd-leader})

(defn- with-servers
  "Calls `(f processes leader)` with three servers of `system`. The data lies below target/, on the disk of the checkout."
  [{:keys [start ready? leader]} f]
  (let [parent    (doto (io/file "target" "bench" "tmp") .mkdirs)
        folder    (.toFile (Files/createTempDirectory (.toPath ^File parent) "http-" (make-array FileAttribute 0)))
        ports     (free-ports)
        processes (mapv #(start folder ports %) ports)
        end!      (fn []
                    (run! #(.destroyForcibly ^Process %) processes)
                    (run! #(.waitFor ^Process % 10 TimeUnit/SECONDS) processes))
        hook      (Thread. ^Runnable end!)]
    (.addShutdownHook (Runtime/getRuntime) hook)
    (try
      (doseq [port ports]
        (await-true (str "server on port " port) #(ready? port)))
      (f processes (leader ports))
      (finally
        (end!)
        (.removeShutdownHook (Runtime/getRuntime) hook)
        (delete-tree! folder)))))

(defn- cpu-us
  "Processor time that the processes have used so far, in microseconds."
  [handles]
  (reduce + (map (fn [^ProcessHandle handle]
                   (let [^Duration used (-> handle .info .totalCpuDuration (.orElse Duration/ZERO))]
                     (/ (.toNanos used) 1000.0)))
                 handles)))

;; -------------------------------------------------------------------------------------------------------------- load

(defn- own-client
  "Figures of one measurement by the client of quorate.load."
  [{:keys [variant n bytes seconds port]}]
  (let [arguments (concat ["-c" (str n) "-d" (str seconds) "-k" (str keys-count) "--value-size" (str bytes)]
                          (case variant
                            "PUT"              ["--mix" "0:1"]
                            "GET linearizable" ["--mix" "1:0"]
                            "GET local"        ["--mix" "1:0" "--read" "local"])
                          [(str "localhost:" port)])
        {:keys [writes reads errors ops-per-s] :as summary}
        (load/run-load (assoc (options/parse arguments) :screen {:terminal? false, :drawn (atom 0), :say (fn [_])}))
        {:keys [p50-us p99-us p999-us max-us]} (if (= "PUT" variant) writes reads)]
    (when-not (zero? (long (load/exit-status summary)))
      (throw (ex-info (str variant " with " n " connections had " errors " errors. " (:why summary)) {})))
    {:seconds (:seconds summary), :ops_per_s ops-per-s, :p50_us p50-us, :p99_us p99-us, :p999_us p999-us, :max_us max-us
     :operations (:operations summary)}))

(defn- base-64 [^String text]
  (.encodeToString (Base64/getEncoder) (.getBytes text)))

(defn- wrk-request
  "The request for the key `k`, in Lua; `value` is a variable there."
  [{:keys [variant system]} k]
  (cond (= :etcd system)  (str "wrk.format('POST', '/v3/kv/put', nil, '{\"key\":\"" (base-64 k) "\",\"value\":\"' .. value .. '\"}')")
        (= "PUT" variant) (str "wrk.format('PUT', '/" k "', nil, value)")
        :else             (str "wrk.format('GET', '/" k (when (= "GET local" variant) "?consistency=local") "')")))

(defn- wrk-script
  "What wrk sends, in Lua. It shares the processors with the servers, so it makes all requests before it begins."
  [{:keys [bytes system] :as what}]
  (str "math.randomseed(os.time())\n"
       ;; The gateway takes keys and values in base64.
       "local all, value = {}, '" (cond-> (str/join (repeat bytes "v")) (= :etcd system) base-64) "'\n"
       "function init()\n"
       (str/join (for [i (range keys-count)]
                   (str "  all[#all + 1] = " (wrk-request what (str "load-" i)) "\n")))
       "end\n"
       "function request() return all[math.random(#all)] end\n"
       "function done(summary, latency, requests)\n"
       "  io.write(string.format('FIGURES %d %d %f %f %f %f %d\\n', summary.requests, summary.duration, latency:percentile(50),\n"
       "    latency:percentile(99), latency:percentile(99.9), latency.max, summary.errors.status + summary.errors.connect +\n"
       "    summary.errors.read + summary.errors.write + summary.errors.timeout))\n"
       "end\n"))

(defn- figures
  "The figures that a program has printed."
  [{:keys [exit out err]}]
  (let [figures (some-> (re-find #"FIGURES (.*)" out) second (str/split #" "))
        [requests micros p50 p99 p999 longest errors] (map parse-double figures)]
    (when-not (and (zero? (long exit)) errors (zero? (double errors)))
      (throw (ex-info (str "The client failed: " out err) {})))
    {:seconds (/ (double micros) 1e6), :ops_per_s (/ (Math/rint (/ (double requests) (double micros) 1e-7)) 10.0)
     :p50_us p50, :p99_us p99, :p999_us p999, :max_us longest, :operations requests}))

(defn- wrk
  "Figures of one measurement by wrk."
  [{:keys [n seconds port] :as what}]
  (let [script (File/createTempFile "quorate-bench" ".lua")]
    (try
      (spit script (wrk-script what))
      (figures (shell/sh "wrk" "-t1" (str "-c" n) (str "-d" seconds "s") "-s" (str script) (str "http://localhost:" port "/")))
      (finally (.delete script)))))

(defn- etcd-client [program]
  (fn [{:keys [n seconds bytes port]}]
    (figures (shell/sh program (str "127.0.0.1:" port) (str n) (str seconds) (str bytes) (str keys-count)))))

(defn- installed? [program & arguments]
  (try (apply shell/sh program arguments)
       true
       (catch java.io.IOException _ false)))

(defn- built-client
  "The path of etcd's own client, or nil without go."
  []
  (when (installed? "go" "version")
    (let [program (.getAbsolutePath (io/file "target" "bench" "etcd-client"))
          {:keys [exit err]} (shell/sh "go" "build" "-o" program "." :dir "benches/clojure/go")]
      (if (zero? (long exit))
        program
        (println "etcd's client was not built:" err)))))

;; -------------------------------------------------------------------------------------------------------------- rows

(defn- per-operation [us operations]
  (/ (Math/rint (* 10.0 (/ (double us) (max 1.0 (double operations))))) 10.0))

(defn- measured!
  "One row, printed and written."
  [^File file processes [system client] {:keys [variant n bytes round] :as what}]
  (let [servers  (map #(.toHandle ^Process %) processes)
        own      [(ProcessHandle/current)]
        before   [(cpu-us servers) (cpu-us own)]
        times    (harness/processor-times)
        figures  (client what)
        [s o]    (map - [(cpu-us servers) (cpu-us own)] before)
        total    (:operations figures)
        row      (merge (array-map :part "http", :system system, :variant variant, :n n, :bytes bytes, :round round)
                        (dissoc figures :operations)
                        {:more (cond-> {:to "leader", :servers_us (per-operation s total), :stolen (harness/stolen times)}
                                 (= own-client client) (assoc :client_us (per-operation o total)))})]
    (spit file (str (json/write row) "\n") :append true)
    (println (format "%-20s %-17s N %3d  round %d  %,9.0f/s  p50 %,8.0f us  p99 %,8.0f us  %s"
                     system variant n round (double (:ops_per_s row)) (double (:p50_us row)) (double (:p99_us row)) (:more row)))
    (flush)))

(defn- numbers [text]
  (when (re-matches #"[0-9]{1,4}(,[0-9]{1,4})*" text)
    (mapv parse-long (str/split text #","))))

(def ^:private specification
  [[nil "--quick" "Run one short round"]
   [nil "--writes" "Measure only PUTs"]
   [nil "--seconds S" "Seconds for each measurement" :default 4 :parse-fn parse-long :validate [#(and % (pos? (long %))) "a whole number"]]
   [nil "--rounds N" "Rounds of all measurements" :default 3 :parse-fn parse-long :validate [#(and % (pos? (long %))) "a whole number"]]
   [nil "--n N,N" "Numbers of connections" :default [1 16 64] :parse-fn numbers :validate [seq "numbers separated by commas"]]
   [nil "--bytes B" "Size of a value" :default 128 :parse-fn parse-long :validate [#(and % (<= 0 (long %) 1000000)) "a whole number up to 1000000"]]])

(defn- until-sent!
  "Sends at least `requests` like `what` by `client`, unless that takes very long."
  [client what requests]
  (loop [left (long requests), turns (long warm-up-turns)]
    (when (and (pos? left) (pos? turns))
      (recur (- left (long (:operations (client (assoc what :n 64, :seconds 5))))) (dec turns)))))

(defn- warm-up!
  "Brings Quorate's servers into the state in which they spend their lives. Writes come first, so that reads find the keys."
  [clients {:keys [bytes quick variants]} port]
  (let [fastest (second (peek clients))]
    (doseq [variant (distinct (cons "PUT" variants))]
      (own-client {:variant variant, :n 16, :bytes bytes, :seconds (if quick 1 5), :port port}))
    (when-not quick
      (until-sent! fastest {:variant "PUT", :bytes 4096, :port port} (quot (long warm-up-bytes) 4096))
      (doseq [variant (distinct (cons "PUT" variants))]
        (until-sent! fastest {:variant variant, :bytes bytes, :port port} warm-up-requests)))))

(defn- with-etcd
  "Calls `f` with a function that measures etcd's writes like those described, and does nothing if etcd or wrk is missing."
  [file f]
  (if (and (installed? "etcd" "--version") (installed? "wrk" "-v"))
    (let [program (built-client)
          clients (cond-> [["etcd gateway (wrk)" wrk]] program (conj ["etcd grpc" (etcd-client program)]))]
      (with-servers etcd
        (fn [processes leader]
          (wrk {:system :etcd, :variant "PUT", :n 64, :bytes 128, :seconds 5, :port leader})
          (f (fn [what] (run! #(measured! file processes % (assoc what :system :etcd, :port leader)) clients))))))
    (f (fn [_]))))

(defn- bench!
  "Both clusters run all the time and take turns, so that slow minutes of the machine affect both."
  [{:keys [seconds rounds n bytes quick writes] :as options}]
  (let [[seconds rounds] (if quick [1 1] [seconds rounds])
        variants (if writes ["PUT"] variants)
        file     (io/file "target" "bench" "http.jsonl")
        clients  (cond-> [["quorate http" own-client]]
                   (installed? "wrk" "-v") (conj ["quorate http (wrk)" wrk]))]
    (io/make-parents file)
    (spit file "")
    (with-servers quorate
      (fn [processes leader]
        (warm-up! clients (assoc options :variants variants) leader)
        (with-etcd file
          (fn [measure-etcd!]
            (doseq [round (range 1 (inc (long rounds))), variant variants, connections n
                    :let [what {:variant variant, :n connections, :bytes bytes, :round round, :seconds seconds, :port leader}]]
              (run! #(measured! file processes % what) clients)
              (when (= "PUT" variant)
                (measure-etcd! what)))))))))

(defn -main
  "Prints a line for each measurement; exits with 1 when something went wrong, 2 for bad usage."
  [& arguments]
  (let [{:keys [options errors summary]} (cli/parse-opts arguments specification)]
    (if errors
      (do (binding [*out* *err*] (println (str/join "\n" errors) (str "\n" summary)))
          (System/exit 2))
      (do (try (bench! options)
               (catch Exception thrown
                 (binding [*out* *err*] (println (ex-message thrown)))
                 (System/exit 1)))
          (System/exit 0)))))
