(ns quorate.blocked-log-test
  "Nothing waits for the log. Revoking a token used to hang while the log's pipe was full."
  (:require [clojure.test :refer [deftest is]]
            [clojure.tools.logging :as log]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.audit :as audit]
            [quorate.impl.engine :as engine]
            [quorate.impl.log-queue :as log-queue]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.ring.standalone.logging :as logging]
            [quorate.test :as qt])
  (:import (java.util.logging Handler Level LogRecord)))

(set! *warn-on-reflection* true)

(defn- with-blocked-log
  "Calls `f` while logging blocks. Returns an atom of the lines, once they are written."
  [f]
  (let [gate  (promise)
        lines (atom [])]
    (with-redefs [log/log* (fn [_ _ _ message] @gate (swap! lines conj (str message)))]
      (try (is (not= :blocked (deref (future (f)) 60000 :blocked)))
           (finally (deliver gate true)
                    (audit/flush! 60000)
                    (log-queue/flush! log-queue/shared 60000))))
    lines))

(defn- logged? [lines pattern]
  (some #(re-find pattern %) @lines))

(deftest requests-and-probes-are-answered
  (api/with-server [_ server nil {:admin-token api/admin}]
    (let [lines (with-blocked-log
                  (fn []
                    (api/with-token server {:name "boss", :admin true})
                    (api/with-token server {:name "app", :read [""]})
                    (is (= 204 (api/status server "DELETE /_tokens/app")))
                    (is (eventually #(= 200 (api/status server "GET /_ready"))))))]
      (is (logged? lines #"The token app was revoked"))
      (is (logged? lines #"\"operation\":\"revokeToken\",\"target\":\"app\"")))))

(deftest entries-are-applied-after-one-that-threw
  (with-open [cluster (qt/cluster 1 (assoc api/patient :reducer (fn [state entry _] [state (/ 1 (long entry))])))]
    (let [node  (qt/node cluster "a")
          lines (with-blocked-log (fn []
                                    (raft/submit node 0)
                                    (is (= 1 @(raft/submit node 1)))))]
      (is (logged? lines #"Error in :reducer")))))

(deftest lines-beyond-the-queue-are-counted
  (let [lines (with-blocked-log #(dotimes [n 5000] (log-queue/later (log/warn "Line" n))))
        kept  (filter #(re-find #"^Line" %) @lines)
        lost  (some #(some-> (re-find #"^(\d+) log lines were dropped" %) second parse-long) @lines)]
    (is (= (map #(str "Line " %) (range 4000)) (take 4000 kept)))
    (is (<= (count kept) (inc log-queue/lines-max)))
    (is (<= 5000 (+ (count kept) (long lost))))))

(deftest the-servers-console-handler-blocks-neither-a-caller-nor-the-exit
  (let [gate    (promise)
        written (promise)
        console (proxy [Handler] [] (publish [record] @gate (deliver written record)))
        record  (LogRecord. Level/INFO "A line.")]
    (try
      (is (not= :blocked (deref (future (doto ^Handler (#'logging/queued console) (.publish record) (.close)))
                                60000 :blocked)))
      (finally (deliver gate true)))
    (is (identical? record (deref written 60000 nil)))))

(deftest a-conversion-is-logged-before-the-node-has-opened
  (clusters/with-directory
    (fn [folder]
      (let [config {:this-server "a", :servers ["a"], :log-directory (str folder), :log-level :info}
            lines  (atom [])
            open   engine/open]
        (kv/close (doto (kv/open (merge api/patient config {:storage :sled})) (kv/put!! :k 1)))
        (with-redefs [log/log*     (fn [_ _ _ message] (swap! lines conj (str message)))
                      engine/open (fn ^long [config]
                                    (let [handle (long (open config))]
                                      (is (eventually #(logged? lines #"Convert.* from sled to fjall")))
                                      handle))]
          (kv/close (kv/open (assoc config :storage :fjall))))))))
