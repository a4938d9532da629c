(ns quorate.queues.logged
  "Captures the warnings and errors of all threads."
  (:require [clojure.tools.logging :as log]
            [quorate.clusters :refer [eventually]]))

(set! *warn-on-reflection* true)

(def ^:private lines (atom []))

(defn fixture [f]
  (reset! lines [])
  (with-redefs [log/log* (fn [_ level thrown message]
                           (when (#{:warn :error} level)
                             (swap! lines conj {:message (str message), :thrown thrown})))]
    (f)))

(defn matching
  "The lines so far, as `{:message :thrown}`."
  [pattern]
  (filterv #(re-find pattern (:message %)) @lines))

(defn line
  "Waits for the first line that matches."
  [pattern]
  (eventually #(first (matching pattern))))
