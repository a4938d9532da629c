(ns quorate.impl.node.members
  "Membership changes, requested by functions that return futures, or by fluree's operations."
  (:require [clojure.string :as str]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.config :as config]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.report :as report])
  (:import (java.util List UUID)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:const operation-ms
  "Timeout of a change that was requested by one of fluree's operations."
  60000)

(def ^:const moving-ms
  "Default timeout of a change that copies partitions."
  600000)

;; ---------------------------------------------------------------------------------------------------- addresses

(defn- transport-advice
  "A sentence for a node whose `:send-rpc-fn` is not used for every server, else nil."
  [{:keys [send-rpc-fn transport]}]
  (when (and send-rpc-fn (= :native transport))
    " To reach it through :send-rpc-fn, restart this server with :transport :user."))

(defn address-of
  "The address of `server`: `given`, or the one in the configuration, or its name if that is an address or the messages
  go through `:send-rpc-fn`. Throws ex-info `:raft/config` if there is none."
  [{:keys [config]} server given]
  (if (= :user (:transport config))
    (config/server-text server)
    (let [stated (or given (config/stated-address config server))]
      (or (if stated
            (config/address :address stated)
            (config/address :servers server))
          (when (and (nil? stated) (config/sends-rpc? config))
            (config/server-text server))
          (config/refuse! :address
                          (if stated
                            (str (pr-str stated) " is not an address; it must be \"host:port\".")
                            (str "The server " (pr-str server) " has no address; specify it as \"host:port\"."
                                 (transport-advice config))))))))

;; A new node joins by itself, whereas in fluree/raft it waits for :add-server. Being a member therefore does not make
;; that request a duplicate; being *declared* does, in this node's :servers or by an earlier request to this node.
;; `:declared` maps names to Raft ids, so that a new server can reuse the name of a removed one.

(defn- member
  "The member named `server`, or nil. During a replacement there are two, and the learner is the new one."
  [rt server]
  (->> (:members (node/status rt))
       (filter #(= (config/server-text server) (config/server-text (:name %))))
       (sort-by :voter)
       first))

(defn declare-configured!
  "Declares the members listed in `:servers`, each under the id it is first seen with."
  [{:keys [declared servers] :as rt}]
  (let [ids (into {} (map (juxt (comp config/server-text :name) :id)) (:members (node/status rt)))]
    (swap! declared #(merge (select-keys ids (keys servers)) %))))

(defn- declare! [rt server]
  ;; A lagging follower may not know the member yet.
  (when-let [{:keys [id]} (member rt server)]
    (swap! (:declared rt) assoc (config/server-text server) id)))

(defn- declared? [rt server]
  (when-let [{:keys [id]} (member rt server)]
    (= id (get (declare-configured! rt) (config/server-text server)))))

(defn- with-advice
  "`change`, with [[transport-advice]] in its failure if the server at `address` does not answer over TCP."
  [{:keys [config]} address change]
  (if-let [advice (and (= :native (:transport config)) (config/address :address address) (transport-advice config))]
    (futures/handle change
                    (fn [done failure]
                      (cond (nil? failure) done

                            (= :raft/unavailable (:error (ex-data failure)))
                            (throw (ex-info (str (ex-message failure) advice) (ex-data failure)))

                            :else (throw failure))))
    change))

(defn change!
  "Requests the change `operation` (:add :add-learner :remove :transfer) for `server`, at `address` or \"\". Returns a
  CompletableFuture of true. Throws like a submission."
  ^CompletableFuture [rt operation server address timeout-ms]
  (with-advice rt address
    (node/request! rt abi/kind-membership operation
                   (wire/membership-body operation (config/server-text server) address)
                   timeout-ms
                   (fn [_]
                     (when (#{:add :add-learner} operation)
                       (declare! rt server))
                     true))))

(defn- server-name? [x]
  (or (keyword? x) (and (string? x) (not (str/blank? x)))))

(defn- move-refusal [rt number servers]
  (cond
    (not (partitions/partitioned? rt))
    "This store has no partitions to move: every server has all keys. Split it first."

    (not (and (pos-int? number) (<= (long number) (long (partitions/highest rt)))))
    (str "There is no partition " (pr-str number) "; give a number from 1 to " (partitions/highest rt) ".")

    (not (or (nil? servers) (and (instance? List servers) (every? server-name? servers))))
    (str "The servers of a partition must be a vector of names, or nil, not " (pr-str servers) ".")))

(defn move!
  "Requests that the partition `number` be on `servers`. Returns a CompletableFuture of true. Throws like a submission."
  ^CompletableFuture [rt number servers timeout-ms]
  (when-let [message (move-refusal rt number servers)]
    (throw (errors/error :raft/invalid message)))
  (node/request! rt abi/kind-move :move (wire/move-body number (map config/server-text servers))
                 timeout-ms (constantly true)))

;; ----------------------------------------------------------------------------------------------- fluree's operations

(defn asked
  "Parses the data of an operation to `{:server :command-id :address}`. The data is a server's name (as in fluree's
  README), `[command-id server]` (as in its source), `[command-id server address]`, or such a map. nil for anything
  else."
  [data]
  (let [found (cond
                (server-name? data)                                {:server data}
                (and (sequential? data) (<= 2 (count data) 3))     (zipmap [:command-id :server :address] data)
                (map? data)                                        (select-keys data [:server :command-id :address]))]
    (when (server-name? (:server found))
      (update found :command-id #(if (nil? %) (str (UUID/randomUUID)) %)))))

(defn- refused
  ([error message] (refused error message nil))
  ([error message cause] (errors/error error message {:operation :new-command} cause)))

(def ^:private refusal-of {:add :raft/cannot-add-server, :remove :raft/cannot-remove-server})

(defn- duplicate [server]
  (refused :raft/cannot-add-server (str server " already exists in our network configuration.")))

(defn- still-learner [server]
  (refused :raft/cannot-add-server
           (str server " is a member without a vote. If it is joining, it gets one when it has caught up;"
                " otherwise promote it with quorate.raft/add-server!.")))

(defn- pending-sentence [{:keys [op id]}]
  (str "Cannot have two configuration changes pending at once. Currently attempting to " (name op) " " id "."))

(defn- refusal
  "An ex-info with the reason if the change is impossible, else nil."
  [rt op {:keys [server] :as asked}]
  (let [{:keys [role members]} (node/status rt)
        member? (contains? (set (map #(config/server-text (:name %)) members)) (config/server-text (or server "")))
        kind    (refusal-of op)]
    (cond
      (nil? asked)
      (refused kind (str "The data must be a server's name, [command-id server], [command-id server address] or "
                         "{:server ...}."))

      (and (not= :leader role) (not (:forward? (:config rt))))
      (refused :raft/not-leader "Server is not currently leader.")

      (and (= :add op) (declared? rt server))
      (duplicate server)

      (and (= :remove op) (not member?))
      (refused kind (str server " is not in our network configuration. Cannot remove."))

      (and (= :remove op) (= 1 (count members)))
      (refused kind "Cannot remove server if there are no other servers in the configuration."))))

(defn- message [op server]
  (case op
    :add    (str "The server " server " is joining; it votes once it has caught up with the log.")
    :remove (str "The server " server " is slated to be removed from the network.")))

(defn- over!
  "Called at the end of the change. Reports a failure, because the caller already has an answer."
  [rt op server failure]
  (reset! (:pending-server rt) nil)
  (when (and failure (not (node/closed? rt)))
    (report/report! rt (case op :add :add-server, :remove :remove-server) failure {:key server})))

(def ^:private ^:const join-poll-ms "How often :add-server checks whether a server has joined." 50)

(defn- submit! [rt op server address]
  (futures/on-complete! (change! rt op server address (if (partitions/partitioned? rt) moving-ms operation-ms))
                        (fn [_ failure] (over! rt op server failure))))

(defn- address-error? [failure]
  (= :raft/config (:error (ex-data failure))))

(defn- add!
  "Adds `server`, or accepts that it has joined by itself; never changes an existing member. Returns :started, :wait
  (only if `wait?`) or :sync (unless `synced?`). Throws a refusal."
  [rt {:keys [server address]} wait? synced?]
  (if-let [joined (member rt server)]
    (cond
      (and address (not= (address-of rt server address) (:address joined))) (throw (duplicate server))
      ;; A joining server gets its vote unaided, whereas one that was added as a learner must remain one.
      (not (:voter joined)) (if wait? :wait (throw (still-learner server)))
      ;; The local view is stale on a lagging follower or a deposed leader.
      (not synced?)         :sync
      :else                 (do (declare! rt server)
                                (over! rt :add server nil)
                                :started))
    (try
      (submit! rt :add server (address-of rt server address))
      :started
      (catch clojure.lang.ExceptionInfo e
        ;; Joining reveals the address.
        (if (and wait? (nil? address) (address-error? e)) :wait (throw e))))))

(defn- begin!
  "Starts the change that holds `:pending-server`, and calls `pass!` with the answer. Waits until `deadline-ns` for a
  server that may be joining. `synced?` is true right after a linearizable barrier."
  [rt op {:keys [server command-id] :as asked} deadline-ns synced? pass!]
  (let [wait?  (and (not (node/closed? rt)) (pos? (- (long deadline-ns) (System/nanoTime))))
        again! #(begin! rt op asked deadline-ns % pass!)
        fail!  (fn [failure]
                 (reset! (:pending-server rt) nil)
                 (pass! (if (address-error? failure) (refused (refusal-of op) (ex-message failure) failure) failure)))
        result (try
                 (case (if (= :add op) (add! rt asked wait? synced?) (do (submit! rt op server "") :started))
                   :started :started
                   :wait    (background/later! rt join-poll-ms #(again! false))
                   :sync    (futures/on-complete! (node/barrier! rt nil)
                                                  (fn [_ failure] (if failure (fail! failure) (again! true)))))
                 (catch Throwable t (fail! t) :failed))]
    (when (= :started result)
      (pass! {:op op, :server server, :command-id command-id, :message (message op server)}))))

(defn- claim!
  "Reserves `:pending-server` and returns nil, or returns an ex-info if another operation holds it."
  [rt op {:keys [server command-id]}]
  (when-let [other (first (swap-vals! (:pending-server rt) #(or % {:id server, :op op, :command-id command-id})))]
    (refused (refusal-of op) (pending-sentence other))))

(defn operate!
  "Carries out fluree's operation `:add-server` or `:remove-server` (`op` is :add or :remove). Calls `pass!` with
  `{:op :server :command-id :message}` once the change has started, or with an ex-info. A later failure is reported."
  [rt op data pass!]
  (let [asked (asked data)]
    (if-let [error (or (refusal rt op asked) (claim! rt op asked))]
      (pass! error)
      (begin! rt op asked (+ (System/nanoTime) (* 1000000 (long (node/timeout-of rt nil)))) false pass!))))
