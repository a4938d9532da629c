(ns quorate.ring.api.callers
  "Who uses the cluster: `/_whoami` and `/_clients`."
  (:require [quorate.impl.futures :refer [then]]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.spi :as spi]
            [quorate.spi.grants :as grants]))

(set! *warn-on-reflection* true)

(defn- typed-roots
  "The EDN prefixes that `grant` may list. An atom named by a string has none: that prefix covers longer strings."
  [grant]
  (let [of-data (fn [text]
                  (let [x (payloads/read-edn "grant" text)]
                    (cond (sequential? x)           [text]
                          (or (nil? x) (string? x)) [(str "[" text "]")]
                          :else                     [text (str "[" text "]")])))]
    (vec (distinct (concat (:read-edn grant) (mapcat of-data (:data grant)))))))

(defn- rights-to [context text]
  (let [k    (keyspaces/key-bytes context text)
        may? #(and (not (keyspaces/reserved? context k)) (keyspaces/may? context % k))]
    {:may-read (may? :read), :may-write (may? :write)}))

(defn whoami
  "The response with the caller's own rights."
  [{:keys [grant] :as context} {{k "key"} :params, :as request}]
  (response/json 200 (merge {:name      (:name grant)
                             :anonymous (nil? grant)
                             :admin     (or (nil? grant) (true? (:admin? grant)))
                             :metrics   (true? (:metrics? grant))
                             :typed     (boolean (keyspaces/typed-allowed? context request))
                             :roots-edn (typed-roots grant)}
                            (into {} (for [{k :key} grants/lists] [k (get grant k [])]))
                            (select-keys grant [:allows :warnings])
                            (some->> k (rights-to context)))))

(defn clients
  "A future of the response with the connections to all members' client ports. Each reports only its oldest."
  [{:keys [store command-timeout-ms]} _]
  (then (spi/member-reports! (:kv store) (max 2000 (long command-timeout-ms)))
        (fn [others]
          (let [own     (store/status store)
                reports (sort-by :name (cons {:name (:name own), :status own, :reachable true} others))]
            (response/json 200 {:clients     (vec (for [{server :name, :keys [status]} reports
                                                        connection (:connections (:clients status))]
                                                    (assoc connection :server server)))
                                :connected   (transduce (keep (comp :connected :clients :status)) + reports)
                                :unreachable (mapv :name (remove :reachable reports))})))))
