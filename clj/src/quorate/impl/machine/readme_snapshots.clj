(ns quorate.impl.machine.readme-snapshots
  "Users' snapshots in the convention of fluree/raft's README: `:snapshot-reify ()` returns the state as a value,
  `:snapshot-write (file state)` writes it, `:snapshot-install (state index)` installs one.

  The engine's snapshot contains the value, so restarts and lagging nodes do not need the user's file.
  `:snapshot-xfer (state server)` is therefore only a notice that `server` has installed that state. The newest few
  files are kept for the user."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.capture :as capture]
            [quorate.impl.machine.platform :as platform]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.impl.machine.snapshot-tasks :as tasks]
            [quorate.impl.machine.transfer :as transfer])
  (:import (java.util.concurrent CompletableFuture TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const notice-ms "Timeout of a notice about an installation." 5000)

(def ^:private ^:const write-wait-ms
  "How long applying waits for a :snapshot-write that reads the live state. Only the user's own file depends on it, and
  a longer pause would let entries time out."
  2000)

(defn- write-file! [{:keys [directory] :as context} index value]
  (let [file (files/state-file directory index)]
    (tasks/call context :snapshot-write file value)
    (when (.isFile file)
      (platform/force! file)
      (platform/force! directory))
    (files/trim! directory)))

(defn- start! [{:keys [^AtomicBoolean writing server] :as context} index value ^CompletableFuture outcome]
  (when-not (.compareAndSet writing false true)
    (throw (tasks/failure :snapshot-write "An earlier call of :snapshot-write has not returned yet.")))
  (machine/apart! server (fn []
                           (let [t (machine/failure-of #(write-file! context index value))]
                             (.set writing false)
                             (if t
                               (when-not (.completeExceptionally outcome t)
                                 (tasks/report! context t {:index index}))
                               (.complete outcome true))))))

(defn- keep-value!
  "Keeps the state for notices, if there are other servers that may install it."
  [{:keys [given runtime] :as context} index value]
  (when (and (:snapshot-xfer context)
             (< 1 (count (:members ((:status-of @runtime))))))
    (reset! given {:index index, :value value})))

(defn begin!
  "Captures the state on this thread, calls the user's function to write it on another one, then writes the marker with
  the state to `path`; `finish!` as in [[tasks/begin!]]. If the state cannot be copied, this encodes it first, and waits
  for the user's function for [[write-wait-ms]] at most."
  [{:keys [server overflowed types] :as context} path finish!]
  (let [index    (tasks/index-of context)
        marker   {:kind :readme, :index index, :term (tasks/term-of context), :server server}
        captured (volatile! nil)]
    (tasks/begin! context
                  (fn [^CompletableFuture outcome]
                    (vreset! captured (capture/capture! overflowed types
                                                        #(tasks/call context :snapshot-reify)
                                                        #(files/begin-marker! types (assoc marker :state %) path)))
                    (start! context index (:value @captured) outcome)
                    (when (:live? @captured)
                      ;; `tasks/begin!` reports a failed outcome.
                      (machine/failure-of #(.get outcome write-wait-ms TimeUnit/MILLISECONDS))))
                  (fn []
                    ((:finish! @captured))
                    (keep-value! context index (:value @captured)))
                  finish!)))

(defn restore!
  "Installs the state of `marker`. Throws if the user's function throws."
  [{:keys [server runtime restored] :as context} {:keys [index term state] :as marker}]
  (let [at-start? (not (realized? restored))]
    (tasks/call context :snapshot-install state index)
    (tasks/restored! context index term)
    (reset! (:overflowed context) nil)
    (when-not (or at-start? (= server (:server marker)))
      (keep-value! context index state)
      (when-let [t (machine/failure-of #(transfer/ask! @runtime (:server marker) {:ask :installed, :index index}
                                                       notice-ms))]
        ;; It is only a notice, so its failure does not matter.
        (log/debug t "Failed to announce an installed snapshot.")))))

(defn answer
  "Notifies the user's function that `from` installed the state of `index`, a snapshot of this node. Returns the empty
  answer."
  ^bytes [{:keys [given runtime] :as context} from {:keys [index]}]
  (let [{:keys [value] :as kept} @given]
    (if (and (:snapshot-xfer context) (= index (:index kept)))
      (when-let [t (machine/failure-of #(tasks/call context :snapshot-xfer value (get (:servers @runtime) from from)))]
        (tasks/report! context t {:index index, :server from}))
      (log/debug from "installed the snapshot of index" index "which this node no longer has."))
    (byte-array 0)))
