(ns bench.queries
  "A client's small linearizable query of a reducer on three servers, against the same query as an entry."
  (:require [bench.cluster :as cluster]
            [bench.harness :as harness]
            [bench.loops :as loops]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def defaults {:only ["leader" "follower"], :n [64], :rounds 5, :seconds 3, :warm-first 10})

(def quick {:rounds 1, :seconds 1, :warm-first 1})

(def ^:private floor "The least ratio of the two rates that queries promise, with `floor-n` in flight." 3)
(def ^:private floor-n 64)

(def ^:private question {:op :get, :key "key"})
(def ^:private value "a small value")

(defn- rate! [client variant n seconds]
  (let [ask (case variant "query" raft/query, "entry" raft/submit)]
    (:ops_per_s (loops/pipelined {:start (fn [_] (ask client question)), :valid? #(= value %)} n (* 1000 seconds)))))

(defn- median [xs]
  (nth (sort xs) (quot (count xs) 2)))

(defn- compare! [client gateway {:keys [rounds seconds] :as options} n]
  (let [rows  (mapv (fn [[round variant]]
                      (harness/row! (harness/with-noise
                                      (fn [] {:system variant, :variant gateway, :n n, :round round, :seconds seconds
                                              :ops_per_s (rate! client variant n seconds)}))))
                    (harness/turns rounds ["query" "entry"]))
        rates (update-vals (group-by :system rows) #(median (map :ops_per_s %)))
        ratio (/ (rates "query") (rates "entry"))]
    (println (format "Through the %s, with %d in flight: %.2f queries for each entry." gateway n ratio))
    (when (and (= floor-n n) (< ratio floor) (not (:quick options)))
      (throw (ex-info (str "That is below the floor of " floor ".") {})))))

(defn- through! [address gateway {:keys [n warm-first] :as options}]
  (with-open [client (raft/connect {:servers [address], :default-command-timeout 60000})]
    (raft/submit!! client {:op :put, :key (:key question), :value value})
    (run! #(rate! client % (apply max n) warm-first) ["query" "entry"])
    (run! #(compare! client gateway options %) n)))

(defn measure! [{:keys [only] :as options}]
  (let [addresses (vec (vals (harness/free-addresses ["a" "b" "c"])))
        node      (cluster/jvm :lookups cluster/heap)]
    (cluster/lead! (cluster/start! (for [address addresses] (assoc node :config {:clients {:listen address}}))))
    (doseq [gateway only]
      (harness/attempt! gateway #(through! (addresses (if (= "leader" gateway) 0 1)) gateway options)))))
