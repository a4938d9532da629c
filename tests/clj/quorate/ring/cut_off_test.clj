(ns quorate.ring.cut-off-test
  "Watches and long polls on a server that is cut off or removed report that, instead of no changes."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.node.coordination :as coordination]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.access.known-tokens :as known-tokens]
            [quorate.ring.servers :refer [answer ask send! server status]]
            [quorate.spi :as spi]
            [quorate.test :as qt])
  (:import (java.util.function Consumer Function)
           (quorate.java KvStore Prefix Quorate QuorateException QuorateException$Reason TestCluster)))

(set! *warn-on-reflection* true)

(def ^:private layouts [{} {:replicas 2, :split-at ["m"]}])

(deftest long-polls-fail-and-event-streams-go-on
  (doseq [layout layouts]
    (with-open [cluster (clusters/start 3 layout)]
      ;; This token needs no quorum, so it is not the access check that refuses.
      (let [c       (server (qt/node cluster "c") :admin-token "own")
            _       (is (eventually #(= 201 (status c :put "/k" :token "own"))))
            after   (re-find #"\d+" (:text (ask c :get "/_changes?prefix=k" :token "own")))
            streams [[:get (str "/_changes?prefix=k&after=" after "&wait=")] [:get "/_logs/l?wait="]]
            polls   (conj streams [:post "/_queues/q/take?wait="])
            start   (fn [requests seconds headers]
                      (mapv (fn [[method target]] (send! c method (str target seconds) :token "own", :headers headers))
                            requests))
            running (start polls 5 nil)]
        (is (= [200 200 204] (map (comp :status answer) (start polls 0 nil))))
        (qt/partition! cluster "c")
        (let [later  (start polls 0 nil)
              events (start streams 0 {"accept" "text/event-stream"})]
          (is (= (repeat 6 503) (map (comp :status answer) (concat running later))))
          (doseq [{:keys [status text]} (map answer events)]
            (is (= 200 status))
            (is (re-matches #"retry: 1000\n\nevent: unavailable\ndata: .+\n\n" text) "and the last id stays")))))))

(deftest local-reads-wait-for-a-quorum-only-once-per-outage
  (with-open [cluster (clusters/start 3)]
    (let [node-status spi/status
          c           (server (qt/node cluster "c") :command-timeout-ms 600000)
          read!       #(status c :get "/k?consistency=local")]
      (is (= 201 (status c :put "/k")))
      (qt/partition! cluster "c")
      (Thread/sleep 1100) ; until the tokens' lease has expired
      ;; Only a member that still believes in a leader waits at all.
      (with-redefs [spi/status #(assoc (node-status %) :leader "a")]
        (is (= 200 (read!)))
        (with-redefs [known-tokens/patience-ms 600000]
          (is (= 200 (read!))))))))

(deftest an-event-stream-survives-a-starting-server
  (is (= {:status 200, :text "retry: 1000\n\nevent: unavailable\ndata: This server is starting.\n\n"}
         (dissoc (ask (server nil) :get "/_changes" :headers {"accept" "text/event-stream"}) :headers))))

(deftest a-watch-reports-outages-and-resumes
  (doseq [layout layouts
          :let [reports (atom []), seen (atom [])]]
    (with-open [cluster (clusters/start 3 (cond-> (assoc layout :error-fn #(swap! reports conj %)
                                                         :default-command-timeout 4000)
                                            (seq layout) (assoc :replicas 3)))]
      (let [[a c]  (map #(qt/node cluster %) ["a" "c"])
            _      (raft/sync c {:timeout-ms 30000})
            watch  (kv/watch! c "k" {:prefix? true} #(swap! seen conj %))
            _      (kv/unwatch! c (kv/watch! c "z" nil identity))
            told   #(map (juxt :where :watches (comp :error ex-data :error)) @reports)
            report [:watch-outage #{watch} :raft/unavailable]]
        (qt/partition! cluster "c")
        (is (eventually #(seq (told))))
        (kv/put!! a "k" 1 {:timeout-ms 30000})
        (qt/heal! cluster)
        (is (eventually #(= [1] (keep :value @seen))))
        (is (eventually #(= 0 (:watches-in-outage (coordination/usage (:quorate.raft/runtime c))))))
        (is (= [report] (told)))
        (when (empty? layout)
          (testing "removed"
            @(raft/remove-server! a "c" {:timeout-ms 30000})
            (is (eventually #(= [report report] (told))))))))))

(deftest java-hears-of-it-in-on-error
  (let [heard    (promise)
        listener (reify Consumer (accept [_ error] (deliver heard error)))
        settings (reify Function (apply [_ server] (.onError (Quorate/kv server) listener)))]
    (with-open [cluster (TestCluster/start 2 settings)]
      (.watch ^KvStore (.node cluster "a") (Prefix/of "k") listener)
      (.kill cluster "b")
      (is (= QuorateException$Reason/UNAVAILABLE (.reason ^QuorateException (deref heard 60000 nil)))))))
