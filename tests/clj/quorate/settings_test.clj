(ns quorate.settings-test
  "The table of settings is sound, and what follows from it is current. `edn_config/tests.rs` in the bridge compares its
  defaults and ranges with the engine's."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.impl.config :as config]
            [quorate.impl.config.settings :as settings]
            [quorate.kv :as kv]
            [quorate.raft.configuration]
            [quorate.ring.config :as server-config]
            [quorate.ring.config.flags :as flags]
            [quorate.spi.settings :as server]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(deftest every-setting-is-described
  (is (= #{:engine :machine} (set (map :key (remove :doc settings/all)))) "these are not for users")
  (let [manual    (slurp "docs/reference/settings.md")
        docstring (:doc (meta (the-ns 'quorate.raft.configuration)))]
    (doseq [{:keys [key doc]} (settings/rows :node :store :client)
            :when doc]
      (is (true? (str/includes? manual (str "| `" key "` |"))) key)
      (is (true? (str/includes? docstring (str "\n  " key))) key))))

(deftest rows-are-well-formed
  (doseq [{:keys [in variable] :as row} settings/all]
    (is (empty? (dissoc row :key :in :inherited? :type :valid :range :default :default-text :doc :engine :section
                        :engine-checks-range? :variable :variable-range :placeholder :plain-name :same-on-all?)))
    (is (and (seq in) (every? #{:node :store :group :client :server :http} in)) row)
    (is (= (some? variable) (some? (some in [:server :http]))) row))
  (doseq [places [[:node :store :group] [:client] [:server :http]]]
    (is (apply distinct? (map :key (apply settings/rows places))) places))
  (is (apply distinct? (keep :variable settings/all))))

(deftest the-help-has-short-lines
  (is (empty? (remove #(<= (count %) 110) (str/split-lines (flags/help))))))

(defn- example
  "A valid value for a number or a choice that differs from its default."
  [{:keys [type default range]}]
  (cond (vector? type)              (peek type)
        (#{:ms :bytes :count} type) (inc (long (or default (first range) 1)))))

(deftest variables-reach-the-engine
  (let [rows   (filter #(and (:engine %) (example %)) server/rows)
        env    (into {"READ_REPLICA" "true", "CLUSTER" "http://localhost:4000"}
                     (for [row rows] [(:variable row) (str/replace (str (example row)) ":" "")]))
        engine (-> (:tuning (server-config/from-env env))
                   (assoc :this-server "a", :servers ["a"], :machine :kv)
                   config/checked
                   config/for-engine)]
    (is (<= 6 (count rows)))
    (doseq [{:keys [key], engine-key :engine, :as row} rows]
      (is (= (example row) (engine (if (keyword? engine-key) engine-key key))) key))))

(deftest the-engine-knows-every-setting-that-it-is-given
  ;; A test cluster sets :listen and :join? itself, and the default of :keep-history, 0, cannot be written. A memory
  ;; budget would apply to all later tests of this process. A store has no machine version.
  (let [rows   (->> (settings/rows :node :store)
                    (filter :engine)
                    (remove (comp #{:listen :join? :native-memory-bytes :machine-version} :key)))
        config (merge (into {} (map (juxt :key example)) rows)
                      (settings/defaults rows)
                      {:keep-history 1})]
    (with-open [cluster (qt/cluster 1 config)]
      (is (:succeeded? (kv/put!! (qt/node cluster "a") :k 1 {:timeout-ms 60000}))))))
