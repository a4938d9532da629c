(ns bench.clients.summary
  "Summarizes the client benchmark's rows as Markdown. Every ratio is formed within a round."
  (:require [bench.tables :refer [spread table]]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def ^:private titles {"quorate" "Quorate", "jetcd" "jetcd", "curator" "Curator"})

(defn- by-round
  "`f` of each round's row. A random server is the leader one time in three."
  [rows via f]
  (if (= "random" via)
    (map #(/ (+ %1 %2 %2) 3) (by-round rows "leader" f) (by-round rows "follower" f))
    (map f (filter #(= via (:via (:more %))) rows))))

(defn- ratios [figures]
  (when-let [peers (vals (dissoc figures "quorate"))]
    (map / (figures "quorate") (apply map max peers))))

(defn- comparison [rows title f ratio?]
  (let [systems (filter (set (map :system rows)) (keys titles))]
    (table (concat [title "in flight" "server"] (map titles systems) (when ratio? ["Quorate / faster peer"]))
           (for [[[variant n] rows] (group-by (juxt :variant :n) rows)
                 via  (concat ["leader" "follower"] (when ratio? ["random"]))
                 :let [figures (update-vals (group-by :system rows) #(by-round % via f))]]
             (concat [variant n via]
                     (map #(str (spread "%,.0f" (figures %))) systems)
                     (when ratio? [(str (spread "%.2f" (ratios figures)))]))))))

(defn- idle-table [rows]
  (table ["idle clients" "leader, % of a core" "busier follower, %" "all clients, %"]
         (for [[n rows] (group-by :n rows)]
           (cons n (for [k [:leader_percent :follower_percent :client_percent]]
                     (spread "%.1f" (map (comp k :more) rows)))))))

(defn text
  "The tables for the rows under `load` and the `idle` ones, both in the order of their rounds."
  [load idle]
  (let [more (map :more (concat load idle))]
    (->> [(comparison load "operations per second" :ops_per_s true)
          (comparison load "client CPU microseconds per operation" (comp :client_cpu_us :more) false)
          (comparison load "servers' CPU microseconds per operation" (comp :server_cpu_us :more) false)
          (idle-table idle)
          (str "Measurements with a leader change: " (count (filter :leader_changed more)) "\n"
               "Stolen CPU time: " (or (spread "%.2f" (keep :stolen more)) "unknown") "\n")]
         (remove nil?)
         (str/join "\n"))))
