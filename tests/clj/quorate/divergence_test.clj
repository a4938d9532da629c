(ns quorate.divergence-test
  "One of three nodes runs a different reducer. All nodes report it as diverged, and it can be rebuilt."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(defn- reducer
  "A reducer that keeps entries by key, and at the index `wrong-at` adds something else."
  [wrong-at]
  (fn [state [k v] {:keys [index]}]
    [(cond-> (assoc state k v) (= index wrong-at) (assoc :oops true)) index]))

(defn- write! [node n]
  (dotimes [i n]
    (let [result (promise)]
      (raft/new-entry node [(mod i 20) {:i i, :tags #{i :x}, :bytes (byte-array [i])}] #(deliver result %))
      (is (int? (deref result 20000 :late))))))

(defn- everywhere? [nodes f]
  (every? (comp f raft/status) (vals nodes)))

(defn- agreed? [nodes index]
  (eventually (fn [] (everywhere? nodes #(= index (:agreed-index %))))))

(defn- named-c?
  "Digests are also taken at intervals of the leader's clock, so the reported range may be narrower than the writes."
  [{[{:keys [server from to]} & others] :diverged}]
  (and (= "c" server) (nil? others) (<= 25 from 29) (<= 30 to 50)))

(deftest a-node-with-another-reducer-is-named-and-rebuilt
  (clusters/with-nodes
    ["a" "b" "c"]
    (fn [{:keys [this-server] :as config}]
      (raft/start (assoc config :reducer (reducer (when (= "c" this-server) 30)) :initial-state {})))
    raft/close
    (fn [{:strs [a c] :as nodes}]
      (write! a 25)
      (is (agreed? nodes 25))
      (write! c 25)
      (is (eventually (fn [] (everywhere? nodes named-c?)))
          (pr-str (map (comp :diverged raft/status) (vals nodes))))
      (is (str/includes? (:problem (raft/status c)) "rebuild!"))
      (is (nil? (:problem (raft/status a))))
      (is (thrown-with-msg? clojure.lang.ExceptionInfo #"^The state of c differs|out of service"
                            (backup/save! c (java.io.OutputStream/nullOutputStream))))
      (is (= 50 (:index (backup/save! a (java.io.OutputStream/nullOutputStream)))))
      (is (= 50 @(raft/rebuild! c)))
      (is (not (contains? (raft/state c) :oops)))
      (is (eventually (fn [] (everywhere? nodes #(= [] (:diverged %))))))
      (write! c 10)
      (is (agreed? nodes 60)))))

(deftest a-state-machine-is-compared-by-its-state-hash
  (let [states (atom {})]
    (clusters/with-nodes
      ["a" "b" "c"]
      (fn [{:keys [this-server] :as config}]
        (raft/start (assoc config
                           :state-machine (fn [entry _] (swap! states update this-server (fnil + 0) entry
                                                               (if (= "b" this-server) 1 0)) :done)
                           :state-hash    (fn [] (get @states this-server)))))
      raft/close
      (fn [{:strs [a b] :as nodes}]
        (let [result (promise)]
          (raft/new-entry a 5 #(deliver result %))
          (is (= :done (deref result 20000 :late))))
        (is (eventually (fn [] (everywhere? nodes #(= [{:server "b", :from 0, :to 1}] (:diverged %)))))
            (pr-str (map (comp (juxt :name :index :diverged :agreed-index) raft/status) (vals nodes))))
        (is (thrown-with-msg? clojure.lang.ExceptionInfo #"cannot be replaced while the node runs"
                              (raft/rebuild! b)))))))

(defn- summing
  "A configuration whose state machine sums its entries in the atom `sum`, and throws at 7 if `throws?`."
  [config sum throws?]
  (assoc config
         :state-machine    (fn [n _] (if (and throws? (= 7 n)) (throw (Exception. "as asked")) (swap! sum + n)))
         :snapshot-reify   (fn [] @sum)
         :snapshot-write   (fn [_file _state])
         :snapshot-install (fn [state _index] (reset! sum state))
         :snapshot-xfer    (fn [_state _server])))

(defn- follow-the-advice! []
  (let [configs (atom {})
        sums    (atom {})
        running (atom {})
        start!  (fn [server hash? throws?]
                  (some-> (@running server) raft/close)
                  (let [sum  (get (swap! sums assoc server (atom 0)) server)
                        node (raft/start (cond-> (summing (@configs server) sum throws?)
                                           hash? (assoc :state-hash #(deref sum))))]
                    (get (swap! running assoc server node) server)))
        status  #(raft/status (@running %))
        patient {:timeout-ms 30000}]
    (clusters/with-nodes
      ["a" "b" "c"]
      (fn [{:keys [this-server] :as config}]
        (swap! configs assoc this-server config)
        (start! this-server (not= "b" this-server) (= "b" this-server)))
      (fn [node] (raft/close (@running (:this-server node))))
      (fn [{:strs [a b]}]
        (run! #(raft/submit!! a % patient) [1 7 2])
        (raft/sync b patient)
        (is (re-find #"threw on this server at entry 2\..*:state-hash.*aside" (:warning (status "b") "")))
        (is (= [nil nil] [(:problem (status "b")) (:warning (status "a"))]))
        @(raft/snapshot! b patient)
        (raft/sync (start! "b" false false) patient)
        (is (= 3 @(@sums "b")))
        (is (re-find #"at entry 2\." (:warning (status "b") "")) "it survives a restart")
        (start! "b" true false)
        (raft/submit!! a 10 patient)
        (is (eventually #(= ["b"] (map :server (:diverged (status "b"))))))
        (is (re-find #"a :state-machine, close that node" (:problem (status "b"))))
        (raft/close (@running "b"))
        (let [^java.io.File directory (:log-directory (@configs "b"))]
          (is (.renameTo directory (java.io.File. (str directory "-aside")))))
        (start! "b" true false)
        (is (eventually #(clusters/formed? (vals @running))))
        (raft/submit!! a 100 patient)
        (is (agreed? @running 5))
        (is (eventually (fn [] (everywhere? @running #(= [[] nil nil] ((juxt :diverged :problem :warning) %))))))
        (is (= [120 120 120] (map deref (vals @sums))))))))

;; A restart used to clear the only trace of the exception, and the advice was rebuild!, which is refused.
(deftest the-advice-for-a-state-machine-that-threw-on-one-server-works
  ;; As with source-style functions, which never hand over the state.
  (with-redefs [user-snapshots/reified? (constantly false)]
    (follow-the-advice!)))
