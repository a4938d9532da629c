(ns quorate.ring.limits
  "Limits on HTTP clients."
  (:require [quorate.spi.settings :as settings]))

(set! *warn-on-reflection* true)

(def ^:private rows (filter (comp :http :in) settings/rows))

(def defaults
  "The default of each limit. docs/reference/settings.md describes them."
  (into {} (map (juxt :key :default)) rows))

(def ranges
  "The `[least most]` of each limit."
  (into {} (map (juxt :key :range)) rows))

(defn body-budget
  "How many bytes of request bodies to hold at once. A body is copied several times on its way to the engine, so the
  budget is a small share of the heap, but always enough for the largest value."
  [^long heap-bytes]
  (-> (quot heap-bytes 16)
      (min (* 128 1024 1024))
      (max (long (:body-bytes-max defaults)))))
