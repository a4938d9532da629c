(ns quorate.impl.node.exceptions
  "Warns that replicas may differ after a `:state-machine` whose state is not compared has thrown.

  Nothing can tell whether the other servers threw too. A snapshot keeps the effect of the failure, so the index of
  the first one is kept in a file and the warning survives a restart. It is not a `:problem`, because many healthy
  state machines reject entries by throwing."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log]
            [quorate.impl.config :as config]
            [quorate.impl.machine.platform :as platform]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.runner :as runner])
  (:import (java.io File FileOutputStream)))

(set! *warn-on-reflection* true)

(defstate ^:private threw-at
  "An atom of the index of the first entry at which the state machine threw."
  [_]
  (atom nil))

(defn threw? [rt]
  (some? @(threw-at rt)))

(defn- file ^File [config]
  (io/file (:log-directory config) "state-machine-threw"))

(defn- unchecked? [{:keys [state-machine state-hash] :as config}]
  (and state-machine (nil? state-hash) (not (user-snapshots/reified? config))))

(defn warning
  "The warning for a node with `status`; nil if its state machine has not thrown, or there is no other replica."
  [{:keys [config] :as rt} status]
  (when-let [index @(threw-at rt)]
    (when (next (or (seq (:members status)) (config/names config)))
      (str "The :state-machine threw on this server at entry " index ". Unless it did on all servers, their states"
           " may now differ. Set :state-hash on every server to find out. To replace this server's state, close the"
           " node, move its directory and its state aside, and start it again. To dismiss this warning, delete the"
           " file " (.getName (file config)) " in its directory and restart it."))))

(defn warn!
  "Logs the [[warning]], if there is one."
  [rt]
  (when-let [text (warning rt (node/status rt))]
    (log/warn (str (:name rt) ": " text))))

(defn- store! [^File file index]
  (with-open [out (FileOutputStream. file)]
    (.write out (.getBytes (str index) "UTF-8"))
    (.force (.getChannel out) true))
  (platform/force! (.getParentFile file)))

(defn note!
  "Records and logs that the state machine threw at `index`, unless it has before. Never throws."
  [{:keys [config gate] :as rt} index]
  (when (and (unchecked? config) (not (gate/shut? gate)) (compare-and-set! (threw-at rt) nil index))
    (runner/guarded "The state machine's exception could not be recorded in the data directory."
      (warn! rt)
      (store! (file config) index))))

(defn recall!
  "Reads what an earlier start recorded. Without a snapshot, every entry is applied again, so that no longer counts."
  [{:keys [config] :as rt} snapshot?]
  (let [file (file config)]
    (when (and (unchecked? config) (.isFile file))
      (runner/guarded "The record of the state machine's exception could not be read."
        (if snapshot?
          (reset! (threw-at rt) (parse-long (slurp file)))
          (io/delete-file file))))))
