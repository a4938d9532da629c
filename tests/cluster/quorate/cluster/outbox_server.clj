(ns quorate.cluster.outbox-server
  "A server of the ledger in `quorate.cluster.outbox-test`, which describes its commands. OutboxServer.java is the same
  in Java. Neither may set an option other than those below."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.backup :as backup]
            [quorate.raft :as raft])
  (:import (java.io File)
           (java.util List)
           (java.util.concurrent Semaphore TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private work-ms "What an entry takes, so that a replay lasts long enough to be seen." 5)
(def ^:private retry-ms "How often the sender looks at the outbox without being woken." 250)
(def ^:private half-heap-bytes (* 128 1024 1024))

(defn- work! [^File hang kind]
  (Thread/sleep (long work-ms))
  (case kind
    :large (byte-array half-heap-bytes)
    :stuck (while (.exists hang) (Thread/sleep 50))
    nil))

(defn- reducer [hang ledger [op id kind] {:keys [machine-version]}]
  (work! hang kind)
  (case op
    :pay    (let [ledger (-> ledger
                             (update :balance - (if (<= 2 (or machine-version 0)) 100 1))
                             (update :outbox conj id)
                             (update :journal conj id))]
              [ledger (:balance ledger)])
    :settle [(-> ledger (update :outbox disj id) (update :journal conj (- id))) nil]))

(defn- to-cents [ledger to]
  (cond-> ledger (= 2 to) (-> (update :balance * 100) (update :journal conj 0))))

(defn- summary [{:keys [balance outbox ^List journal]}]
  {:length (count journal), :hash (.hashCode journal), :balance balance, :outbox outbox})

(defn- observed! [event]
  (.println System/err (str "observed " (pr-str event))))

(defn- send-payments! [node ^Semaphore changed]
  (while true
    (.tryAcquire changed retry-ms TimeUnit/MILLISECONDS)
    (.drainPermits changed)
    (try
      (when (raft/leader? node)
        (when-let [id (first (:outbox @node))]
          (observed! {:sent id})
          (raft/submit!! node [:settle id])))
      (catch clojure.lang.ExceptionInfo e
        (.println System/err (str "The sender will try again: " e))))))

(defn- status [node]
  (let [{:keys [role problem waiting-for members machine-version snapshot-index index]} (raft/status node)]
    {:role           role
     :problem        (or problem waiting-for)
     :voters         (count (filter :voter members))
     :version        (or machine-version 0)
     :index          index
     :snapshot-index (or snapshot-index 0)}))

(defn- execute [{:keys [node folder ballast]} [op :as command]]
  (try
    {:result (case op
               :pay     (raft/submit!! node command)
               :read    (summary (raft/state node {:consistency :linearizable}))
               :local   (summary @node)
               :journal (:journal (raft/state node {:consistency :linearizable}))
               :status  (status node)
               :hog     (count (reset! ballast (byte-array half-heap-bytes)))
               :free    (reset! ballast nil)
               :backup  (:index (backup/save! node (io/file folder "backup"))))}
    (catch clojure.lang.ExceptionInfo e
      {:error (:error (ex-data e)), :message (ex-message e)})))

(defn -main [folder server version opening & addresses]
  (let [node    (raft/start (merge {:this-server   server
                                    :servers       (into {} (map #(str/split % #"=")) addresses)
                                    :log-directory (io/file folder server)
                                    :reducer       (partial reducer (io/file folder "hang"))
                                    :initial-state {:balance (parse-long opening), :outbox #{}, :journal []}}
                                   (case version
                                     "1" nil
                                     "2" {:machine-version 2, :migrate to-cents}
                                     "3" {:machine-version 3})))
        changed (Semaphore. 1)
        context {:node node, :folder folder, :ballast (atom nil)}]
    (add-watch node :outbox (fn [_ _ _ ledger]
                              (observed! {:watched (summary ledger)})
                              (.release changed)))
    (doto (Thread. #(send-payments! node changed)) (.setDaemon true) .start)
    (doseq [line (take-while some? (repeatedly read-line))]
      (prn (execute context (edn/read-string line))))
    (raft/close node)))
