(ns quorate.ring.catalog
  "Paged listings of the queues, logs and locks that a client may read."
  (:require [clojure.string :as str]
            [quorate.ring.access :as access]
            [quorate.ring.cursors :as cursors]
            [quorate.ring.keyspaces :as keyspaces]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.text :refer [lower]]
            [quorate.ring.view-store :as view-store]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection]))

(set! *warn-on-reflection* true)

(def ^:private ^:const details-ns "A page ends early once its details have taken this long." 5000000000)

(defn- name-text [{:keys [keyspace store]} x]
  (if keyspace (spi/write-edn (:kv store) x) x))

(defn details
  "The JSON for the name `x`, with the fields from `(summary kv kind x)`. Blocks."
  [{:keys [grant store] :as context} kind summary x]
  (assoc (summary (:kv store) kind x) :name (name-text context x), :writable (access/may-use? grant :write kind x)))

(defn- some-details [context kind summary names]
  (let [began (System/nanoTime)]
    (reduce #(cond-> (conj %1 (details context kind summary %2)) (< details-ns (- (System/nanoTime) began)) reduced)
            [] names)))

(defn- readable
  "The first `n` names after `cursor` that match `pred`. No page ends on a hidden name, which its cursor would reveal."
  [{{:keys [kv timeout-ms]} :store, :keys [grant]} kind cursor pred n]
  (into [] (comp (filter #(and (access/may-use? grant :read kind %) (pred %))) (take n))
        (inspection/names kv kind {:timeout-ms timeout-ms, :after (some-> cursor cursors/decode)})))

(defn- page [{:keys [keyspace] :as context} kind summary {:strs [limit cursor contains] :as parameters}]
  (let [details? (request/flag "details" (parameters "details"))
        limit    (long (request/whole "limit" limit 1 1000 (if details? 100 1000)))
        wanted?  #(and (or keyspace (string? %))
                       (or (nil? contains) (str/includes? (lower (name-text context %)) (lower contains))))
        found    (readable context kind cursor wanted? (inc limit))
        detailed (when details? (some-details context kind summary (take limit found)))
        names    (take (if details? (count detailed) limit) found)]
    (cond-> {kind (mapv #(name-text context %) names)}
      details?                        (assoc :details detailed)
      (< (count names) (count found)) (assoc :next (cursors/encode (inspection/position (last names)))))))

(defn- with-hint [page {:keys [keyspace] :as context} request kind]
  (cond-> page
    (and (empty? (page kind)) (nil? keyspace) (keyspaces/typed-allowed? context request)
         (seq (readable context kind nil (complement string?) 1)))
    (assoc :hint (str "There are " (name kind) " whose names are not strings; list them with ?keys=edn."))))

(defn listing
  "The route that lists one `kind`. See [[details]] for `summary`."
  [{:keys [store] :as context} request kind summary]
  {:answer (fn []
             (let [parameters (request/parameters (:query-string request) ["limit" "cursor" "contains" "details"])]
               (spi/run-blocking! (view-store/node store)
                                  #(response/json 200 (-> (page context kind summary parameters)
                                                          (with-hint context request kind))))))})
