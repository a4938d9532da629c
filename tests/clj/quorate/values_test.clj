(ns quorate.values-test
  "Values keep their types in entries, in a reducer's state, after a snapshot and a restart, and in the store."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.codec :as codec]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.time LocalDate)))

(set! *warn-on-reflection* true)

(defrecord Cart [items])

(def ^:private taught
  {:readers {'my/date #(LocalDate/parse %)}
   :writers {LocalDate (fn [d] ['my/date (str d)])}})

(defn- call! [node entry]
  (let [result (promise)]
    (raft/new-entry node entry #(deliver result %) 20000)
    (deref result 30000 ::none)))

(defn- with-node [config f]
  (let [node (raft/start (merge {:this-server "a", :servers ["a"], :log-level :error} config))]
    (try (f node)
         (finally (raft/close node)))))

(defn- step
  "A reducer that accesses its values as Carts, so it fails if they have lost their type."
  [state {:keys [user item] :as entry} _]
  (let [cart (get state user (->Cart []))]
    [(assoc state user (update cart :items conj item)) [(instance? Cart cart) (class (:as entry))]]))

(deftest a-record-in-the-state-of-a-reducer-survives-a-snapshot-and-a-restart
  (clusters/with-directory
   (fn [directory]
     (let [config (merge taught {:log-directory directory, :initial-state {}, :reducer step})
           date   (LocalDate/of 2024 2 29)]
       (with-node config
         (fn [node]
           (is (= [true Cart] (call! node {:user "ann", :item date, :as (->Cart 1)})))
           @(raft/snapshot! node {:timeout-ms 20000})))
       (with-node config
         (fn [node]
           (is (= [true nil] (call! node {:user "ann", :item :milk})))
           (is (= {"ann" (->Cart [date :milk])} (raft/state node)))
           (is (nil? (:last-error (raft/status node))))))))))

(deftest a-record-and-a-taught-type-come-back-from-the-store
  (clusters/with-directory
   (fn [directory]
     (let [store (kv/open (merge taught
                                 {:this-server "a", :servers ["a"], :log-level :error, :log-directory directory}))
           value {:cart (->Cart [:tea]), :date (LocalDate/of 2024 2 29)}
           seen  (promise)]
       (try
         (kv/watch! store "k" {} #(deliver seen (:value %)))
         (kv/put!! store "k" value {:timeout-ms 20000})
         (is (= value (:value (kv/get!! store "k")) (deref seen 20000 ::none)))
         (is (:succeeded? (kv/cas!! store "k" value 1)))
         (finally (kv/close store)))))))

(deftest a-reducer-that-throws-leaves-a-trace-on-every-node
  (let [told (atom #{})]
    (clusters/with-nodes
     ["a" "b" "c"]
     (fn [{:keys [this-server] :as config}]
       (raft/start (assoc config
                          :reducer (fn [s e _] (if (= :bad e) (throw (Exception. "bug")) [s e]))
                          :error-fn
                          (fn [{:keys [where index id]}] (swap! told conj [this-server where index (string? id)])))))
     raft/close
     (fn [nodes]
       (raft/new-entry (get nodes "a") :bad nil 20000)
       (is (eventually #(= 3 (count @told))))
       (is (= (set (for [server ["a" "b" "c"]] [server :reducer 1 true])) @told))
       (doseq [node (vals nodes)]
         (is (= {:where :reducer, :count 1} (select-keys (:last-error (raft/status node)) [:where :count]))))))))

(defn- of-another-node
  "An entry from a node that has a class `no.such.Cart`."
  [text]
  (codec/decode (codec/machine-types nil) (.getBytes (str (char codec/format-edn) text) "UTF-8")))

(deftest a-node-without-the-class-of-a-record-keeps-it-and-ends-where-it-would-look-into-it
  (clusters/with-directory
   (fn [directory]
     (let [config {:log-directory directory, :initial-state []}
           keeps  (fn [s e _] [(conj s e) :ok])
           looks  (fn [s e _] [(conj s e) (:items (first s))])
           cart   (of-another-node "#no.such.Cart{:items [:tea]}")]
       (with-node (assoc config :reducer keeps)
         (fn [node]
           (is (= :ok (call! node cart)))
           (is (= [cart] (raft/state node)) "a reducer that only passes it through goes on")))
       (with-node (assoc config :reducer looks)
         (fn [node]
           (raft/new-entry node :look nil)
           (is (eventually #(:problem (raft/status node))))
           (is (re-find #"^Applying entries stopped at entry 2: this node does not have the class no.such.Cart"
                        (str (:problem (raft/status node)))))
           (is (= [cart] (raft/state node)))))
       (with-node (assoc config :reducer looks, :readers {'no.such.Cart map->Cart})
         (fn [node]
           (is (= [:tea] (call! node :again)) "the way out that it named")
           (is (= [(->Cart [:tea]) :look :again] (raft/state node)))))))))
