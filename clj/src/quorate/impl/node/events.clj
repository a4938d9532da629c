(ns quorate.impl.node.events
  "What a node does with the events that its polling threads receive."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.fluree.monitor :as monitor]
            [quorate.impl.fluree.registered :as registered]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.fluree.watches :as watches]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.machine.transfer :as transfer]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.node.backups :as backups]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.node.leading :as leading]
            [quorate.impl.node.loading :as loading]
            [quorate.impl.node.members :as members]
            [quorate.impl.node.migrations :as migrations]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.node.queries :as queries]
            [quorate.impl.node.recovery :as recovery]
            [quorate.impl.node.state-watches :as state-watches]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent.atomic AtomicLong)
           (quorate.impl Span)
           (quorate.impl.node Inside)))

(set! *warn-on-reflection* true)

(defn- changed-by
  "The leadership after `change`, for the raft state that a state machine gets."
  [leadership {:keys [role term new-leader]}]
  (assoc leadership :status role, :term term, :leader new-leader))

(defn- change-of
  "The engine's map, with the user's server names."
  [rt text]
  (-> (codec/read-text (wire/utf-8 text))
      (update :old-leader #(node/server rt %))
      (update :new-leader #(node/server rt %))
      (update :server #(node/server rt %))))

(defstate ^:private held
  "An atom of the `:event` that made this server the leader of `:term`, while its reducer has yet to catch up."
  [_]
  (atom nil))

(defn- release-held! [{:keys [leader-watches] :as rt}]
  (when-let [{:keys [term event] :as waiting} @(held rt)]
    (when (and (loading/may-lead? rt term) (compare-and-set! (held rt) waiting nil))
      (watches/notify! rt @leader-watches event))))

(defn- announce-leader! [rt watchers {:keys [event term]} told]
  (let [early? (and (= :become-leader event) (not (loading/may-lead? rt term)))]
    (reset! (held rt) (when early? {:term term, :event told}))
    (if early?
      ;; The reducer may have caught up meanwhile, and another thread of the relay have found nothing to release.
      (release-held! rt)
      (watches/notify! rt watchers told))))

(defn- leader-changed! [{:keys [leadership last-raft-state] :as rt} watchers text]
  (let [started (System/nanoTime)
        change  (change-of rt text)
        old     @last-raft-state
        new     (merge (node/raft-state rt)
                       {:status (:role change), :term (:term change), :leader (:new-leader change)})]
    (when-not (:client? rt)
      (members/declare-configured! rt))
    (swap! leadership changed-by change)
    (reset! last-raft-state new)
    (announce-leader! rt watchers change (watches/leader-event change old new))
    (node/monitored! rt (:cause change) (dissoc change :event :old-role) started)))

(defn- close-if-failed!
  "Closes a client that has failed permanently, which releases everything that waits on it."
  [rt]
  (when-let [{:keys [failed problem]} (when-not (node/closed? rt) (node/live-status rt))]
    (when (and failed (compare-and-set! (:failure rt) nil {:code failed, :message problem}))
      (report/report! rt :client-failed (node/closed-error rt))
      (.start (runner/daemon (str "quorate-close-" (:name rt)) #(closing/close! rt true))))))

(defn leader-event!
  "Reports a change of leader to the present watches, not to those added later."
  [{:keys [leader-watches watches] :as rt} text]
  (let [watchers @leader-watches]
    (when-not (runner/offer! watches (fn [] (leader-changed! rt watchers text)))
      (log-queue/later
       (log/warn "The watches of" (:name rt) "are too slow; a change of leader was not reported:" text)))
    (when (:client? rt)
      (close-if-failed! rt))))

(defn- watch-event!
  "Passes the event to the function that `quorate.impl.kv.watches` registered for the watch, if it still exists.
  The event may arrive before the registration, so this waits for registrations in progress."
  [{:keys [kv-watches pending]} watch event]
  (let [deliver! (or (get @kv-watches watch)
                     (do (pending/quiesce! pending)
                         (get @kv-watches watch)))]
    (when deliver!
      (deliver! event))))

(defn- entry-applied!
  "Called for each applied entry: passes the result to the callbacks registered for its id."
  [^Inside rt ^Span body result]
  (let [registered (.-registered rt)]
    (when (and (registered/waiting? registered)
               (codec/command? body)
               (not (identical? machine/result-unknown result)))
      (when-some [id (runner/guarded "The id of an entry cannot be decoded." (codec/command-id body))]
        (registered/applied! registered id result (partial node/pass! rt))))))

(defn- installed! [rt index failure]
  (loading/attempted! rt (nil? failure))
  (node/monitored! rt :install-snapshot {:snapshot-index index, :success (nil? failure)} (System/nanoTime)))

(defn- log-stack!
  "Logs where the apply thread is."
  [{:keys [threads name]}]
  (doseq [^Thread thread @threads
          :when (and (.isAlive thread) (.startsWith (.getName thread) "quorate-apply-"))
          :let  [stack (doto (Exception. (.getName thread)) (.setStackTrace (.getStackTrace thread)))]]
    (log-queue/later (log/warn stack (str "The state machine of " name " is here:")))))

(defn- problem!
  "Tells `:error-fn` that this server has `:diverged`, is `:stuck` or `:out-of-service`, or had its `:log-deleted`. The
  engine has logged it."
  [rt {:keys [problem message]}]
  (loading/doubt! rt)
  (queries/problem! rt)
  (case problem
    :stuck       (log-stack! rt)
    :log-deleted (backups/log-deleted! rt)
    nil)
  (report/notify! rt problem (errors/error :raft/unavailable message {:problem problem}) nil))

(defn- caught-up! [{:keys [config watches] :as rt}]
  (when (:reducer config)
    (state-watches/changed! rt)
    ;; Behind the leader event that it may concern.
    (runner/offer! watches #(release-held! rt))))

(defn- progressed! [{:keys [monitor ^AtomicLong applied leadership] :as rt}]
  (state-watches/changed! rt)
  (when (monitor/on? monitor)
    (monitor/progress! monitor rt #(node/raft-state rt) @leadership (.get applied))))

(defn handlers
  "The functions that `polling/start-events!` and `polling/start-applies!` call for `rt`."
  [{:keys [machine courier dispatch-notice!] :as rt}]
  (let [answer-to (user-snapshots/answer-to machine)]
    {:on-leader    (fn [text] (leading/changed! rt) (leader-event! rt text))
     :on-routes    (fn [edn] (partitions/reroute! rt (:routes (codec/read-text edn))))
     :on-watch     (fn [watch event] (watch-event! rt watch event))
     :on-notice    (fn [notice] (when dispatch-notice! (dispatch-notice! rt notice)))
     :on-datagram  (fn [server data] (when courier (user-transport/send! courier server data)))
     :on-ask       (fn [ticket from question]
                     (if (= "" from)
                       (queries/asked! rt question)
                       (transfer/asked! rt answer-to ticket from question)))
     :on-problem   (fn [edn]
                     (leading/changed! rt)
                     (if-let [problem (not-empty (codec/read-text edn))] (problem! rt problem) (caught-up! rt)))
     :on-jvm-error (fn [entry error] (recovery/recover! rt entry error))
     :on-version   (fn [change] (migrations/change! rt change))
     :on-dry-run   (fn [change] (migrations/dry-run! rt change))
     :on-applied   (fn [body result] (entry-applied! rt body result))
     :on-digest    (digests/digester rt)
     :on-progress  (fn [] (progressed! rt))
     :on-installed (fn [index failure] (installed! rt index failure))}))
