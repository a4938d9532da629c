(ns quorate.impl.node.machine-version
  "Asks for the effective machine version, and waits for it."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.machine :as machine]
            [quorate.impl.node :as node]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const poll-ms "The interval at which a wait checks the version." 20)

(defn- with-machine [{:keys [config] :as rt}]
  (when (= :kv (:machine config))
    (throw (errors/error :raft/invalid "The key-value store has no machine version; only your state machines do.")))
  rt)

(defn- version-in
  "The version in the answer to a barrier, where it follows the index."
  [payload]
  (long (.getInt (doto (wire/buffer payload) .getLong))))

(defn effective
  "The version that a server has applied. A client asks the cluster, and waits up to `timeout-ms` for it."
  ^long [rt timeout-ms]
  (long (if (:client? (with-machine rt))
          @(node/keyed-barrier! rt :machine-version (wire/utf-8 "\u0000machine-version") timeout-ms version-in)
          (machine/version (:machine rt)))))

(defn- check-reachable [{:keys [client? config]} version]
  (when-not (nat-int? version)
    (throw (errors/error :raft/invalid (str "A machine version is a non-negative integer, not " (pr-str version) "."))))
  (when (and (not client?) (> (long version) (long (:machine-version config 0))))
    (throw (errors/error :raft/invalid
                         (str "This server has :machine-version " (:machine-version config 0)
                              ", so it can never reach version " version ". Raise that setting.")))))

(defn- not-reached [rt version found cause]
  (let [{blockers :machine-version-blockers, :keys [out-of-service problem waiting-for]} (node/status rt)
        reasons (for [{:keys [server reason]} blockers] (str server ": " reason))]
    (errors/error :raft/unavailable
                  (str "Machine version " version " is not in effect yet"
                       (when found (str "; the effective version is " found)) ". "
                       (or out-of-service (not-empty (str/join " " reasons)) (ex-message cause) problem waiting-for
                           "A server's status lists the members that are not ready."))
                  {:machine-version found, :required-version version, :blockers (vec blockers)}
                  cause)))

(defn- attempt
  "`[version nil]`, or `[nil failure]` if the cluster did not answer in time."
  [rt timeout-ms]
  (try
    [(effective rt timeout-ms) nil]
    (catch clojure.lang.ExceptionInfo e
      (if (and (#{:raft/unavailable :raft/command-timeout} (:error (ex-data e))) (not (errors/closed? e)))
        [nil e]
        (throw e)))))

(defn await!
  "Waits until the effective version is at least `version`, and returns it. Throws ex-info `:raft/unavailable` after
  `timeout-ms`, or as soon as the server is out of service."
  [rt version timeout-ms]
  (check-reachable (with-machine rt) version)
  (let [start   (System/nanoTime)
        left-ms #(- (long timeout-ms) (quot (- (System/nanoTime) start) 1000000))]
    (loop [known nil]
      (let [[found failure] (attempt rt (max 1 (long (left-ms))))
            known           (or found known)]
        (cond
          (and found (<= (long version) (long found)))
          found

          (node/closed? rt)
          (throw (node/closed-error rt (errors/error :raft/shutdown "The node is closed.")))

          (or (<= (long (left-ms)) 0) (:out-of-service (node/status rt)))
          (throw (not-reached rt version known (when-not known failure)))

          :else
          (do (Thread/sleep (long poll-ms))
              (recur known)))))))
