(ns quorate.ring.log-text-test
  "Names and keys in the server's log and events."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [clojure.tools.logging :as log]
            [quorate.clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.ring.monitoring.attention-log :as attention-log]))

(set! *warn-on-reflection* true)

(deftest names-are-escaped-and-split-keys-decoded
  (let [lines   (atom [])
        logged? (fn [text] (some #(str/includes? % text) @lines))]
    (with-redefs [log/log* (fn [_ _ _ message] (swap! lines conj (str message)))]
      (api/with-server [store http {:replicas 1, :log-level :info} {:admin-token api/admin}]
        (q/pause!! (q/queue store "mail\nSEVERE second line\u001b[31m"))
        (attention-log/check! store #{})
        (is (some #(re-matches #"The queue \"mail\P{Cc}+second line\P{Cc}+" %) @lines) (pr-str @lines))
        (kv/split!! store [:users 5] {:force? true})
        (is (eventually #(str/includes? (pr-str (raft/explain store)) "[:users 5]")))
        (is (not (str/includes? (api/text (api/with-token http {}) "GET /_explain") ":users")))
        (is (eventually #(logged? "[:users 5]")))
        (is (not (logged? "#x")))))))
