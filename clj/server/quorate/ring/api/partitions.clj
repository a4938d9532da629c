(ns quorate.ring.api.partitions
  "Moves partitions between servers."
  (:require [clojure.string :as str]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]))

(set! *warn-on-reflection* true)

(defn described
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

(defn move
  "Moves a partition and pins it."
  [{:keys [store]} {:keys [path-params params]}]
  (let [wanted (str/split (get params "to" "") #"," -1)]
    (when (some str/blank? wanted)
      (request/refuse 400 "Specify the partition's servers, leader first, as in to=a,b,c."))
    (place! store (:number path-params) wanted)))

(defn unpin
  "Returns a partition to automatic placement."
  [{:keys [store]} {:keys [path-params]}]
  (place! store (:number path-params) nil))
