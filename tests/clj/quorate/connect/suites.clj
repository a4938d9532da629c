(ns quorate.connect.suites
  "Runs the tests of the namespaces in suites.edn through clients; see `make test-clients`.

  Wherever a test would get a member's store, it gets a client with that member's name and settings, connected to all
  servers. The two share their fate, as if they ran on one machine: closing, killing or isolating one does the same to
  the other, and the remaining clients fail over.

  A test with `:members-only` metadata, whose value is the reason, does not apply to clients."
  (:require [clojure.test :as test]
            [quorate.clusters :as clusters]
            [quorate.impl.config :as config]
            [quorate.impl.config.client :as client-config]
            [quorate.impl.node :as node]
            [quorate.impl.node.closing :as closing]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.kv-store :as kv-store]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private runtime :quorate.raft/runtime)
(def ^:private handle (comp :handle runtime))
(def ^:private admin-token "the-suites-admin-token")

;; ------------------------------------------------------------------------------------------------------ members

(defn- open-member
  "Opens a member with a client port. `open` is the original `kv/open`."
  [open topology config]
  (let [listening (assoc config :clients {:listen "127.0.0.1:0"})]
    (cond
      (::served? config)        (open config)
      (= :embedded topology)    (open listening)
      ;; Typed keys share a partition, since tests combine them freely. A test's own layout takes precedence.
      (= :partitioned topology) (open (cond-> listening (not (contains? config :replicas)) (assoc :raw-split-at ["a"])))
      ;; The server passes :layout on to kv/open, so it can carry the test's settings.
      (= :server topology)      (:kv (kv-store/open {:layout             (assoc config ::served? true)
                                                     :data-dir           (str (:log-directory config))
                                                     :client-address     "127.0.0.1:0"
                                                     :admin-token        admin-token
                                                     :command-timeout-ms 60000})))))

(defn- client-config [topology member]
  (-> (:config (runtime member))
      (select-keys [:this-server :default-command-timeout :pause-ms :session-ms :readers :writers :error-fn :log-level])
      (update :default-command-timeout #(when-not (= % (:default-command-timeout config/defaults)) %))
      (update :session-ms #(some-> % (min client-config/session-ms-max)))
      (assoc :connect-timeout-ms 120000, :token (when (= :server topology) admin-token))))

(defn- client-address [member]
  (clusters/eventually #(:listen (:clients (raft/status member)))))

;; -------------------------------------------------------------------------------------------------------- pairs

(defn- pair-of
  "The `{:member :client}` that includes the engine handle `h`, or nil."
  [pairs h]
  (get @pairs h))

(defn- client-of!
  "The client that is paired with `member`. Calls `connect` with its configuration on first use."
  [pairs topology member connect]
  (locking (:closing (runtime member))
    (or (:client (pair-of pairs (handle member)))
        (let [client (connect (client-config topology member))
              pair   {:member member, :client client}]
          (swap! pairs assoc (handle member) pair, (handle client) pair)
          client))))

(defn- closing-both [close! pairs]
  (fn [rt & [abruptly?]]
    (if-let [{:keys [member client]} (pair-of pairs (:handle rt))]
      (last (mapv #(close! (runtime %) abruptly?) [client member]))
      (close! rt abruptly?))))

(defn- on-the-member [f pairs]
  (fn [store & args]
    (apply f (:member (pair-of pairs (handle store)) store) args)))

(defn- crash!
  "A killed member that is its own quorum still ends its session, and tests rely on that; so its client does too."
  [cluster client]
  (if (next (qt/servers cluster))
    (qt/pause! cluster client)
    (closing/close! (runtime client) true)))

(defn- replacements [topology pairs]
  (let [[member restart! partition! kill!] [qt/node qt/restart! qt/partition! qt/kill!]
        client   (fn [cluster server]
                   (when-let [running (member cluster server)]
                     (client-of! pairs topology running #(qt/client cluster %))))
        existing (fn [cluster server] (:client (pair-of pairs (handle (member cluster server)))))]
    {#'kv/open               (partial open-member kv/open topology)
     #'closing/close!        (closing-both closing/close! pairs)
     #'clusters/lose!        (on-the-member clusters/lose! pairs)
     #'raft/leader?          (on-the-member raft/leader? pairs)
     #'raft/transfer-leader! (on-the-member raft/transfer-leader! pairs)
     #'clusters/under-test   (fn [one all]
                               (client-of! pairs topology one
                                           #(kv/connect (assoc % :servers (mapv client-address all)))))
     #'qt/node               client
     #'qt/restart!           (fn [cluster server] (restart! cluster server) (client cluster server))
     #'qt/kill!              (fn [cluster server]
                               (some->> (existing cluster server) (crash! cluster))
                               (kill! cluster server))
     #'qt/partition!         (fn [cluster & servers]
                               (apply partition! cluster (map #(remove nil? [% (existing cluster %)]) servers)))}))

;; ------------------------------------------------------------------------------------------------------ running

(defn run-vars!
  "Runs the tests `vars` through clients of `topology`: :embedded, :partitioned or :server."
  [topology vars]
  (let [pairs (atom {})]
    (test/testing (str "through clients of " topology)
      (with-redefs-fn (replacements topology pairs) #(test/test-vars vars))
      (test/is (seq @pairs) "the suite used a client")
      (test/is (every? (comp node/closed? runtime :client) (vals @pairs))))))
