(ns quorate.ring.cluster.bootstrap
  "Keeps a standalone server from entering a cluster with wrong names or addresses."
  (:require [clojure.tools.logging :as log]
            [quorate.common.address :as address]
            [quorate.impl.futures :refer [daemon-threads]]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.kv-store :as kv-store])
  (:import (java.io File IOException)
           (java.net InetAddress NetworkInterface)
           (java.util.concurrent ThreadFactory)))

(set! *warn-on-reflection* true)

(def ^:private ask-every-ms "How often a server without a cluster asks its peers again." 300)

(defn- has-file? [{:keys [^String data-dir]} names]
  (boolean (some #(.exists (File. data-dir ^String %)) names)))

(defn has-data?
  "Whether the data directory has a member's identity or a pending restore, see the engine's `datadir.rs`."
  [config]
  (has-file? config ["node" "recovery"]))

(defn- this-machine?
  "False for a name that does not resolve: that of a container may not exist yet."
  [^String host]
  (or (address/loopback? host)
      (try
        (let [found (InetAddress/getByName host)]
          (or (.isLoopbackAddress found) (some? (NetworkInterface/getByInetAddress found))))
        (catch IOException _ false))))

(defn check-reachable
  "Throws ex-info `:ring/config` if an empty server would advertise a loopback address to other machines, where it would
  become a voter that they cannot reach. A server with data is already a member, and only warns."
  [{:keys [name host peers] :as config}]
  (when (and (address/loopback? host) (not-every? (comp this-machine? :host) peers))
    (let [advice (str " machines cannot reach this server at " host "; set HOST, or list it in CLUSTER under its NAME, "
                      name ".")]
      (if (has-data? config)
        (println (str "Warning: other" advice))
        (throw (ex-info (str "Other" advice) {:error :ring/config}))))))

(defn- committed?
  "Whether the node has a cluster, or has made a promise to bootstrap one. A promise holds for one list of servers only:
  with another list the node would join as a stranger, and the founders could lack a quorum for good."
  [config]
  (or (has-data? config) (has-file? config ["forming"])))

(defn- reopen!
  "Replaces the store with one that has the peers in `learned`. The closed one answers 503 in the meantime."
  [{:keys [store stopping open]} config learned]
  (locking store
    (when-not (or @stopping (committed? config))
      (log/info "Restarting the node with the names and Raft addresses that its peers report:"
                (pr-str (cluster/servers learned)))
      (kv-store/close @store)
      ;; Only a closed node is sure to make no promise.
      (reset! store (open (if (committed? config) config learned))))))

(defn- follow! [{:keys [client stopping] :as server} config]
  (Thread/sleep (long ask-every-ms))
  (when-not (or @stopping (committed? config))
    (let [learned (cluster/relearn client config)]
      (when (not= (:peers config) (:peers learned))
        (reopen! server config learned))
      (recur server learned))))

(defn keep-asking!
  "Asks the peers for their names and Raft ports until there is a cluster. Those of peers that were down at the start
  are guesses, and a node's list of servers is fixed, so a correction reopens the still empty node. `server` has:

    :client    see `quorate.ring.cluster/client`
    :store     an atom of the store that was opened with `config`; hold its monitor to close the store
    :stopping  an atom that is true once the server stops
    :open      a function from a configuration to a store
    :fail      a function that gets the Throwable if the server cannot continue; the store is then closed"
  [{:keys [store fail] :as server} config]
  (let [run #(try (follow! server config)
                  (catch Throwable thrown
                    (try (locking store (kv-store/close @store))
                         (finally (fail thrown)))))]
    (when-not (committed? config)
      (.start (.newThread ^ThreadFactory (daemon-threads "bootstrap") run)))))
