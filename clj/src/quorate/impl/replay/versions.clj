(ns quorate.impl.replay.versions
  "Gives a replayed machine the versions that the cluster's had. `config` may have the `:machine-version` of the code."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.machine :as machine]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- check-supported [{:keys [machine-version]} ^long version]
  (when (and machine-version (< (long machine-version) version))
    (throw (errors/error :raft/refused
                         (str "The data has machine version " version ", but the code has " machine-version
                              ". Replay it with newer code.")
                         {:required-version version}))))

(defn assume!
  "Tells the machine `m` that its state has `version`."
  [m config version]
  (check-supported config version)
  (machine/set-version! m version))

(defn prepare!
  "Brings the machine `m` to the `version` of the entry `index`. Throws ex-info `:raft/state-machine` if the migration
  fails."
  [m config index version]
  (let [from (long (machine/version m))]
    (cond
      (== from (long version))               nil
      ;; An empty cluster starts at its version without migrating.
      (and (zero? from) (== 1 (long index))) (assume! m config version)

      :else
      (do (check-supported config version)
          (when-let [failure (machine/failure-of #(machine/migrate! m version))]
            (throw (errors/error :raft/state-machine
                                 (str "The migration from machine version " from " to " version " failed before entry "
                                      index ": " (machine/said failure))
                                 {:index index, :from from, :to version}
                                 failure)))))))
