(ns quorate.ring.api.partitions
  "Partition moves, and the other routes under `/_partitions/`."
  (:require [clojure.string :as str]
            [quorate.ring.api.partition-recovery :as recovery]
            [quorate.ring.api.splits :as splits]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.routes :as routes]
            [quorate.ring.store :as store]))

(set! *warn-on-reflection* true)

(defn- described
  "The status of the partition whose number is the text `number`. Rejects the request if there is none."
  [store number]
  (let [all (:partitions (store/status store))]
    (or (first (filter #(= number (str (:partition %))) all))
        (request/refuse 404 (if all
                              (str "There is no partition \"" number "\", only 1 to " (count all) ".")
                              "This cluster has no partitions; create some with quorate split.")))))

(defn- place! [store number wanted]
  (response/of-change (store/move store (:partition (described store number)) wanted)
                      #(let [{:keys [servers pinned?]} (described store number)]
                         (when (and pinned? (= wanted servers))
                           (str "Partition " number " is moving to " (str/join ", " wanted) ".")))))

(defn- move [store number query]
  (let [wanted (str/split (get (request/parameters query ["to"]) "to" "") #"," -1)]
    (when (some str/blank? wanted)
      (request/refuse 400 "Specify the partition's servers, leader first, as in to=a,b,c."))
    (place! store number wanted)))

(defn- unpin [store number query]
  (request/no-query query)
  (place! store number nil))

(defn mine?
  "Whether the decoded path `k` is about a partition."
  [k]
  (str/starts-with? k "_partitions/"))

(defn route
  "The route for a request; see `quorate.ring.api.queues/route`."
  [{:keys [store] :as context} {:keys [uri request-method query-string] :as request}]
  (let [[_ number & what] (request/segments uri)]
    (some-> (if (= "split" number)
              (when-not what (splits/handlers context request))
              (case what
                ["move"]    {:post {:answer #(move store number query-string)}}
                ["unpin"]   {:post {:answer #(unpin store number query-string)}}
                ["recover"] (recovery/handlers store #(:partition (described store number)) query-string)
                nil))
            (routes/by-method request-method))))
