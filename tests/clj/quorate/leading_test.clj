(ns quorate.leading-test
  "`raft/lead!`."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.node :as node]
            [quorate.impl.threads.campaigns :as campaigns]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private sum {:initial-state 0, :reducer (fn [sum n _] [(+ sum n) nil]), :default-command-timeout 30000})

(defn- occupy!
  "A campaign that keeps its term and the state that it began with under `server` in the atom `running`."
  ^Closeable [node server running]
  (raft/lead! node (fn [{:keys [term]}]
                     (swap! running assoc server {:term term, :state @node})
                     (try (Thread/sleep Long/MAX_VALUE)
                          (finally (swap! running dissoc server))))))

(deftest it-runs-only-on-a-leader-that-has-caught-up
  (let [running (atom {})
        slow    (atom nil)
        release (promise)
        config  (fn [server]
                  (assoc sum :reducer (fn [sum n _] (when (= server @slow) @release) [(+ sum n) nil])))]
    (with-open [cluster (clusters/start 3 config)]
      (run! #(occupy! (qt/node cluster %) % running) (qt/servers cluster))
      (let [[old {:keys [term]}] (eventually #(first @running))
            [successor other]    (remove #{old} (qt/servers cluster))]
        (try
          (reset! slow successor)
          (raft/submit!! (qt/node cluster old) 5)
          (raft/transfer-leader! (qt/node cluster old) successor)
          (eventually #(= successor (:leader (raft/status (qt/node cluster other)))))
          (eventually #(empty? @running))
          (Thread/sleep 100)
          (is (empty? @running) "the successor has yet to apply the entry")
          (finally (deliver release true)))
        (let [began (eventually #(@running successor))]
          (is (= 5 (:state began)))
          (is (< term (:term began))))
        (testing "a leader that is cut off is interrupted"
          (qt/partition! cluster successor)
          (eventually #(and (= 1 (count @running)) (not (@running successor)))))))
    (is (empty? @running) "closing a node ends it")))

(deftest it-ends-when-the-only-server-goes-out-of-service
  (with-open [cluster (clusters/start 1 sum)]
    (let [node    (qt/node cluster "a")
          running (atom {})]
      (occupy! node "a" running)
      (eventually #(seq @running))
      (node/control (::raft/runtime node) abi/op-stop-applying (.getBytes "A test has stopped it."))
      (is (eventually #(empty? @running))))))

(deftest a-function-that-ignores-its-interrupt-is-reported
  (let [errors          (atom [])
        [began release] (repeatedly promise)
        stubborn        (fn [_]
                          (deliver began true)
                          (while (not (try @release (catch InterruptedException _ false)))))]
    (with-redefs [campaigns/overdue-ms 50]
      (with-open [cluster (clusters/start 1 (assoc sum :error-fn #(swap! errors conj %)))]
        (let [node (qt/node cluster "a")]
          (try
            (raft/lead! node stubborn)
            (eventually #(realized? began))
            (node/control (::raft/runtime node) abi/op-stop-applying (.getBytes "A test has stopped it."))
            (let [{:keys [error]} (eventually #(first (filter (comp #{:lead} :where) @errors)))]
              (is (re-find #"still running 50 ms after" (ex-message error))))
            (finally (deliver release true))))))))

(deftest it-runs-again-after-an-exception-until-it-is-closed
  (let [errors  (atom [])
        calls   (atom 0)
        running (atom {})]
    (with-open [cluster (clusters/start 1 (assoc sum :error-fn #(swap! errors conj %)))]
      (let [node (qt/node cluster "a")]
        (with-open [_ (raft/lead! node (fn [_] (when (= 1 (swap! calls inc)) (throw (ex-info "Expected." {})))))]
          (eventually #(and (< 1 @calls) (seq @errors))))
        (is (= [[:lead "Expected."]] (map (juxt :where (comp ex-message :error)) @errors)))
        (with-open [_ (occupy! node "a" running)]
          (eventually #(seq @running)))
        (is (empty? @running))
        (is (= :raft/invalid (error-of (raft/lead! node nil))))
        (is (= :raft/invalid (error-of (raft/lead! (qt/client cluster) identity))))
        (raft/close node)
        (is (= :raft/shutdown (error-of (raft/lead! node identity))))))))
