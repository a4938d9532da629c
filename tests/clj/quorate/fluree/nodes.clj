(ns quorate.fluree.nodes
  "Nodes with a state machine in fluree's style, for the tests of its API."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(defn kv-machine
  "fluree's kv example over the atom `state`. The entry `:throw` throws; `:nil` and `:false` return nil and false."
  [state]
  (fn [[op k v] _raft-state]
    (case op
      :write (do (swap! state assoc k v) true)
      :read  (get @state k)
      :nil   nil
      :false false
      :throw (throw (Exception. "as asked")))))

(defn config
  "A single server \"s\" whose data is in `directory`."
  [directory more]
  (merge {:this-server "s", :servers ["s"], :log-directory directory, :log-level :error, :log-bytes clusters/log-bytes
          :state-machine (kv-machine (atom {}))}
         more))

(defn told
  "The leader that `node` last reported to its watches."
  [node]
  (:leader @(:leadership (:quorate.raft/runtime node))))

(defn ready!
  "Waits until `node` leads and has notified its watches. A watch added later gets no event of this election."
  [node]
  (is (eventually #(and (raft/leader? node) (= (:this-server node) (told node)))))
  node)

(defmacro with-single
  "Binds `sym` to a leading node with the configuration `(config directory more)`, and closes it at the end."
  [[sym directory more] & body]
  `(let [~sym (ready! (raft/start (config ~directory ~more)))]
     (try ~@body (finally (raft/close ~sym)))))

(defmacro in-directory
  "Runs `body` with `sym` bound to a fresh directory."
  [[sym] & body]
  `(clusters/with-directory (fn [~sym] ~@body)))

(defn got
  "Calls `f` with a callback and returns the first value that this gets within `ms` (60 s)."
  ([f] (got 60000 f))
  ([ms f]
   (let [p (promise)]
     (is (true? (f (fn [x] (deliver p [x])))))
     (first (deref p ms [::never])))))

(defn entry!
  "Sends `entry` and returns the value that the callback gets."
  ([node entry] (entry! node entry 60000))
  ([node entry timeout-ms]
   (got (+ 3000 (long timeout-ms)) #(raft/new-entry node entry % timeout-ms))))

(defn with-three
  "Calls `f` with three nodes by name, \"a\" \"b\" \"c\", and the atoms of their state machines by name."
  [more f]
  (let [states (into {} (map (fn [server] [server (atom {})])) ["a" "b" "c"])]
    (clusters/with-nodes ["a" "b" "c"]
      (fn [{:keys [this-server] :as config}]
        (raft/start (merge {:state-machine (kv-machine (states this-server))} config more)))
      raft/close
      (fn [nodes] (f nodes states)))))

(defn leader [nodes]
  (eventually (fn [] (first (filter raft/leader? (vals nodes))))))

(defn followers
  "The nodes that are not the leader."
  [nodes]
  (vec (remove raft/leader? (vals nodes))))

(defn joiner
  "A node \"d\" at `address`, with an empty disk, that only joins the cluster of `nodes`; with `more`."
  [nodes address directory more]
  (let [known (:servers (:config (first (vals nodes))))]
    (raft/start (merge {:this-server "d", :servers (assoc known "d" address), :log-directory (io/file directory "d"), :log-level :error
                        :join? true, :state-machine (kv-machine (atom {}))}
                       more))))
