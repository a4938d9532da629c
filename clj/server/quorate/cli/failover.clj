(ns quorate.cli.failover
  "Chooses among several servers. Each is probed before it gets a request, because a write that was sent to a hung or
  leaderless server has an unknown outcome and cannot be repeated elsewhere."
  (:require [quorate.tools.http :as http])
  (:import (java.util.concurrent ArrayBlockingQueue TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private ^:const head-start-ms "How long a server is probed before the next one is, too." 1000)
(def ^:private ^:const probe-ms 10000)
(def ^:private ^:const reprobes 3)
(def ^:private ^:const failover-ms "The default timeout if another server can take the request." 15000)
(def ^:private ^:const patient-ms "The default timeout otherwise." 90000)

(defn unavailable?
  "Whether another server might do better. 502 and 504 come from proxies."
  [{:keys [status]}]
  (contains? #{nil 502 503 504} status))

(defn- healthy? [{:keys [status]}]
  (= 200 status))

(defn- probe
  "The servers' answers to `/_health`, up to the first healthy one."
  [{:keys [credentials timeout-ms]} servers]
  (let [arrivals (ArrayBlockingQueue. (count servers))
        options  {:credentials @credentials, :wait-ms (or timeout-ms probe-ms)}
        check    #(try (http/ask % "GET" "/_health" options) (catch Throwable e {:error (str e)}))]
    (loop [[server & more] servers, answers []]
      (if (or (healthy? (peek answers)) (= (count answers) (count servers)))
        answers
        (do (when server
              (doto (Thread. #(.add arrivals (assoc (check server) :server server))) (.setDaemon true) .start))
            (let [answer (.poll arrivals head-start-ms TimeUnit/MILLISECONDS)]
              (recur more (cond-> answers answer (conj answer)))))))))

(defn choose
  "Returns `{:server url}`, or `{:failures answers}` if none of `servers` responds. Without a healthy server, it settles
  for one that responds: diagnostics, and partitions that have a leader, still work there."
  [context servers]
  (if (next servers)
    (let [answers (probe context servers)
          alive   (->> (filter :status answers)
                       (sort-by (juxt #(not= 503 (:status %)) (comp (zipmap servers (range)) :server)))
                       (mapv :server))
          healthy #(:server (first (filter healthy? %)))]
      (if (seq alive)
        ;; An election may have been in progress.
        {:server (or (healthy answers)
                     (when (next alive) (some healthy (repeatedly reprobes #(probe context alive))))
                     (first alive))}
        {:failures (mapv #(assoc % :unsent? true) answers)}))
    {:server (first servers)}))

(defn send!
  "Sends a request, with the `options` of `http/ask`, and stays with the server that answers it. After a failure it
  tries each other server, if the request is `:repeat?`able or was not sent. `:slow-ms` extends the timeout.
  Returns the answer with its `:server`, or `{:failures answers}`."
  [{:keys [servers current credentials timeout-ms] :as context} method path {:keys [repeat? slow-ms] :as options}]
  (loop [left servers, failed []]
    (let [{:keys [server failures]} (if @current {:server @current} (choose context left))]
      (if failures
        {:failures (into failed failures)}
        (let [left    (not-empty (filterv #(not= server %) left))
              wait-ms (+ (long (or timeout-ms (if (and repeat? left) failover-ms patient-ms))) (long (or slow-ms 0)))
              _       (reset! current server)
              answer  (-> (http/ask server method path (assoc options :credentials @credentials, :wait-ms wait-ms))
                          (assoc :server server))]
          (when (unavailable? answer)
            (reset! current nil))
          (cond (not (unavailable? answer))               answer
                (and left (or repeat? (:unsent? answer))) (recur left (conj failed answer))
                :else                                     {:failures (conj failed answer)}))))))

(defn only
  "`context` without failover, for requests about one `server`."
  [context server]
  (assoc context :servers [server], :current (atom nil)))
