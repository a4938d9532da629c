(ns bench.outages.hosts
  "Gives each server a network namespace and a small file system. This process routes between them, so it must have
  namespaces of its own: `unshare --net --mount`. Nothing can then reach another network, or outlast the benchmark."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [clojure.java.io :as io]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(defn execute!
  "Runs the command that `words` make up, at least one word each. Throws if it fails."
  [& words]
  (process/execute! (mapcat #(str/split (str %) #" ") (flatten words))))

(defn become-router!
  "Prepares this process's network namespace if it is a new one, in which no interface is up. Returns whether it is."
  []
  (when (and (process/installed? "ip")
             (= "[]" (process/line! (process/start! "ip" ["ip" "-json" "address" "show" "up" "to" "0.0.0.0/0"]))))
    (execute! "ip link set lo up")
    (spit "/proc/sys/net/ipv4/ip_forward" 1)
    ;; Reverse path filtering would turn the loss of one direction into that of both.
    (run! #(spit (str "/proc/sys/net/ipv4/conf/" % "/rp_filter") 0) ["all" "default"])
    true))

(defn create!
  "The host `number` of the cluster `cluster`: its `:host` address, its data `:dir` on its `:disk`, the router's `:link`
  to it, and the `:launcher` that runs a command on it."
  [cluster number]
  (let [holder   (process/start! "a network namespace" ["unshare" "--net" "sh" "-c" "echo ready && exec cat"])
        _        (process/line! holder)
        pid      (process/pid holder)
        launcher ["nsenter" "--target" pid "--net"]
        link     (str "host" cluster "-" number)
        [router host] (map #(str "10." cluster "." number "." %) [1 2])
        disk     (harness/temporary-directory)]
    (execute! "ip link add" link "up type veth peer name eth0 netns" pid)
    (execute! "ip address add" (str router "/24") "dev" link)
    (execute! launcher "ip address add" (str host "/24") "dev eth0")
    (run! #(execute! launcher "ip link set" % "up") ["lo" "eth0"])
    (execute! launcher "ip route add default via" router)
    (process/execute! ["mount" "-t" "tmpfs" "-o" "size=512m" "tmpfs" disk])
    (harness/defer! #(process/execute! ["umount" disk]))
    {:host host, :link link, :launcher launcher, :disk disk, :dir (io/file disk "data")}))
