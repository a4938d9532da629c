(ns quorate.impl.node.recovery
  "What the apply thread does when the JVM fails during an entry, for example for lack of heap.

  The other servers may have applied that entry, so the error is not its result. Nor can it be retried on the state in
  memory, which may be mutable, or hold a lazy sequence that has lost its elements. So a reducer's state is rebuilt from
  the last snapshot and the log, while the server is out of service. A `:state-machine` waits for a restart."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.records]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.failures :as failures]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.past :as past]
            [quorate.impl.node.loading :as loading]
            [quorate.impl.node.migrations :as migrations]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.runner :as runner])
  (:import (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const first-pause-ms "The wait before the first attempt. It doubles with each." 250)
(def ^:private ^:const longest-pause-ms 30000)

(def ^:private remedy "more heap, the missing classes, or code that rejects the entry")

(defn- load-snapshot!
  "Gives `spare` the newest state before `index`, and returns its index. Returns nil if there is none to replay from."
  [{:keys [handle config] :as rt} spare index]
  (let [folder (.toPath (io/file (:log-directory config) "group-0" "state" "exchange"))
        file   (Files/createTempFile folder "replay" ".state" (make-array FileAttribute 0))]
    (try
      (let [found (past/state-before! handle (dec (long index)) (.toFile file))]
        (when (and found (migrations/leads-here? rt (:version found)))
          (machine/replace! spare (str file) (:index found))
          (machine/set-version! spare (:version found))
          (:index found)))
      (finally
        (Files/deleteIfExists file)))))

(defn- reach-version!
  "Repeats a migration. The snapshot that follows one cannot be taken while a later entry fails."
  [spare version]
  (when (not= version (machine/version spare))
    (machine/migrate! spare version)))

(defn- replay! [{:keys [handle gate]} spare ^long from ^long to]
  (when (<= from to)
    (past/reduce-entries handle from to
                         (fn [_ [entry version]]
                           (if (gate/shut? gate)
                             (reduced nil)
                             (do (doto spare (reach-version! version) (machine/step! entry))
                                 nil)))
                         nil)))

(defn- rebuild!
  "Gives the machine its state before the entry `index` again. Returns nil if no snapshot allows that."
  [{:keys [machine ^AtomicLong strict-from] :as rt} index]
  (let [spare (machine/understudy machine)]
    (when-let [base (load-snapshot! rt spare index)]
      (let [from   (inc (long base))
            strict (max from (.get strict-from))]
        ;; As when they were first applied; see `polling/apply-thread`.
        (runner/on-stack (str "quorate-replay-" (:name rt)) 0 #(replay! rt spare from (dec strict)))
        (replay! rt spare strict (dec (long index)))
        (reach-version! spare (machine/version machine))
        (machine/reset-reducer! machine (machine/current spare))
        true))))

(defn- attempt!
  "`{:result x}` if the state was rebuilt and `entry` applied, `{:failure t}` if the JVM failed again, else nil."
  [{:keys [machine] :as rt} ^Entry entry]
  (try
    (machine/reset-reducer! machine nil)
    (when (rebuild! rt (.-index entry))
      {:result (machine/step! machine entry)})
    (catch Throwable t
      (cond
        (or (machine/jvm-error? t) (instance? VirtualMachineError t) (instance? LinkageError t)) {:failure t}
        (= :raft/class-missing (:error (ex-data t)))                                             (throw t)
        :else (do (log-queue/later (log/error t (str (:name rt) " cannot rebuild its state."))) nil)))))

(defn- stop! [{:keys [problem] :as rt} error]
  (loading/hide! rt (reset! problem (str (ex-message error) " Restart the server, if necessary with " remedy ".")))
  (throw error))

(defn- set-failing! [{:keys [handle]} cause]
  (engine/control handle abi/op-set-failing (wire/utf-8 cause)))

(defn recover!
  "Returns the result of `entry`, which has failed with `error`, once it has been applied to a rebuilt state. Throws if
  only a restart can help."
  [{:keys [config gate ^AtomicBoolean skipped] :as rt} entry error]
  (when-not (:reducer config)
    (stop! rt error))
  (let [cause (str (ex-message error) " It is replaying its log to try again. If this persists, restart it with " remedy
                   ".")]
    (loading/hide! rt cause)
    (set-failing! rt cause))
  (loop [failure error, pause-ms first-pause-ms]
    (log-queue/later
     (failures/log-error! failure (str (:name rt) " has not applied entry " (.-index ^Entry entry) ".")))
    (gate/await-shut! gate pause-ms)
    (let [outcome (when-not (gate/shut? gate) (attempt! rt entry))]
      (cond
        (gate/shut? gate)           (.set skipped true)
        (contains? outcome :result) (do (loading/show! rt)
                                        (set-failing! rt "")
                                        (:result outcome))
        (:failure outcome)          (recur (:failure outcome) (min longest-pause-ms (* 2 pause-ms)))
        :else                       (stop! rt error)))))
