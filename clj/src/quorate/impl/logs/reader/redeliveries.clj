(ns quorate.impl.logs.reader.redeliveries
  "Warns when a reader keeps getting the same entry. The counts belong to the log's handle, because a program may open
  its reader again after each failure."
  (:require [clojure.tools.logging :as logging]
            [quorate.impl.logs.reader.ownership :as ownership]
            [quorate.impl.logs.reader.position :as position]
            [quorate.impl.logs.reads :as reads]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const readers-max "Bounds the counts of readers that no longer exist." 1024)

(defn- worth-a-warning?
  "True for 3, 30, 300 and so on, since the reader may be in a tight loop."
  [^long times]
  (some? (re-matches #"30*" (str times))))

(defn record!
  "Records that a traversal ended at `entry` without consuming it."
  [{:keys [log name] :as reader} entry]
  (let [offset (reads/offset log entry)
        at     [offset (position/number entry)]
        counts (swap! (:redeliveries log)
                      (fn [counts]
                        (let [[before times] (get counts name)]
                          (assoc (when (or before (< (count counts) readers-max)) counts)
                                 name [at (if (= at before) (inc (long times)) 1)]))))
        times  (long (second (get counts name)))]
    (when (worth-a-warning? times)
      (logging/warn (str (ownership/describe reader) " has stopped " times " times at the entry at offset " offset
                         ", which is redelivered until it is consumed. If it cannot be handled, call skip! (in Java,"
                         " skip()) to move past it.")))))
