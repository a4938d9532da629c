(ns quorate.ring.api.catalog
  "Paged listings of the queues, logs and locks that a client may read."
  (:require [clojure.string :as str]
            [quorate.common.text :refer [lower]]
            [quorate.ring.access :as access]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection]))

(set! *warn-on-reflection* true)

(def ^:private ^:const details-ns "A page ends early once its details have taken this long." 5000000000)

(defn- name-text [{:keys [keyspace store]} x]
  (if keyspace (spi/write-edn (:kv store) x) x))

(defn details
  "The JSON for the name `x`, with the fields from `(summary kv kind x)`. Blocks."
  [{:keys [grant store] :as context} kind summary x]
  (let [{:keys [dead-queue source] :as found} (summary (:kv store) kind x)]
    (cond-> (assoc (dissoc found :dead-queue :source)
                   :name (name-text context x), :writable (access/may-use? grant :write kind x))
      dead-queue
      (assoc :dead-edn (spi/write-edn (:kv store) dead-queue))

      (and source (access/may-use? grant :read kind source))
      (assoc :source-edn (spi/write-edn (:kv store) source)))))

(defn- some-details [context kind summary names]
  (let [began (System/nanoTime)]
    (reduce #(cond-> (conj %1 (details context kind summary %2)) (< details-ns (- (System/nanoTime) began)) reduced)
            [] names)))

(defn- search-ns [timeout-ms]
  (* 1000000 (quot (long timeout-ms) 2)))

(defn- search
  "`:found` has the first `n` readable names after `cursor` that match `pred`. If it is `:late?`, the search can resume
  after the last readable name, which `:reached` holds in a vector. A cursor at a hidden name would reveal it."
  [{{:keys [kv timeout-ms]} :store, :keys [grant keyspace]} kind cursor pred n]
  (reduce (fn [{:keys [deadline] :as state} x]
            (if (and deadline (<= (long deadline) (System/nanoTime)))
              (reduced (assoc state :late? true))
              (let [readable? (and (or keyspace (string? x)) (access/may-use? grant :read kind x))
                    state     (cond-> state
                                ;; The first read may have waited for an election.
                                (nil? deadline) (assoc :deadline (+ (System/nanoTime) (long (search-ns timeout-ms))))
                                readable?                (assoc :reached [x])
                                (and readable? (pred x)) (update :found conj x))]
                (cond-> state (= n (count (:found state))) reduced))))
          {:found []}
          (inspection/names kv kind {:timeout-ms timeout-ms, :after (some-> cursor request/decode-cursor)})))

(defn- too-many-hidden [kind]
  (request/refuse 503 "The listing timed out among " (name kind) " that it may not show; request yours by name, "
                  "or use ?keys=edn and a token with wider grants."))

(defn- page [context kind summary {:strs [limit cursor contains] :as parameters}]
  (let [details? (request/flag "details" (parameters "details"))
        limit    (long (request/whole "limit" limit 1 1000 (if details? 100 1000)))
        wanted?  #(or (nil? contains) (str/includes? (lower (name-text context %)) (lower contains)))
        {:keys [found late? reached]} (search context kind cursor wanted? (inc limit))
        detailed (when details? (some-details context kind summary (take limit found)))
        names    (take (if details? (count detailed) limit) found)
        passed   (cond (< (count names) (count found)) names
                       late?                           (or reached (too-many-hidden kind)))]
    (cond-> {kind (mapv #(name-text context %) names)}
      details? (assoc :details detailed)
      passed   (assoc :next (request/encode-cursor (inspection/position (last passed)))))))

(defn- with-hint [page {:keys [keyspace] :as context} request kind]
  (cond-> page
    (and (empty? (page kind)) (nil? (:next page)) (nil? keyspace) (keyspaces/typed-allowed? context request)
         (seq (:found (search (assoc context :keyspace :edn) kind nil (complement string?) 1))))
    (assoc :hint (str "There are " (name kind) " whose names are not strings; list them with ?keys=edn."))))

(defn listing
  "A future of the response that lists one `kind`. See [[details]] for `summary`."
  ([kind context request] (listing kind inspection/summary context request))
  ([kind summary {:keys [store] :as context} {:keys [params] :as request}]
   (spi/run-blocking! (:kv store)
                      #(response/json 200 (with-hint (page context kind summary params) context request kind)))))
