(ns bench.peer
  "A `bench.node` for the comparison with other systems. It speaks the protocol of benches/peers, see peers.Main there."
  (:require [bench.node :as node]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def ^:private kinds {"clojure" :bytes, "edn" :edn})

(defn- say! [facts]
  (println "=" (str/join " " (map (fn [[k v]] (str (name k) "=" v)) facts))))

(defn- facts [own]
  (let [{:keys [leader voters term index]} (node/answer {:op :facts})]
    ;; The bootstrap node leads before the others become voters, and until then commits without replication.
    {:leads (and (= own leader) (= 3 voters)), :term term, :applied index}))

(defn- load! [kind words]
  (let [[n bytes warm-up seconds] (map (comp long parse-double) words)]
    (node/answer {:op :load, :kind kind, :n n, :bytes bytes, :warm-up warm-up, :seconds seconds})))

(defn -main
  "Serves until stdin ends. A failure ends the process."
  [system index ports dir _fast]
  (let [servers (into {} (map-indexed (fn [i own] [(str i) (str "127.0.0.1:" (re-find #"\d+" own))]))
                      (str/split ports #","))]
    (say! (node/answer {:op :start, :name index, :servers servers, :dir dir, :machine-kind (kinds system)}))
    (doseq [line (line-seq (java.io.BufferedReader. *in*))
            :let [[question & words] (str/split line #" ")]]
      (say! (case question
              "facts" (facts index)
              "load"  (load! (kinds system) words))))
    (node/exit!)))
