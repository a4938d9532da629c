(ns quorate.impl.queues.workers.registry
  "Shows operators who works on a queue: each `work!` keeps an ephemeral key. Delivery never depends on it."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.config :as config]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private check-ms "How soon a key is restored after its session expired, or a failed write is retried." 5000)

(defn- write! [{:keys [rt timeout-ms]} write]
  (futures/attempt #(entries/submit! rt :workers [] [write] timeout-ms)))

(defn- continue? [{:keys [rt]} failure]
  (some-> failure (log/debug "Failed to update the list of a queue's workers."))
  (not (or (node/closed? rt) (entries/rejected? failure))))

(defn- deregister! [queue k ^CompletableFuture gone]
  (futures/on-complete! (write! queue [:delete k])
                        (fn [_ failure]
                          (if (and failure (continue? queue failure))
                            (background/later! (:rt queue) check-ms #(deregister! queue k gone))
                            (.complete gone nil)))))

(defn- maintain!
  "Runs one step at a time, so that a put cannot overtake the final delete. `state` has `:stopped?`, and the `:pause`
  between steps."
  [{:keys [rt] :as queue} k value state ^CompletableFuture gone]
  (futures/on-complete!
   (futures/then (futures/attempt #(layout/read! queue :local k))
                 #(when-not (:value %) (write! queue [:put k value {:while-alive? true}])))
   (fn [_ failure]
     (if-not (continue? queue failure)
       (.complete gone nil)
       (let [pause (CompletableFuture.)]
         (futures/on-complete! pause (fn [_ _]
                                       (if (:stopped? @state)
                                         (deregister! queue k gone)
                                         (maintain! queue k value state gone))))
         (if (:stopped? (swap! state assoc :pause pause))
           (.complete pause nil)
           (runner/cancel-with! pause (background/later! rt check-ms #(.complete pause nil)))))))))

(defn register!
  "Registers `threads` workers in the background. Returns an idempotent function that deregisters them, and
  returns a future of that."
  [{:keys [rt] :as queue} threads]
  (let [state (atom {})
        gone  (CompletableFuture.)]
    (maintain! queue (entries/key-bytes (queue-keys/worker (:name queue) (random-uuid)))
               (codec/encode {:server (config/server-text (:this-server rt)), :threads threads})
               state gone)
    (fn []
      (some-> ^CompletableFuture (:pause (swap! state assoc :stopped? true)) (.complete nil))
      gone)))

(defn- registration
  "Any client of the queue can write these keys, which must not break the listing of other queues."
  [{:keys [value]}]
  (try
    (let [{:keys [server threads]} (codec/decode value)]
      {:server (str server), :threads (int threads)})
    (catch RuntimeException e
      (log/debug e "Skipping an invalid worker registration."))))

(defn processes
  "The `:processes` that work on `queue`, each with `:server` and `:threads`, and whether there are `:more?`. Blocks."
  [queue]
  (let [prefix (entries/prefix-bytes (queue-keys/worker (:name queue)))
        others (kv-op/others kv-op/encoded prefix)
        page   @(layout/page! queue :local prefix nil)
        found  (keep registration (remove #(and others (kv-op/begins-with? (:key %) others)) (:entries page)))]
    {:processes (vec (for [[server all] (sort-by key (group-by :server found))]
                       {:server server, :threads (transduce (map :threads) + all)}))
     :more?     (:more? page)}))
