(ns quorate.ring.bootstrap
  "Keeps a standalone server from entering a cluster with wrong names or addresses."
  (:require [quorate.common.address :as address])
  (:import (java.io File IOException)
           (java.net InetAddress NetworkInterface)))

(set! *warn-on-reflection* true)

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
