(ns bench.outages.faults
  "The lasting faults. They work from outside, so they are the same for every system."
  (:require [bench.harness :as harness]
            [bench.outages.hosts :as hosts]
            [bench.process :as process]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io File IOException)))

(set! *warn-on-reflection* true)

(def ^:dynamic *repairs* "An atom with a list of the functions that end the current fault." nil)

(defn- on-repair! [f]
  (swap! *repairs* conj f))

(defn- require-host! [server]
  (when-not (:launcher server)
    (throw (ex-info "It needs root, iproute2 and new namespaces (unshare --net --mount)." {}))))

(defn- pause! [server]
  (let [signal! #(process/execute! ["sh" "-c" (str "kill -" % " " (process/pid server))])]
    (signal! "STOP")
    (on-repair! #(signal! "CONT"))))

(defn- drop-packets!
  "Silently drops every packet from one of `senders` to one of `receivers`."
  [senders receivers]
  (require-host! (first senders))
  (doseq [from senders, to receivers
          :let [rule ["from" (:host from) "to" (:host to) "blackhole"]]]
    (hosts/execute! "ip rule add" rule)
    (on-repair! #(hosts/execute! "ip rule delete" rule))))

(defn- cut! [server others]
  (drop-packets! [server] others)
  (drop-packets! others [server]))

(defn- throttle! [{:keys [launcher link] :as server}]
  (require-host! server)
  (doseq [[where device] [[[] link] [launcher "eth0"]]]
    (hosts/execute! where "tc qdisc add dev" device "root tbf rate 256kbit burst 4kb latency 200ms")
    (on-repair! #(hosts/execute! where "tc qdisc delete dev" device "root"))))

(defn- delay-syncs!
  "Returns once the first sync is being delayed. strace also works on a static program, unlike a preloaded library."
  [server ms]
  (when-not (process/installed? "strace")
    (throw (ex-info "It needs strace." {})))
  (let [tracer (process/start! "strace" ["strace" "-f" "-p" (process/pid server) "-e" "trace=fsync,fdatasync"
                                         "-e" "signal=none" "-e" (str "inject=fsync,fdatasync:delay_enter=" ms "ms")])]
    (on-repair! #(process/kill! tracer))
    (harness/wait-for "a sync to delay" #(do (process/check-alive! tracer)
                                             (str/includes? (slurp (:log tracer)) "sync(")))))

(defn- fill! [{:keys [^File disk] :as server}]
  (require-host! server)
  (let [filler (io/file disk "filler")
        block  (byte-array (* 1024 1024))]
    (on-repair! #(io/delete-file filler))
    (with-open [out (io/output-stream filler)]
      (try (dotimes [_ (inc (quot (.getTotalSpace disk) (alength block)))] (.write out block))
           (catch IOException e
             (when (< (alength block) (.getUsableSpace disk)) (throw e)))))))

(def all
  "Each fault's `:name` and `:title`. `(cause! leader followers)` throws an ex-info if this machine cannot apply it.
  `(healthy leader followers)` gives the servers that then belong to a healthy, connected majority."
  (mapv #(merge {:healthy (fn [_ followers] followers)} %)
        [{:name "follower-crash", :title "A follower crashes (control)"
          :cause! (fn [_ followers] (process/kill! (first followers)))
          :healthy (fn [leader followers] (cons leader (rest followers)))}
         {:name "crash", :title "The leader crashes"
          :cause! (fn [leader _] (process/kill! leader))}
         {:name "pause", :title "The leader is paused"
          :cause! (fn [leader _] (pause! leader))}
         {:name "isolation", :title "The leader is isolated"
          :cause! cut!}
         {:name "one-follower", :title "The leader reaches one follower"
          :cause! (fn [leader followers] (cut! leader (rest followers)))}
         ;; The majority needs the vote of the follower that still hears the leader.
         {:name "needed-follower", :title "The same, and another follower is isolated"
          :cause! (fn [leader [_ & others :as followers]]
                    (cut! (last followers) (butlast followers))
                    (cut! leader others))
          :healthy (fn [_ followers] (butlast followers))}
         {:name "bridge", :title "The leader loses one follower (bridge)"
          :cause! (fn [leader followers] (cut! leader (take 1 followers)))
          :healthy cons}
         {:name "send-only", :title "The leader can only send"
          :cause! (fn [leader followers] (drop-packets! followers [leader]))}
         {:name "receive-only", :title "The leader can only receive"
          :cause! (fn [leader followers] (drop-packets! [leader] followers))}
         {:name "thin-link", :title "The leader's link is thin"
          :cause! (fn [leader _] (throttle! leader))}
         {:name "stalled-disk", :title "The leader's disk stalls"
          :cause! (fn [leader _] (delay-syncs! leader 600000))}
         {:name "slow-disk", :title "The leader's disk is slow"
          :cause! (fn [leader _] (delay-syncs! leader 1000))}
         {:name "full-disk", :title "The leader's disk is full"
          :cause! (fn [leader _] (fill! leader))}]))
