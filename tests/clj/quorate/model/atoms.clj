(ns quorate.model.atoms
  "The model of atoms: each is a counter that every server sees alike, and that loses no concurrent update."
  (:require [quorate.data :as d]
            [quorate.model.world :as w]))

(set! *warn-on-reflection* true)

(def ^:private names [:x :y :z])

(defn- with-atom [world server k f]
  (let [ref (d/atom (w/store world server) k)]
    (try (f ref)
         (finally (w/close! ref)))))

(defn- read! [world {:keys [server key]}]
  (w/expect! world :atom-value (get-in @(:model world) [:atoms key])
             (with-atom world server key #(deref % (* 1000 (:patience world)) ::timeout))))

(defn- increment!
  "Increments an atom on all healthy servers at once."
  [world {:keys [key]}]
  (let [before  (get-in @(:model world) [:atoms key] 0)
        results (mapv (fn [server] (future (with-atom world server key #(swap! % (fnil inc 0)))))
                      (w/healthy-servers world))
        after   (+ before (count results))]
    (w/expect! world :atom-update-lost (range (inc before) (inc after)) (sort (map deref results)))
    (swap! (:model world) assoc-in [:atoms key] after)))

(defn- delete! [world {:keys [server key]}]
  (with-atom world server key d/delete!!)
  (swap! (:model world) update :atoms dissoc key))

(defn finish! [world]
  (doseq [k names]
    (run! #(read! world {:server %, :key k}) w/servers)
    (delete! world {:key k})))

(def steps
  (map #(assoc % :args {:key names})
       [{:op :swap, :weight 5, :run increment!}
        {:op :read-atom, :weight 3, :run read!}
        {:op :delete-atom, :weight 1, :run delete!}]))
