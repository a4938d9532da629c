(ns quorate.fluree.snapshot-types-test
  "The snapshots of a `:state-machine` use the node's `:readers` and `:writers`."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.fluree.nodes :as nodes :refer [in-directory with-single]]
            [quorate.impl.codec :as codec]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.raft :as raft])
  (:import (java.nio.file Path Paths)
           (java.util HashMap)))

(set! *warn-on-reflection* true)

(defrecord Basket [items])
(defrecord Cart [items])

(defn- path [text] (Paths/get text (make-array String 0)))

(def ^:private types
  {:writers {Path (fn [p] ['test/path (str p)]), HashMap (fn [m] ['test/map (into {} m)])}
   :readers {'test/path path, 'test/map (fn [^java.util.Map m] (HashMap. m))}})

(defn- readme [state]
  (assoc types
         :state-machine    (fn [entry _] (swap! state merge entry) true)
         :snapshot-reify   (fn [] @state)
         :snapshot-write   (fn [_file _value])
         :snapshot-install (fn [value _index] (reset! state value))
         :snapshot-xfer    (fn [_value _server])))

(defn- source
  "Keeps its snapshots in memory, and sends each as one part that is not a byte array."
  [state]
  (let [saved (atom {})]
    (assoc types
           :state-machine    (fn [entry _] (swap! state merge entry) true)
           :snapshot-write   (fn [index done] (swap! saved assoc index @state) (done))
           :snapshot-reify   (fn [index] (reset! state (@saved index)))
           :snapshot-install (fn [part] (swap! saved assoc (:snapshot-index part) (:snapshot-data part)))
           :snapshot-xfer    (fn [index _part] {:parts 1, :data (@saved index)}))))

(defn- snapshot-with! [node entry]
  (raft/submit!! node entry {:timeout-ms 30000})
  @(raft/snapshot! node {:timeout-ms 30000}))

(defn- state-at-start [directory more]
  (let [state (atom {})]
    (with-single [node directory (merge (readme state) more)]
      (raft/sync node {:timeout-ms 30000})
      @state)))

(deftest custom-types-survive-a-restart-and-a-recovery
  (in-directory [root]
    (let [value {:path (path "a/b"), :map (HashMap. {1 2})}]
      (with-open [node (raft/start (nodes/config root (readme (atom {}))))]
        (is (= 1 (snapshot-with! node value))))
      (with-single [node root (readme (atom {}))]
        (raft/submit!! node {} {:timeout-ms 30000}))
      ;; A recovery takes a snapshot before there is a leader.
      (doseq [before! [(fn []) #(backup/recover! root {:revision 5000000000}) (fn [])]]
        (before!)
        (let [state (state-at-start root nil)]
          (is (= value state))
          (is (instance? HashMap (:map state))))))))

(deftest a-group-uses-its-own-types
  (in-directory [root]
    (with-single [node root nil]
      (with-open [group (raft/start-group node :paths (readme (atom {})))]
        (snapshot-with! group {:path (path "a")}))
      (let [state (atom {})]
        (with-open [_ (raft/start-group node :paths (readme state))]
          (is (= {:path (path "a")} @state)))))))

(deftest custom-types-reach-a-new-server-in-a-snapshot
  (doseq [machine [readme source]]
    (in-directory [root]
      (let [[a b] (clusters/free-addresses 2)
            state (atom {})]
        (with-single [node (io/file root "s") (assoc (machine (atom {})) :servers {"s" a}, :log-keep-entries 1)]
          (dotimes [i 5] (raft/submit!! node {:i i} {:timeout-ms 30000}))
          (snapshot-with! node {:path (path "a")})
          (is (eventually #(:purged-log-index (raft/status node))))
          (with-open [^java.io.Closeable _ (nodes/joiner {"s" node} b root
                                                         (assoc (machine state) :log-bytes clusters/log-bytes))]
            (is (eventually #(= {:i 4, :path (path "a")} @state)) (pr-str @state))))))))

(deftest readers-apply-to-the-snapshots-of-earlier-releases
  (in-directory [root]
    (let [file    (io/file root "marker")
          readers {'user.Basket map->Cart}]
      ;; As 0.4.0 wrote it, and as 0.5.0 and 0.6.0 did on a node with :readers.
      (doseq [format [1 2]]
        (spit file (str (char codec/format-edn)
                        "{:kind :readme, :index 1, :term 1, :server \"a\", "
                        ":state {:from-snapshot #user.Basket{:items [:tea]}}, :quorate/snapshot " format "}"))
        (is (= {:from-snapshot (->Cart [:tea])}
               (:state (files/read-marker (codec/machine-types {:readers readers}) file))))))))

(deftest a-renamed-record-is-read-alike-from-snapshot-and-log
  (in-directory [root]
    (with-single [node root (dissoc (readme (atom {})) :readers :writers)]
      (snapshot-with! node {:from-snapshot (->Basket [:tea])})
      (raft/submit!! node {:from-log (->Basket [:tea])} {:timeout-ms 30000}))
    (is (= {:from-snapshot (->Cart [:tea]), :from-log (->Cart [:tea])}
           (state-at-start root {:readers {(symbol (.getName Basket)) map->Cart}, :writers {}})))))
