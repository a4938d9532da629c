(ns quorate.replay-test
  "History, past states and recordings on the real engine."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.machine.past :as past]
            [quorate.impl.replay.recording :as recording]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.replay :as replay])
  (:import (clojure.lang ExceptionInfo)
           (java.io RandomAccessFile)
           (java.nio.file Files)
           (java.util.concurrent Semaphore)))

(set! *warn-on-reflection* true)

(defrecord Money [cents])

(defn- adding
  "Adds `:n` to `:k`."
  [state {:keys [k n]} _ctx]
  (when (= :boom k) (throw (ex-info "boom" {})))
  (let [state (update state k (fnil + 0) n)]
    [state (get state k)]))

(defn- config [directory more]
  (merge {:this-server "s", :servers ["s"], :log-directory directory, :log-level :error, :reducer adding,
          :initial-state {}} more))

(defn- with-node [config f]
  (with-open [node (raft/start config)]
    (is (eventually #(raft/leader? node)))
    (f node)))

(defn- fill!
  "Sends the entries `from` to `to`; each has the index that it names."
  [node from to]
  (let [room (Semaphore. 1000)]
    (doseq [i (range from (inc to))]
      (.acquire room)
      (raft/new-entry node {:k (mod i 7), :n i} (fn [_] (.release room)) 30000))
    (.acquire room 1000)))

(defn- after
  "The state after the entry `index`."
  [index]
  (reduce (fn [state i] (update state (mod i 7) (fnil + 0) i)) {} (range 1 (inc index))))

(deftest the-history-has-each-entry-once-and-shows-former-states-also-after-a-restart
  (clusters/with-directory
   (fn [directory]
     (let [check (fn [source opts n]
                   (let [found (into [] (raft/history source))]
                     (is (= (range 1 (inc n)) (map :index found)))
                     (is (= (range 1 (inc n)) (map (comp :n :entry) found)))
                     (is (every? #(and (pos? (:time-ms %)) (pos? (:term %)) (string? (:id %))) found)))
                   (is (= [5 6 7] (into [] (map :index) (raft/history source {:from 5, :to 7}))))
                   (is (= [5] (into [] (comp (map :index) (take 1)) (raft/history source {:from 5})))
                       "it can be left early")
                   (is (= [] (into [] (raft/history source {:from (inc n)}))))
                   (doseq [i [0 1 500 1001 n]]
                     (is (= (after i) (raft/state-at source i opts)) i))
                   (is (= :raft/invalid (error-of (raft/state-at source (inc n) opts))) "there is no such entry yet"))]
       (with-node (config directory {:snapshot-threshold 400})
         (fn [node]
           (fill! node 1 2000)
           (is (eventually #(<= 1600 (:snapshot-index (raft/status node)))) "there are snapshots")
           (check node nil 2000)))
       (with-node (config directory {:snapshot-threshold 400})
         (fn [node]
           (raft/sync node)
           (check node nil 2000)
           (fill! node 2001 2500)
           (check node nil 2500)))
       (testing "offline"
         (check directory {:reducer adding, :initial-state {}} 2500)
         (check (io/file directory) {:reducer adding, :initial-state {}} 2500))))))

(deftest what-left-the-log-is-refused-and-keep-history-keeps-it
  (clusters/with-directory
   (fn [directory]
     (let [short-log {:snapshot-threshold 1000, :log-keep-entries 1, :log-keep-bytes 1}
           first-of  (fn [node] (:index (first (into [] (take 1) (raft/history node)))))
           purged?   (fn [node] (pos? (long (or (:purged-log-index (raft/status node)) 0))))]
       (with-node (config directory short-log)
         (fn [node]
           (fill! node 1 5000)
           (is (eventually #(purged? node)))
           (is (eventually #(let [indexes (into [] (map :index) (raft/history node))]
                              (and (< (count indexes) 5000) (= indexes (range (- 5001 (count indexes)) 5001)))))
               "the history begins with the log")
           (is (= :raft/compacted (error-of (into [] (raft/history node {:from 1})))))
           (is (= :raft/compacted (error-of (raft/state-at node 1))))
           (is (= (after 5000) (raft/state-at node 5000)))
           (fill! node 5001 5010)
           (is (= 5010 (:to (replay/record! node (io/file directory "recording")))))))
       (with-node (config directory (assoc short-log :keep-history 3000))
         (fn [node]
           (fill! node 5011 20000)
           (is (eventually #(<= 19000 (:snapshot-index (raft/status node)))))
           ;; Time to purge too much.
           (Thread/sleep 2500)
           (eventually #(< 5001 (long (first-of node))))
           (is (< 5001 (long (first-of node)) 17001) "old entries go, but not those that are to be kept")
           (is (= (after 17000) (raft/state-at node 17000)))
           (is (>= 17001 (:from (replay/record! node (io/file directory "recording")))))
           (is (eventually #(>= 9 (count (filter (partial re-find #"\.(snap|mark)$")
                                                 (.list (io/file directory "group-0/snapshots")))))))))))))

;; The first log entry used to be purged anyway, without which no later one can be numbered.
(deftest keep-history-keeps-the-beginning-of-a-young-log
  (clusters/with-directory
   (fn [directory]
     (with-node (config directory {:snapshot-threshold 100, :log-keep-entries 1, :keep-history 3000})
       (fn [node]
         (fill! node 1 300)
         (is (eventually #(pos? (long (:snapshot-index (raft/status node))))))
         ;; Time to purge too much.
         (Thread/sleep 2500)
         (is (= (after 1) (raft/state-at node 1))))))))

(deftest a-recording-begins-at-the-oldest-state-though-the-log-reaches-further-back
  (clusters/with-directory
   (fn [directory]
     (with-node (config directory {:snapshot-threshold 100, :log-keep-entries 300, :log-keep-bytes 1})
       (fn [node]
         (let [file     (io/file directory "recording")
               first-of #(long (:index (first (into [] (take 1) (raft/history node)))))]
           (doseq [i (range 1 851)]
             (raft/submit!! node {:k (mod i 7), :n i})
             ;; A history begins at a snapshot, and automatic ones are far apart on a slow disk.
             (when (zero? (long (mod i 100)))
               @(raft/snapshot! node {:timeout-ms 30000})))
           (is (eventually #(< 1 (first-of) (- (long (:snapshot-index (raft/status node))) 100))))
           (is (thrown-with-msg? ExceptionInfo #"no longer has the snapshot" (raft/state-at node (first-of))))
           (is (= 850 @(raft/snapshot! node {:timeout-ms 30000})))
           (fill! node 851 860)
           (is (= :raft/compacted (error-of (replay/record! node file {:to 800}))) "not an empty recording")
           (is (= {:from 851, :to 860, :entries 10} (replay/record! node file)))
           (is (= {:ok? true, :entries 10} (replay/run file adding)))))))))

(deftest a-history-begins-again-if-the-log-is-purged-before-its-first-entry
  (clusters/with-directory
   (fn [directory]
     (with-node (config directory {})
       (fn [node]
         (fill! node 1 3)
         (let [page!  @#'past/page!
               purges (atom 2)]
           (with-redefs [past/page! (fn [& arguments]
                                         (if (neg? (swap! purges dec))
                                           (apply page! arguments)
                                           (throw (ex-info "The log was purged." {:error :raft/compacted}))))]
             (is (= [1 2 3] (into [] (map :index) (raft/history node))))
             (reset! purges 3)
             (is (= :raft/compacted (error-of (into [] (raft/history node)))) "not for ever"))))))))

(deftest a-recording-gives-the-same-again-and-shows-what-another-reducer-does-differently
  (clusters/with-directory
   (fn [directory]
     (let [file  (str (io/file directory "recording"))
           part  (str (io/file directory "part"))
           other (fn [at f] (fn [state entry ctx]
                              (cond-> (adding state entry ctx) (= at (:index ctx)) f)))]
       (with-node (config (str (io/file directory "node")) {:snapshot-threshold 300})
         (fn [node]
           (fill! node 1 1000)
           (raft/new-entry node {:k :boom} (constantly nil))
           (fill! node 1002 1100)
           (is (= {:from 1, :to 1100, :entries 1100} (replay/record! node file)))
           (is (= {:from 500, :to 600, :entries 101} (replay/record! node part {:from 500, :to 600})))))
       (is (= {:ok? true, :entries 1100} (replay/run file adding)))
       (is (= {:ok? true, :entries 101} (replay/run part adding)))
       (is (= {:ok? false, :index 777, :differs :result, :entry {:k 0, :n 777}, :result :other}
              (replay/run file (other 777 (fn [[state _]] [state :other])))))
       (let [found (replay/run file (other 555 (fn [[state result]] [(assoc state :new 1) result])))]
         (is (= [false :state] ((juxt :ok? :differs) found)))
         (is (<= (long (:since found (:index found))) 555 (long (:index found)))
             "large states are not recorded after each entry"))
       (is (= [500 nil]
              ((juxt :index :since) (replay/run part (other 500 (fn [[state result]] [(assoc state :new 1) result])))))
           "nothing before the recording has made the difference")
       (is (= 1001
              (:index (replay/run file (fn [state entry ctx]
                                         (if (= :boom (:k entry)) [state nil] (adding state entry ctx))))))
           "an exception is a result, too")
       (testing "damage"
         (let [whole (Files/readAllBytes (.toPath (io/file part)))
               hurt  (io/file directory "hurt")]
           ;; Skip the file and gzip headers, and the last compressed byte, which may have unused bits.
           (doseq [at (concat (range 18 (- (alength whole) 9) 37) [(- (alength whole) 8)])]
             (io/copy (doto (aclone whole) (aset-byte at (bit-xor 4 (aget whole at)))) hurt)
             (is (= :raft/corrupt (error-of (replay/run hurt adding))) at)))
         (with-open [raw (RandomAccessFile. ^String part "rw")]
           (.setLength raw (- (.length raw) 20)))
         (is (= :raft/corrupt (error-of (replay/run part adding))))
         (spit part "something else")
         (is (= :raft/invalid (error-of (replay/run part adding))))
         (with-open [raw (RandomAccessFile. ^String file "rw")]
           (.seek raw 7)
           (.write raw 2))
         (is (= :raft/refused (error-of (replay/run file adding))) "of a newer release"))))))

(deftest the-last-state-is-compared-however-long-hashing-takes
  (clusters/with-directory
   (fn [directory]
     (let [file  (str (io/file directory "recording"))
           large (zipmap (range 10 50000) (range))
           other (fn [state entry ctx]
                   (cond-> (adding state entry ctx) (= 3 (:index ctx)) (update 0 assoc :new 1)))]
       (with-node (config (str (io/file directory "node")) {:initial-state large})
         (fn [node]
           (fill! node 1 3)
           (replay/record! node file)))
       (is (= {:ok? true, :entries 3} (replay/run file adding)))
       (is (= {:ok? false, :differs :state, :index 3}
              (select-keys (replay/run file other) [:ok? :differs :index])))))))

(deftest a-result-has-the-same-hash-in-every-process
  (let [rules (recording/rules {})]
    (is (= (hash ["java.lang.Exception" "java.lang.Error"]) (digests/result-hash rules (Exception. "why" (Error.)))))
    (is (= (hash "java.lang.Object") (digests/result-hash rules (Object.))))))

(deftest records-are-recorded
  (clusters/with-directory
   (fn [directory]
     (let [types   {:readers {'my/money #(->Money %)}, :writers {Money (fn [m] ['my/money (:cents m)])}}
           pay     (fn [state money _ctx] [(conj state money) (:cents money)])
           file    (str (io/file directory "recording"))
           node-at (str (io/file directory "node"))]
       (with-node (merge (config node-at {:reducer pay, :initial-state []}) types)
         (fn [node]
           (doseq [cents [5 10]]
             (let [result (promise)]
               (raft/new-entry node (->Money cents) (partial deliver result))
               (is (= cents (deref result 30000 :late)))))
           (is (= [(->Money 5) (->Money 10)] (into [] (map :entry) (raft/history node))))
           (replay/record! node file)))
       (is (= {:ok? true, :entries 2} (replay/run file pay types)))
       (is (= [(->Money 5)] (raft/state-at node-at 1 {:reducer pay, :initial-state [], :readers (:readers types)})))))))

(deftest wrong-calls-are-refused-by-name
  (clusters/with-directory
   (fn [directory]
     (with-open [store (kv/open {:this-server "s", :servers ["s"], :log-directory directory, :log-level :error})]
       (kv/put!! store "a" 1)
       (is (every? bytes? (into [] (map :entry) (raft/history store))))
       (is (= :raft/invalid (error-of (raft/state-at store 1))) "only a reducer has former states")
       (is (= :raft/locked (error-of (into [] (raft/history directory)))) "a node uses the directory")
       (is (= :raft/invalid
              (error-of (raft/history store {:from 0}))
              (error-of (raft/history store {:form 1}))
              (error-of (raft/history store {:readers {}, :from 1}))
              (error-of (raft/history 5))
              (error-of (raft/state-at store -1))))
       (is (= :raft/invalid (error-of (into [] (raft/history (str directory "/none"))))))))))
