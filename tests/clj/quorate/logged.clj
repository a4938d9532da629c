(ns quorate.logged
  "Captures logged warnings."
  (:require [clojure.tools.logging :as log]))

(set! *warn-on-reflection* true)

(defn with-warnings
  "Calls `f` with an atom of the messages that any thread logs as warnings meanwhile."
  [f]
  (let [logged (atom [])
        log*   log/log*]
    (with-redefs [log/log* (fn [logger level throwable message]
                             (when (= :warn level)
                               (swap! logged conj (str message)))
                             (log* logger level throwable message))]
      (f logged))))
