(ns quorate.cluster.upgrade-mixed
  "Runs a cluster of earlier and current servers under load. Leaders of each release transfer the leadership, crash,
  and add and remove members. No acknowledged write may be lost. `make upgrade` runs it."
  (:require [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.upgrade :as upgrade :refer [check]]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(def ^:private writers 4)
(def ^:private step-seconds "Time limit for an election, or for a change of the members." 60)

(defn- name-of [server]
  (get-in server [:variables "NAME"]))

(defn- server-named [{:keys [servers]} server-name]
  (first (filter #(= server-name (name-of %)) @servers)))

(defn- other-servers [{:keys [servers]} server-name]
  (filterv #(not= server-name (name-of %)) @servers))

(defn- launch
  "Starts a server of the release that its name begins with."
  [{:keys [old new]} variables]
  (upgrade/launch (if (.startsWith ^String (variables "NAME") "old") old new) variables))

(defn- check-writable [{:keys [servers]} stage]
  (let [accepts? (fn [server] (clusters/in-time? step-seconds #(#{200 201 204} (:status (http/put server "/k" "v")))))
        refusing (mapv name-of (remove accepts? @servers))]
    (check (empty? refusing) (str "servers that accept no write after " stage) refusing)))

(defn- check-voters [{:keys [servers]} stage]
  (let [expected (set (map name-of @servers))
        voters   (fn [server] (set (map :name (filter :voter (:members (upgrade/status server))))))
        found    #(set (map voters @servers))]
    (check (clusters/in-time? step-seconds #(= #{expected} (found))) (str "voters after " stage) (found))))

(defn- transfer
  "Asks the leader to make `successor` the leader."
  [{:keys [servers] :as cluster} successor]
  (let [leader   (nodes/leader (first @servers))
        response (http/ask (server-named cluster leader) "POST" (str "/_members/" successor "/lead"))
        agreed?  (fn [] (every? #(= successor (nodes/leader %)) @servers))]
    (check (and (= 204 (:status response)) (clusters/in-time? step-seconds agreed?))
           (str leader " transfers the leadership to " successor) (str (:status response) " " (:text response)))
    (check-writable cluster "the transfer")))

(defn- crash-leader
  "Kills `leader`, waits for the others to elect another, and restarts it."
  [{:keys [servers] :as cluster} leader]
  (let [crashed (server-named cluster leader)
        others  (other-servers cluster leader)
        elected #(set (map nodes/leader others))]
    (process/kill-9 crashed)
    (check (clusters/in-time? step-seconds #(some #{(elected)} (map (comp hash-set name-of) others)))
           (str "the others elect a leader after " leader " has crashed") (elected))
    (reset! servers (conj others (upgrade/wait-ready (launch cluster (:variables crashed)))))
    (check-writable cluster "the election")))

(defn- add-member [{:keys [servers folder ports] :as cluster} newcomer]
  (let [known     (select-keys ports (cons newcomer (map name-of @servers)))
        variables (nodes/named folder known newcomer "JOIN" "true")]
    (swap! servers conj (upgrade/wait-ready (launch cluster variables)))
    (check-voters cluster (str newcomer " has joined"))))

(defn- remove-member [{:keys [servers] :as cluster} leaver]
  (let [removed  (server-named cluster leaver)
        others   (other-servers cluster leaver)
        response (http/delete (first others) (str "/_members/" leaver))]
    (check (= 204 (:status response)) (str leaver " is removed") (str (:status response) " " (:text response)))
    (reset! servers others)
    (check-voters cluster (str leaver " has left"))
    (check-writable cluster "the removal")
    (process/kill-9 removed)))

(defn- change-leaders-and-members [cluster]
  (doto cluster
    (transfer "old1")
    (transfer "new1")
    (transfer "old2")
    (crash-leader "old2")
    (transfer "new1")
    (crash-leader "new1")
    (transfer "new1")
    (add-member "new2")
    (remove-member "old2")
    (transfer "old1")
    (add-member "old3")
    (remove-member "new2")
    (transfer "new1")
    (add-member "new3")
    (remove-member "new1")))

(defn- check-writes [{:keys [servers]} pool written]
  (let [acknowledged (filter val written)]
    (check (< 100 (count acknowledged)) "writes acknowledged" (count acknowledged))
    (doseq [server @servers]
      (let [intact? (fn [[path etag]] (= [path etag] ((juxt :text :etag) (http/fetch server path))))
            wrong   (count (filter false? (upgrade/in-parallel pool intact? acknowledged)))]
        (check (zero? wrong) (str "lost or doubled writes on " (name-of server)) wrong)))))

(defn- run-mixed [old new folder pool]
  (let [founders ["old1" "old2" "new1"]
        names    (into founders ["new2" "old3" "new3"])
        ports    (zipmap names (clusters/server-ports (count names)))
        servers  (atom [])
        cluster  {:old old, :new new, :folder folder, :ports ports, :servers servers}
        started  (mapv #(launch cluster (nodes/named folder (select-keys ports founders) %)) founders)
        stop?    (atom false)]
    (reset! servers (mapv upgrade/wait-ready started))
    (check-voters cluster "the bootstrap")
    (let [load (mapv #(future (upgrade/write-until servers stop? %)) (range writers))]
      (try
        (change-leaders-and-members cluster)
        (finally (reset! stop? true)))
      (check-writes cluster pool (into {} (map deref) load)))))

(defn -main [& releases]
  (upgrade/run-and-exit "the mixed cluster" run-mixed releases))
