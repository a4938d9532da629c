(ns quorate.callbacks-test
  "The user's code cannot end one of our threads. Every kind of callback throws an exception that cannot be printed,
  and meets a full heap. Afterwards it is called again, or its owner reports the failure.

  The heap is not really filled: the callback throws an OutOfMemoryError, and so does the logger for every exception."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [clojure.tools.logging :as log]
            [quorate.async]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.config :as config]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.replay]
            [quorate.test :as qt])
  (:import (java.io Closeable File PrintWriter Writer)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private wait-seconds 60)

(defn- cyclic-exception []
  (let [system (atom nil)]
    (reset! system {:parent system})
    (ex-info "failed" {:system system})))

(defn- printing-logger [_ _ ^Throwable t _]
  (some-> t (.printStackTrace (PrintWriter. (Writer/nullWriter)))))

(defn- exhausted-logger [_ _ t _]
  (when t (throw (OutOfMemoryError. "Java heap space"))))

;; A row gets a *case*: the `:store`, a unique `:id`, a `:directory`, the `:error`, a `:callback` that throws that at
;; its first call and returns true afterwards, the atom of its `:calls`, and the `:config` whose `:error-fn` fills
;; `:reports`. It throws, or returns a false value, unless the callback's owner has survived.

(defn- called-again?
  "Repeats `trigger!` until the callback has been called after its failure."
  [{:keys [calls]} trigger!]
  (eventually wait-seconds #(do (trigger!) (< 1 (long @calls)))))

(defn- caused? [{:keys [error]} t]
  (some #(identical? error %) (take 8 (iterate ex-cause t))))

(defn- reported? [{:keys [reports] :as case}]
  (eventually wait-seconds (fn [] (some #(caused? case (:error %)) @reports))))

(defn- fails? [case f]
  (try (f) false (catch Throwable t (caused? case t))))

(defn- goes-on? [case trigger!]
  (and (called-again? case trigger!) (reported? case)))

(defn- fails-once? [case f]
  (and (fails? case f) (do (f) true)))

(defn- node-config [{:keys [config directory id]} more]
  (merge {:this-server "a", :servers ["a"], :log-directory (io/file directory id), :log-bytes clusters/log-bytes}
         (when-not (:state-machine more) {:reducer (fn [_ entry _] [entry entry])})
         config more))

(defn- with-node [case more f]
  (with-open [^Closeable node (raft/start (node-config case more))]
    (f node)))

(defn- open-store [case more]
  (kv/open (dissoc (node-config case more) :reducer)))

(defn- beside-this-thread
  "A reader that calls `callback` only on other threads, and so not when a write checks its value."
  [callback]
  (let [writer (Thread/currentThread)]
    (fn [_] (or (identical? writer (Thread/currentThread)) (callback)))))

(defn- submit! [node]
  (raft/submit!! node (random-uuid)))

(defn- on-a-node
  "A row that calls `(register! node callback)` once, and then submits entries."
  [register!]
  (fn [{:keys [callback] :as case}]
    (with-node case nil (fn [node] (register! node callback) (goes-on? case #(submit! node))))))

(defn- for-each-call
  "A row for a function that takes a callback with each call, `(call! node callback)`."
  [call!]
  (fn [{:keys [callback] :as case}]
    (with-node case nil (fn [node] (submit! node) (goes-on? case #(call! node callback))))))

(defn- configured
  "A row for the function `k` of a configuration that also has `more`."
  [k more check]
  (fn [{:keys [callback] :as case}]
    (with-node case (assoc more k callback) #(check case %))))

(defn- write! [{:keys [store id]}]
  (kv/put!! store id (random-uuid)))

(defn- watched-key [opts]
  (fn [{:keys [store id callback] :as case}]
    (kv/watch! store id (opts store id) #(when (= :put (:type %)) (callback)))
    (goes-on? case #(write! case))))

(defn- machine [k f]
  (fn [{:keys [callback] :as case}]
    (with-node case {k (f callback)}
      (fn [node]
        (let [applied? #(try (submit! node) true (catch Exception _ false))]
          (applied?)
          ;; An error of the JVM takes a :state-machine out of service, until it is restarted.
          (eventually wait-seconds #(or (applied?) (and (= :state-machine k) (:problem (raft/status node))))))))))

(def ^:private rows
  {:reducer       (machine :reducer (fn [callback] (fn [state _ _] [state (callback)])))
   :state-machine (machine :state-machine identity)
   :query         (configured :query nil (fn [case node] (submit! node) (fails-once? case #(raft/query!! node 1))))
   :validate      (configured :validate nil (fn [case node] (fails-once? case #(submit! node))))
   :close-fn      (configured :close-fn nil (fn [case node] (raft/close node) (reported? case)))
   :send-rpc-fn   (configured :send-rpc-fn {:servers ["a" "b"], :state-machine (constantly nil)}
                              (fn [case _] (goes-on? case (fn []))))

   :leader-change-fn (configured :leader-change-fn nil (fn [case _] (reported? case)))

   :error-fn
   (configured :error-fn nil (fn [case node]
                               (called-again? case #(raft/new-entry node 1 (fn [_] (throw (Exception. "bug")))))))

   :migrate
   (fn [{:keys [callback] :as case}]
     (with-node case nil submit!)
     (with-node case {:machine-version 2, :migrate callback} (fn [_] (reported? case))))

   :snapshot-write
   (fn [{:keys [callback] :as case}]
     (with-node case {:state-machine (constantly nil), :snapshot-write (fn [_ done] (callback) (done))
                      :snapshot-reify (constantly nil), :snapshot-install (constantly nil)
                      :snapshot-xfer (constantly nil), :snapshot-list-indexes (constantly [])}
       (fn [node] (goes-on? case #(do (submit! node) @(raft/snapshot! node))))))

   :state-hash
   (fn [{:keys [callback config] :as case}]
     (with-open [cluster (qt/cluster 3 (assoc config :state-machine (constantly nil), :state-hash callback))]
       (goes-on? case #(submit! (qt/node cluster "a")))))

   :readers
   (fn [{:keys [callback id] :as case}]
     (with-open [^Closeable store (open-store case {:readers {'test/tag (beside-this-thread callback)}})]
       (let [seen (promise)]
         (kv/watch! store id nil #(when (true? (:value %)) (deliver seen true)))
         (dotimes [_ 2] (kv/put!! store id (tagged-literal 'test/tag 1)))
         (eventually wait-seconds #(realized? seen)))))

   :writers
   (fn [{:keys [callback id] :as case}]
     (with-open [^Closeable store (open-store case {:readers {'test/file identity}
                                                    :writers {File (fn [_] ['test/file (callback)])}})]
       (fails-once? case #(kv/put!! store id (File. "file")))))

   :token
   (fn [{:keys [callback cluster] :as case}]
     (with-open [^Closeable _ (qt/client cluster {:token #(do (callback) "a-token-that-is-long-enough")})]
       (called-again? case (fn []))))

   :progress-fn
   (fn [{:keys [store callback calls directory id] :as case}]
     (write! case)
     (and (:index (backup/save! store (str (io/file directory id)) {:progress-fn callback})) (= 1 @calls)))

   :on-lost
   (fn [{:keys [store id callback] :as case}]
     (goes-on? case #(kv/delete!! store (:entry (locks/acquire!! store [id (random-uuid)] {:on-lost callback})))))

   :on-drained
   (fn [{:keys [store id callback] :as case}]
     (.close (q/work! (q/queue store id) any? {:on-drained callback}))
     (reported? case))

   :validator
   (fn [{:keys [store id callback] :as case}]
     (with-open [^Closeable _ (d/atom store id nil {:validator #(or (nil? %) (callback))})]
       (goes-on? case #(write! case))))

   `raft/new-entry         (for-each-call (fn [node callback] (raft/new-entry node 1 callback)))
   `raft/get-raft-state    (for-each-call raft/get-raft-state)
   `raft/invoke-rpc        (for-each-call (fn [node callback] (raft/invoke-rpc node :raft-state nil callback)))
   `raft/register-callback (for-each-call (fn [node callback] (raft/register-callback node (random-uuid) 1 callback)))
   `raft/monitor-raft      (on-a-node raft/monitor-raft)
   `raft/lead!             (on-a-node raft/lead!)
   `raft/add-leader-watch  (for-each-call #(raft/add-leader-watch %1 (random-uuid) %2 nil {:current? true}))
   :watch-of-a-node        (on-a-node #(add-watch %1 :watch %2))

   `kv/watch!         (watched-key (constantly nil))
   :watch-with-cursor (watched-key (fn [store id] {:cursor @(kv/cursor store id)}))
   `kv/update!        (fn [{:keys [store id callback] :as case}] (fails-once? case #(kv/update!! store id callback)))

   :stage-of-a-future
   (fn [{:keys [store id callback] :as case}]
     (fails-once? case #(deref (.thenRun ^CompletableFuture (kv/put! store id 1) ^Runnable callback))))

   `d/send
   (fn [{:keys [store id callback] :as case}]
     (with-open [^Closeable a (d/atom store id)]
       (fails-once? case #(deref (d/send a callback)))))

   :watch-of-an-atom
   (fn [{:keys [store id callback] :as case}]
     (with-open [^Closeable _ (add-watch (d/atom store id) :watch callback)]
       (goes-on? case #(write! case))))

   :watch-of-a-leader
   (fn [{:keys [store id callback] :as case}]
     (with-open [^Closeable _ (add-watch (locks/leader store id) :watch callback)]
       (goes-on? case #(deref (locks/release! (locks/acquire!! store id))))))

   `locks/lead!
   (fn [{:keys [store id callback] :as case}]
     (with-open [_ (locks/lead! store id callback)]
       (goes-on? case (fn []))))

   `q/work!
   (fn [{:keys [store id callback] :as case}]
     (let [queue (doto (q/queue store id) (q/put!! 1) (q/put!! 2))]
       (with-open [_ (q/work! queue callback)]
         (and (goes-on? case (fn [])) (eventually wait-seconds #(zero? (long (:held (q/stats queue)))))))))})

(def ^:private same-path
  "Callbacks that are called by the same code as the one of a row."
  {:snapshot-reify :snapshot-write, :snapshot-install :snapshot-write, :snapshot-xfer :snapshot-write
   :snapshot-list-indexes :snapshot-write, `raft/new-command `raft/new-entry, `raft/invoke-rpc* `raft/invoke-rpc
   `raft/->RaftCommand `raft/new-entry, `kv/update!! `kv/update!,
   :merge-duplicates-fn :readers})

(def ^:private on-the-callers-thread
  "These throw to their caller."
  #{`d/transact `d/dosync `d/wait-for})

(defn- callbacks
  "The settings, options and public functions that take a function."
  []
  (let [publics (for [n '[raft kv data locks queues async backup replay]
                      v (vals (ns-publics (symbol (str "quorate." n))))]
                  v)]
    (concat (for [[k [description]] config/known :when (str/includes? (str description) "function")] k)
            (for [v publics
                  :when (some #(re-matches #"f|.*callback|.*-fn|handler|listener|pred|body" (str %))
                              (flatten (:arglists (meta v))))]
              (symbol v))
            (for [v publics, option (re-seq #"(?<=:)(?:on-[a-z]+|progress-fn)\b(?!-)" (str (:doc (meta v))))]
              (keyword option)))))

(deftest every-kind-of-callback-has-a-row
  (is (< 30 (count (set (callbacks)))))
  (is (empty? (remove (some-fn rows (comp rows same-path) on-the-callers-thread) (callbacks)))))

(defn- survived? [row error shared]
  (let [calls (atom 0)]
    (try
      (boolean (row (assoc shared :error error, :calls calls
                           :callback (fn [& _] (or (< 1 (long (swap! calls inc))) (throw error))))))
      ;; The exception itself may be the one that cannot be printed.
      (catch Throwable t
        (str (class t) ": " (ex-message t))))))

(defn- check-rows [new-error logger]
  (let [reports (atom [])
        config  {:error-fn #(swap! reports conj %), :log-level :error, :default-command-timeout 60000}]
    (with-open [cluster (qt/cluster 1 (assoc config :session-ms 60000))]
      (with-redefs [log/log* logger]
        (let [shared {:cluster cluster, :store (qt/node cluster "a"), :directory (:directory cluster)
                      :config config, :reports reports}
              runs   (update-vals rows #(future (survived? % (new-error) (assoc shared :id (str (random-uuid))))))]
          (doseq [[kind run] runs]
            (is (true? (deref run (* 3000 (long wait-seconds)) :hangs)) (str kind))))))))

;; The logger overflowed its stack, which ended a worker, a watch of keys or a campaign.
(deftest an-exception-that-cannot-be-printed-ends-no-thread
  (check-rows cyclic-exception printing-logger))

(deftest a-full-heap-ends-no-thread
  (check-rows #(OutOfMemoryError. "Java heap space") exhausted-logger))
