(ns bench.http
  "Measures three durable ring servers, as processes on loopback. This process sends requests to the leader with the
  client of `quorate.load`, and with wrk if it is installed. A closed loop: each connection sends its next request after
  the last answer.

  With etcd installed, the same writes go to three of its servers, too: through its JSON gateway, by wrk.

  `more` has the processor time per request: of this process (client_us; not with wrk) and of
  the three servers together (servers_us), both from the kernel."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.load :as load]
            [quorate.load.options :as options])
  (:import (java.util Base64)))

(set! *warn-on-reflection* true)

(def ^:private warm-up-requests
  "Until the JVM's compiler has finished, it takes a third of the leader's processor time."
  400000)
(def ^:private warm-up-bytes
  "A log reuses its files once it has 256 MiB; before that, its syncs take longer."
  (* 400 1024 1024))
(def ^:private warm-up-turns "The most turns of five seconds for each part of the warm-up." 20)
(def ^:private keys-count 10000)
(def ^:private variants ["PUT" "GET linearizable" "GET local"])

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
  (cond (= :etcd system)  (str "wrk.format('POST', '/v3/kv/put', nil, '{\"key\":\"" (base-64 k)
                               "\",\"value\":\"' .. value .. '\"}')")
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
  "The figures that `command` prints."
  [& command]
  (let [client  (process/start! (first command) command)
        figures (some #(second (re-find #"FIGURES (.*)" %)) (repeatedly #(process/line! client)))
        [requests micros p50 p99 p999 longest errors] (map parse-double (str/split figures #" "))]
    (process/stop! [client])
    (when-not (zero? (double errors))
      (process/fail! client (str "had " errors " errors.")))
    {:seconds (/ (double micros) 1e6), :ops_per_s (/ (Math/rint (/ (double requests) (double micros) 1e-7)) 10.0)
     :p50_us p50, :p99_us p99, :p999_us p999, :max_us longest, :operations requests}))

(defn- wrk
  "Figures of one measurement by wrk."
  [{:keys [n seconds port] :as what}]
  (let [script (doto (io/file (harness/lasting-directory "wrk") "load.lua") (spit (wrk-script what)))]
    (figures "wrk" "-t1" (str "-c" n) (str "-d" seconds "s") "-s" script (str "http://127.0.0.1:" port "/"))))

;; -------------------------------------------------------------------------------------------------------------- rows

(defn- measured!
  "One row."
  [servers [system client] what]
  (let [cpu     #(vector (reduce + (map process/cpu-us servers)) (process/cpu-us :self))
        before  (cpu)
        figures (harness/with-noise #(client what))
        [s o]   (map #(/ (- %1 %2) (max 1 (:operations figures))) (cpu) before)]
    (harness/row! (-> (merge (dissoc figures :operations) (select-keys what [:variant :n :bytes :round]))
                      (assoc :system system
                             :versus (if (:system what) [] [{:system "etcd gateway (wrk)"}]))
                      (update :more assoc :servers_us s, :client_us (when (= own-client client) o))))))

(defn- until-sent!
  "Sends at least `requests` like `what` by `client`, unless that takes very long."
  [client what requests]
  (loop [left (long requests), turns (long warm-up-turns)]
    (when (and (pos? left) (pos? turns))
      (recur (- left (long (:operations (client (assoc what :n 64, :seconds 5))))) (dec turns)))))

(defn- warm-up!
  "Brings Quorate's servers into the state in which they spend their lives. Writes come first, so that reads find the
  keys."
  [clients {:keys [bytes quick variants]} port]
  (let [fastest (second (peek clients))]
    (doseq [variant (distinct (cons "PUT" variants))]
      (own-client {:variant variant, :n 16, :bytes bytes, :seconds (if quick 1 5), :port port}))
    (when-not quick
      (until-sent! fastest {:variant "PUT", :bytes 4096, :port port} (quot (long warm-up-bytes) 4096))
      (doseq [variant (distinct (cons "PUT" variants))]
        (until-sent! fastest {:variant variant, :bytes bytes, :port port} warm-up-requests)))))

(defn- start-etcd!
  "Returns a function that measures etcd's writes like those described. It does nothing if etcd or wrk is missing."
  []
  (if (and (servers/version :etcd) (process/installed? "wrk"))
    ;; The election timeout is far above any pause, like Quorate's.
    (let [etcd   (servers/start! :etcd :environment {"ETCD_ELECTION_TIMEOUT" 2000})
          target {:system :etcd, :port (:client (servers/leader etcd))}]
      (wrk (assoc target :variant "PUT", :n 64, :bytes 128, :seconds 5))
      (fn [what] (measured! etcd ["etcd gateway (wrk)" wrk] (merge what target))))
    (do (println "etcd is left out: it needs the programs etcd and wrk.")
        (fn [_]))))

(def defaults {:seconds 4, :rounds 3, :n [1 16 64], :bytes 128, :writes false})

(def quick {:seconds 1, :rounds 1})

(defn measure!
  "Both clusters run all the time and take turns, so that slow minutes of the machine affect both."
  [{:keys [seconds rounds n bytes writes] :as options}]
  (let [variants (if writes ["PUT"] variants)
        clients  (cond-> [["quorate http" own-client]]
                   (process/installed? "wrk") (conj ["quorate http (wrk)" wrk]))
        quorate  (doto (servers/start! :quorate :jvm ["-Xmx1g"]) (->> (run! servers/await-health)))
        port     (:http (servers/leader quorate))
        _        (warm-up! clients (assoc options :variants variants) port)
        etcd!    (start-etcd!)]
    (doseq [round (range 1 (inc rounds)), variant variants, n n
            :let [what {:variant variant, :n n, :bytes bytes, :round round, :seconds seconds, :port port}]]
      (run! #(measured! quorate % what) clients)
      (when (= "PUT" variant)
        (etcd! what)))))
