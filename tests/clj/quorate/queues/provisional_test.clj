(ns quorate.queues.provisional-test
  "Puts beside a transaction of another system. tests/integrations has those inside Spring's."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.queues :as q])
  (:import (quorate.impl OuterTransaction OuterTransaction$Part)))

(set! *warn-on-reflection* true)

(defn- put-and-roll-back!
  "Puts the job `id` inside a transaction, calls `meanwhile`, and rolls back."
  [queue id meanwhile]
  (let [parts   (atom [])
        current (atom (proxy [OuterTransaction] [] (join [part] (swap! parts conj part))))]
    (OuterTransaction/findWith #(deref current))
    (try
      (q/put!! queue :job {:id id})
      (reset! current nil)
      (meanwhile)
      (doseq [^OuterTransaction$Part part @parts]
        @(.finish part false))
      (finally (OuterTransaction/findWith nil)))))

(deftest a-rollback-keeps-a-job-that-another-put-relies-on
  (clusters/with-nodes ["a"] kv/open kv/close
    (fn [{store "a"}]
      (let [queue (q/queue store :mail)]
        (put-and-roll-back! queue "alone" (fn []))
        (put-and-roll-back! queue "shared" #(q/put!! queue :job {:id "shared"}))
        (is (= {:ready 1, :delayed 0} (select-keys (q/stats queue) [:ready :delayed])))))))
