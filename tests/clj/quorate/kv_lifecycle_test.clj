(ns quorate.kv-lifecycle-test
  "Scans, watches, ephemeral keys and waiters end, say so, and leave nothing behind."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.wire :refer [utf-8]]
            [quorate.impl.kv.reads :as kv-reads]
            [quorate.impl.kv.scans :as kv-scans]
            [quorate.impl.node.coordination :as coordination]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.time Instant LocalDate)
           (java.util Iterator)))

(set! *warn-on-reflection* true)

(def ^:private config {:default-command-timeout 60000})

(defn- inside [store k]
  (get (:quorate.raft/runtime store) k))

(defn- idle? [store]
  (and (empty? (:timers (inside store :background)))
       (every? zero? (vals (coordination/usage (:quorate.raft/runtime store))))))

(defn- started ^Iterator [store]
  (doto (.iterator ^Iterable (kv/entries store [:e])) .next))

(defn- check-scans [store]
  (doseq [part (partition 500 (range 2000))]
    (kv/txn!! store {:then (for [i part] [:put [:e i] i])}))
  (testing "a scan can be listed and ended"
    (let [it (started store), [{:keys [scan]} :as all] (kv/scans store)]
      (is (= [[[:e] 1]] (map (juxt :prefix :read) all)))
      (is (= [true false] [(kv/end-scan! store scan) (kv/end-scan! store scan)]))
      (is (= :raft/compacted (:error (failure (dorun (iterator-seq it))))))))
  (testing "more abandoned scans than the engine has cursors; a reduction around them is not evicted"
    (let [kept (atom [])]
      (is (= 2000 (reduce (fn [n _]
                            (when (zero? n) (reset! kept (vec (repeatedly 300 #(seq (kv/entries store [:e]))))))
                            (inc n))
                          0 (kv/entries store [:e]))))
      (is (= kv-scans/lazy-max (count (kv/scans store))))
      (dotimes [_ 2]
        (is (re-find #"more than 32" (str (:message (failure (dorun (first @kept))))))))
      (reset! kept nil)))
  (testing "unreachable scans end"
    (is (eventually #(do (System/gc) (Thread/sleep 500) (and (empty? (kv/scans store)) (idle? store))))))
  (testing "a lazy loop outlives the scans that it abandons"
    (is (= (range 2000) (for [{:keys [value]} (kv/entries store [:e])]
                          (do (when (< value 50) (first (kv/entries store [:e])))
                              value))))))

(defn- check-watches [store]
  (let [one (kv/watch! store :k nil identity), all (kv/watch! store nil {:prefix? true} identity)]
    (is (= [{:watch one, :key :k, :prefix? false} {:watch all, :key nil, :prefix? true}] (kv/watches store)))
    (is (every? #(kv/unwatch! store (:watch %)) (kv/watches store)))
    (dotimes [_ (if @(inside store :routes) 10 (inc abi/watches-max))]
      (kv/unwatch! store (kv/watch! store :k nil identity)))
    (is (= [] (kv/watches store)))
    (is (eventually #(and (idle? store) (= {} @(inside store :kv-watches)))))))

(deftest ended-watches-and-abandoned-scans-cost-nothing
  (doseq [more [nil {:replicas 1, :split-at [[:e 1500]]}]]
    (with-open [cluster (qt/cluster 1 (merge config more))]
      (doto (qt/node cluster "a") check-watches check-scans))))

(deftest stored-values-after-a-restart
  (let [readers (atom nil), reports (atom []), day (LocalDate/of 2030 1 31), writer (Thread/currentThread)]
    (with-open [cluster (qt/cluster 1 (fn [_] (merge config @readers {:error-fn #(swap! reports conj %)})))]
      (let [{:keys [revision]} (kv/txn!! (qt/node cluster "a")
                                         {:then [[:put [:due 1] day] [:put [:due 2] (tagged-literal 'my/date "31.01.")]
                                                 [:put :own (tagged-literal 'my/own 1)] [:put [:day day] 1]
                                                 [:put [:day LocalDate/MIN] 2] [:put [:day LocalDate/EPOCH] 3]
                                                 [:put :code 1 {:expires-at (.plusSeconds (Instant/now) 1)}]]})
            _     (reset! readers {:readers {'my/date #(LocalDate/parse %)
                                             'my/here (fn [_] (assert (= writer (Thread/currentThread))))
                                             'my/own  (fn [_] (throw (ex-info "No." {:error :my/error})))}})
            store (qt/restart! cluster "a")
            k     [:due 2]]
        (is (= [[:day LocalDate/EPOCH] [:day day]] (map :key (kv/entries store [:day] {:from [:day LocalDate/EPOCH]}))))
        (testing "an undecodable value is reported with its key and tag"
          (doseq [f [#(kv/get!! store k) #(kv/scan!! store [:due]) #(into [] (kv/entries store [:due]))
                     #(kv/update!! store k identity) #(kv/cas!! store k 1 2) #(kv/txn!! store {:then [[:get k]]})]
                  :let [found (failure (f))]]
            (is (= [:raft/undecodable k 'my/date] ((juxt :error :key :tag) found)))
            (is (re-find #"\[:due 2\].*#my/date.*:readers" (:message found)))))
        (is (= [:my/error :own] ((juxt :error :key) (failure (kv/get!! store :own)))))
        (let [found (failure (kv/txn!! store {:then [[:put :written 1] [:get k]]}))]
          (is (and (:succeeded? found) (< revision (:revision found)))))
        (is (= day (:value (first (kv/entries store [:due])))))
        (is (= 2 (count (:entries (kv/scan!! store [:due] {:keys-only? true})))))
        (is (:existed? (kv/delete!! store k)))
        (is (eventually #(nil? (kv/get!! store :code))))
        (testing "a watch reports the key and continues"
          (let [seen (promise)]
            (kv/watch! store :w nil #(when (= :put (:type %)) (deliver seen (:value %))))
            (run! #(kv/put!! store :w %) [(tagged-literal 'my/here 1) 2])
            (is (= 2 (deref seen 60000 nil)))
            (is (= [:raft/undecodable :w]
                   ((juxt :error :key) (ex-data (:error (eventually #(first @reports)))))))))))))

(defn- check-lost-keys [cluster reports]
  (let [[a b]  (map #(qt/node cluster %) ["a" "b"])
        alive  {:while-alive? true}
        losses (fn [] (filter #(= :ephemeral-keys-lost (:where %)) @reports))
        lost   (fn [] (map #(if (bytes? %) (String. ^bytes %) %) (mapcat :keys (losses))))
        many   (mapv #(vector :many %) (range 1100))
        named  (into #{[:a :lost] [:quorate/everywhere 1] "raw"} many)]
    (kv/txn!! a {:then (for [k [:lost :deleted :range :expiring :taken-over]] [:put [:a k] 1 alive])})
    (kv/txn!! a {:then [[:delete [:a :deleted]] [:put [:a :expiring] 1 {:ttl-ms 1}]
                        [:put [:a :lost] 2 {:keep-ttl? true}]]})
    (kv/delete-range!! a [:a :range])
    (kv/put!! a [:a :refused] 1 (assoc alive :if-exists? true))
    (kv/put!! b [:a :taken-over] 2)
    (kv/add!! a [:quorate/everywhere 1] 1 alive)
    @(kv/raw-put! a (utf-8 "raw") (utf-8 "") alive)
    (kv/txn!! a {:then (for [k many] [:put k 1 alive])})
    (qt/partition! cluster "a")
    (is (eventually 120 #(not-any? (partial kv/get!! b) [[:a :lost] [:quorate/everywhere 1] (peek many)])))
    (qt/heal! cluster)
    (is (eventually 120 #(<= 3 (count (losses)))))
    (is (= [(count named) []] [(count (lost)) (remove named (lost))]))
    (is (= 3 (count (losses))))
    (is (= #{:kv/session-expired} (set (map (comp :error ex-data :error) (losses)))))
    (is (eventually #(idle? a)))))

(defn- check-close [cluster]
  (let [store   (qt/node cluster "a")
        opts    {:timeout-ms 3600000}
        running (promise)
        release (promise)
        hanging (kv/update! store :k (fn [_] (deliver running true) @release) opts)
        watch   (kv/watch! store :k nil identity)]
    (is (deref running 60000 false))
    (run! #(qt/kill! cluster %) ["b" "c"])
    (let [waiters (into [hanging (kv/declared store opts) (kv/count-keys store nil opts)]
                        (mapcat (fn [k]
                                  [(kv/put! store k 1 opts) (kv/add! store k 1 opts) (kv/cas! store k 1 2 opts)
                                   (kv/update! store k identity opts) (kv/delete-range! store k opts)
                                   (kv/get store k opts) (kv/ttl store k opts) (kv/scan store k opts)]))
                        [[:a] [:quorate/everywhere]])
          reading (future (failure (into [] (kv/entries store nil opts))))
          closed  (future (kv/close store))]
      (try
        (is (= (repeat (count waiters) :raft/shutdown) (map #(:error (failure (deref % 60000 nil))) waiters)))
        (is (= :raft/shutdown (:error (deref reading 60000 nil))))
        (finally
          (deliver release 1)
          @closed))
      (is (= [] (kv/watches store) (kv/scans store)))
      (is (nil? (failure (kv/unwatch! store watch)))))))

(deftest a-cut-off-node-learns-of-lost-keys-and-close-releases-its-waiters
  (let [reports (atom [])]
    (with-open [cluster (clusters/start 3 (assoc config :replicas 3, :split-at [[:m]], :timeout-ms 1000
                                                 :error-fn #(swap! reports conj %)))]
      (check-lost-keys cluster reports)
      (check-close cluster))))

;; If the read was answered before `update!` had attached its continuation, `f` ran inside the call and could block it.
(deftest an-update-runs-on-the-callbacks-thread-however-fast-its-read-is
  (with-open [cluster (qt/cluster 1 config)]
    (let [store    (qt/node cluster "a")
          get-with kv-reads/get-with
          thread   (fn [_] (.getName (Thread/currentThread)))]
      (with-redefs [kv-reads/get-with #(doto (apply get-with %&) deref)]
        (doseq [opts [nil {:consistency :local}]]
          (is (re-find #"^quorate-callbacks-a" (:value (kv/update!! store :k thread opts))))
          (is (= :refused (:error (failure (kv/update!! store :k (fn [_] (throw (ex-info "No." {:error :refused})))
                                                        opts))))))))))

(defn- reads-answered
  "Nil for a client."
  [node]
  (some-> (re-find #"(?m)^quorate_read_seconds_count\S* (\d+)" (raft/metrics node)) second parse-long))

(deftest a-deletion-is-not-a-loss
  (doseq [more [nil {:replicas 1, :split-at [[:z]]}], :let [reports (atom [])]]
    (with-open [cluster (qt/cluster 1 (merge config more {:session-ms 600000, :error-fn #(swap! reports conj %)}))]
      (let [store (qt/node cluster "a")
            reads #(transduce (keep reads-answered) + (raft/running))]
        (kv/put!! store [:from 1] 1 {:while-alive? true})
        ;; The key disappears without this node's bookkeeping noticing, as if another process had deleted it.
        (with-redefs [coordination/written! (fn [& _])]
          (kv/delete!! store [:from 1]))
        (is (nil? (kv/get!! store [:from 1])))
        ;; Nothing else reads now, and a check of the session reads once.
        (let [before (long (reads))]
          (is (eventually #(<= (+ before 3) (long (reads))))))
        (is (= [] @reports))))))
