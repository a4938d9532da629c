(ns quorate.machine-lifecycle-test
  "No call of a state machine or its snapshot functions begins after close, and a slow one delays no earlier result."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.fluree.nodes :as nodes :refer [in-directory]]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.task-queues :as task-queues]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io Closeable)
           (java.util Currency)))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 60000})

(defn- wait [p]
  (deref p 30000 ::never))

(defn- start ^Closeable [directory more]
  (doto (raft/start (merge (dissoc (nodes/config directory nil) :state-machine) more))
    (raft/sync patient)))

(defn- machine
  "A configuration of `kind` that calls `f` with each entry. A reducer's state is the vector of its entries."
  [kind f]
  (case kind
    :state-machine {:state-machine (fn [entry _] (f entry) entry)}
    :reducer       {:reducer (fn [state entry _] (f entry) [(conj state entry) entry]), :initial-state []}))

(defn- runtime [node]
  (:quorate.raft/runtime node))

(defn- await-shut! [node]
  (gate/await-shut! (:gate (runtime node)) 30000))

(defn- await-threads! [node]
  (is (eventually (fn [] (not-any? #(.isAlive ^Thread %) @(:threads (runtime node)))))))

(defn- submit-together!
  "Sends `entries` so that the apply thread gets them in one poll, behind the entry `:first`, which must wait for the
  promise `begin` after it has delivered `busy`. Returns an atom of the `[entry result]` that the callbacks get."
  [node member busy begin entries]
  (let [answers (atom [])
        behind  #(let [text (raft/metrics member)]
                   (parse-double (second (re-find #"(?m)^quorate_host_lag\S* (\S+)" text))))]
    (raft/new-entry node :first nil 60000)
    (is (true? (wait busy)))
    (doseq [entry entries]
      (raft/new-entry node entry #(swap! answers conj [entry (:error (ex-data %) %)]) 60000))
    (is (eventually #(== (inc (count entries)) (double (behind)))))
    (deliver begin true)
    answers))

(defn- holding-first [busy begin f]
  (fn [entry]
    (if (= :first entry)
      (do (deliver busy true) (wait begin))
      (f entry))))

;; -------------------------------------------------------------------------------------------------------- close

;; The apply thread used to drain its queue, however long after close.
(deftest entries-that-wait-at-close-are-left-for-the-next-start
  (doseq [group? [false true]]
    (in-directory [directory]
      (let [[busy begin self] (repeatedly promise)
            seen    (atom [])
            open    (fn [f]
                      (if group?
                        (let [root (start directory (machine :state-machine identity))]
                          [root (doto (raft/start-group root :g (assoc (machine :state-machine f)
                                                                       :log-bytes clusters/log-bytes))
                                  (raft/sync patient))])
                        (repeat 2 (start directory (machine :state-machine f)))))
            [root node] (open (holding-first busy begin #(do (swap! seen conj %) (when (= 1 %) (await-shut! @self)))))
            _       (deliver self node)
            answers (submit-together! node node busy begin (range 5))]
        (is (eventually #(= [0 1] @seen)))
        (raft/close root)
        (await-threads! node)
        (is (= [0 1] @seen))
        (is (= (range 5) (sort (map first @answers))) "each callback runs once")
        (is (= {0 0, 2 :raft/shutdown, 3 :raft/shutdown, 4 :raft/shutdown} (dissoc (into {} @answers) 1)))
        (reset! seen [])
        (let [[root] (open #(swap! seen conj %))]
          (raft/close root)
          (is (= [:first 0 1 2 3 4] @seen)))))))

(deftest a-machine-that-closes-its-node-gets-no-further-entry
  (doseq [kind [:state-machine :reducer]]
    (testing kind
      (in-directory [directory]
        (let [[busy begin self closed] (repeatedly promise)
              seen    (atom [])
              step    #(do (swap! seen conj %) (when (= 1 %) (deliver closed (raft/close @self))))
              node    @(deliver self (start directory (machine kind (holding-first busy begin step))))
              answers (submit-together! node node busy begin (range 4))]
          (is (= :closed (wait closed)))
          (await-threads! node)
          (is (= [0 1] @seen))
          (is (= [[0 0] [1 :raft/shutdown] [2 :raft/shutdown] [3 :raft/shutdown]] @answers))
          (is (nil? (:last-error (raft/status node))))
          (when (= :reducer kind)
            (with-open [node (start directory (machine kind identity))]
              (is (= [:first 0 1 2 3] (raft/state node)) "no snapshot claims the skipped entries"))))))))

(deftest an-entry-that-is-being-decoded-at-close-is-not-applied
  (in-directory [directory]
    (let [[self decoding] (repeatedly promise)
          seen (atom [])
          read (fn [^String code]
                 (when (str/starts-with? (.getName (Thread/currentThread)) "quorate-apply")
                   (deliver decoding true)
                   (await-shut! @self))
                 (Currency/getInstance code))
          node @(deliver self (start directory (assoc (machine :state-machine #(swap! seen conj %))
                                                      :readers {'my/currency read}
                                                      :writers {Currency (fn [c] ['my/currency (str c)])})))
          answer (raft/submit node (Currency/getInstance "EUR") patient)]
      (is (true? (wait decoding)))
      (raft/close node)
      (await-threads! node)
      (is (= [] @seen))
      (is (= :raft/shutdown (error-of (wait answer))))
      (is (= [0 nil] ((juxt :index :last-error) (raft/status node)))))))

(deftest a-second-close-from-a-callback-also-waits-until-the-machine-has-stopped
  (in-directory [directory]
    (let [[busy self stopped] (repeatedly promise)
          node @(deliver self (start directory (machine :state-machine
                                                        (fn [_] (deliver busy true) (await-shut! @self)))))
          rt   (runtime node)]
      (raft/new-entry node :slow nil 60000)
      (is (true? (wait busy)))
      (raft/get-raft-state node (fn [_]
                                  (eventually #(not= :open @(:phase (:background rt))))
                                  (raft/close node)
                                  (deliver stopped (not (gate/busy? (:gate rt))))))
      (raft/close node)
      (is (true? (wait stopped))))))

(defn- snapshot-functions
  "Snapshot functions of `convention` that call `note!` with their key."
  [convention note!]
  (case convention
    :readme {:snapshot-reify   (fn [] (note! :snapshot-reify) :state)
             :snapshot-write   (fn [_file _state] (note! :snapshot-write))
             :snapshot-install (fn [_state _index] (note! :snapshot-install))}
    :source {:snapshot-write (fn [_index done] (note! :snapshot-write) (done))
             :snapshot-reify (fn [_index] (note! :snapshot-reify))}))

(deftest a-snapshot-that-waits-at-close-is-not-taken
  (doseq [convention [:readme :source]]
    (in-directory [directory]
      (let [[busy self] (repeatedly promise)
            calls (atom [])
            node  @(deliver self (start directory
                                        (merge (machine :state-machine (fn [_] (deliver busy true) (await-shut! @self)))
                                               (snapshot-functions convention #(swap! calls conj %)))))]
        (raft/new-entry node :slow nil 60000)
        (is (true? (wait busy)))
        (raft/snapshot! node patient)
        (raft/close node)
        (await-threads! node)
        (is (= [] @calls) convention)))))

(deftest a-snapshot-that-is-begun-at-close-calls-no-further-function
  (in-directory [directory]
    (let [[busy self] (repeatedly promise)
          calls (atom [])
          note! (fn [k] (swap! calls conj k) (deliver busy true) (await-shut! @self))
          node  @(deliver self (start directory (merge (machine :state-machine identity)
                                                       (snapshot-functions :readme note!))))]
      (raft/submit!! node 1 patient)
      (raft/snapshot! node patient)
      (is (true? (wait busy)))
      (raft/close node)
      (is (eventually #(nil? (:snapshot-pending (raft/raft-state node)))))
      (is (= [:snapshot-reify] @calls))
      (is (nil? (:last-error (raft/status node)))))))

;; The engine names its files by a counter that begins anew at each start.
(deftest a-snapshot-that-is-finished-after-close-leaves-no-file-for-the-next-node
  (in-directory [directory]
    (let [done (promise)
          node (start directory (assoc (machine :state-machine identity)
                                       :snapshot-write (fn [_index f] (deliver done f))
                                       :snapshot-reify (fn [_index])))]
      (raft/submit!! node 1 patient)
      (raft/snapshot! node patient)
      (is (fn? (wait done)))
      (raft/close node)
      (@done)
      (is (eventually #(nil? (:snapshot-pending (raft/raft-state node)))))
      (is (not-any? #(str/ends-with? (str %) ".state") (file-seq (io/file directory)))))))

(deftest a-restart-waits-for-the-call-that-outlasted-close
  (in-directory [directory]
    (let [[self closed release] (repeatedly promise)
          events (atom [])
          old    (fn [_] (deliver closed (raft/close @self)) (wait release) (swap! events conj :old-returns))
          node   @(deliver self (start directory (machine :state-machine old)))]
      (raft/new-entry node 1 nil 60000)
      (is (= :closed (wait closed)))
      (let [restarted (future (start directory (machine :state-machine #(swap! events conj %))))]
        (deref restarted 1500 nil)
        (deliver release true)
        (raft/close @restarted)
        (is (= [:old-returns 1] @events))))))

;; ------------------------------------------------------------------------------------------------------ results

;; A result used to be held back until the next entry was applied, and its timeout no longer fired.
(deftest a-result-does-not-wait-for-the-next-entry
  (doseq [kind [:state-machine :reducer]]
    (testing kind
      (in-directory [directory]
        (let [[busy begin release] (repeatedly promise)]
          (with-open [node (start directory (machine kind (holding-first busy begin #(when (= :slow %) @release))))]
            (let [answers (submit-together! node node busy begin [:quick :slow])]
              (is (eventually 20 #(= [[:quick :quick]] @answers)))
              (deliver release true)
              (is (eventually #(= [[:quick :quick] [:slow :slow]] @answers))))))))))

(deftest a-clients-result-does-not-wait-for-the-next-entry
  (let [[busy begin release] (repeatedly promise)]
    (with-open [cluster (qt/cluster 1 (machine :reducer (holding-first busy begin #(when (= :slow %) @release))))]
      (let [member  (qt/node cluster "a")
            client  (qt/client cluster)
            answers (atom [])]
        ;; The first result takes so long to write that it is sent at once.
        (dotimes [i 3] (raft/submit!! client i patient))
        (raft/sync member patient)
        (raft/new-entry member :first nil 60000)
        (is (true? (wait busy)))
        (raft/new-entry client :quick #(swap! answers conj %) 60000)
        (is (eventually #(re-find #"(?m)^quorate_host_lag\S* 2\b" (raft/metrics member))))
        (raft/new-entry member :slow nil 60000)
        (is (eventually #(re-find #"(?m)^quorate_host_lag\S* 3\b" (raft/metrics member))))
        (deliver begin true)
        (is (eventually 20 #(= [:quick] @answers)))
        (deliver release true)))))

;; --------------------------------------------------------------------------------------------------- interrupts

(defn- interrupting
  "A function that records in `found` whether its thread is interrupted, and then interrupts it."
  [found]
  (fn [_]
    (swap! found conj (.isInterrupted (Thread/currentThread)))
    (.interrupt (Thread/currentThread))))

(deftest an-interrupt-ends-with-the-call-that-set-it
  (doseq [convention [nil :readme :source]]
    (testing convention
      (in-directory [directory]
        (let [found  (atom [])
              f      (interrupting found)
              config (if convention
                       (merge (machine :state-machine f) (snapshot-functions convention f))
                       (machine :reducer f))]
          (with-open [node (start directory config)]
            (run! wait (mapv #(raft/submit node % patient) (range 3)))
            (is (= 3 (wait (raft/snapshot! node patient))))
            (raft/submit!! node 3 patient))
          (with-open [node (start directory config)]
            (raft/submit!! node 4 patient))
          (is (= #{false} (set @found))))))))

(deftest an-interrupt-ends-with-the-callback-or-watch-that-set-it
  (in-directory [directory]
    (with-open [node (start directory (machine :reducer identity))]
      (let [found (atom [])
            f     (interrupting found)
            lane  (task-queues/lane (:pool (runtime node)))
            begin (promise)]
        (dotimes [i 200]
          (raft/new-entry node i f 60000))
        (task-queues/offer! lane #(wait begin))
        (dotimes [i 2]
          (task-queues/offer! lane #(f i)))
        (deliver begin true)
        (is (eventually #(= 202 (count @found))))
        (is (= #{false} (set @found)))))))

(deftest callbacks-that-all-close-the-node-do-not-hold-up-its-last-snapshot
  (in-directory [directory]
    (let [node  (start directory (assoc (machine :reducer identity) :snapshot-timeout-ms 20000))
          ready (promise)]
      (dotimes [n 300]
        (raft/new-entry node n (fn [_] (wait ready) (raft/close node)) 60000))
      (is (eventually #(= 300 (:index (raft/status node)))))
      (deliver ready true)
      (is (eventually #(= :closed (:role (raft/status node)))))
      (raft/close node)
      (is (= 300 (:snapshot-index (raft/status node)))))))

(deftest a-durable-entry-is-reported-as-persisted-although-its-result-times-out
  (in-directory [directory]
    (let [[resume persisted result] (repeatedly promise)]
      (with-open [node (start directory (machine :state-machine (fn [_] (wait resume))))]
        (raft/new-command node (raft/->RaftCommand :slow "id" 3000 #(deliver result %)) #(deliver persisted %))
        (is (= :raft/command-timeout (:error (ex-data (wait result)))))
        (is (true? (wait persisted)))
        (deliver resume true)))))
