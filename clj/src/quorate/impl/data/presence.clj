(ns quorate.impl.data.presence
  "Keeps this process's entry in `quorate.data/members` for as long as one of its references is open."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.node :as node]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.report :as report])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private ^:const retry-ms "Delay between attempts to rejoin or leave." 200)

(defn- write!
  "Stores the newest of the `registered` pairs `[ref entry]`, or deletes the entry if there is none. The lock keeps a
  rejoin from overtaking a leave."
  [{:keys [this-server] :as rt} registered]
  (locking registered
    (if-let [[ref entry] (peek @registered)]
      (swap! ref assoc this-server entry)
      @(change/commit! rt :leave [] [[:delete (keys/encode kv-op/typed-space [:quorate/members this-server])]]
                       (node/timeout-of rt nil)))))

(defn- reconcile!
  "Tries [[write!]] once, and keeps trying in the background while the cluster is unreachable."
  [rt registered]
  (let [retries (cache/part (cache/of rt) ::retries (fn [_] (atom 0)))
        n       (swap! retries inc)
        ;; Only the newest call is retried, so that retries do not pile up during an outage.
        retry!  (fn []
                  (background/later! rt retry-ms #(when (= n @retries)
                                                    (report/reported [rt :members] (reconcile! rt registered)))))]
    (when-not (node/closed? rt)
      (try
        (write! rt registered)
        (catch InterruptedException _
          (retry!)
          (.interrupt (Thread/currentThread)))
        (catch ExceptionInfo e
          (case (:error (ex-data e))
            (:raft/unavailable :raft/command-timeout :raft/overloaded :data/contended) (retry!)
            (when-not (errors/closed? e) (throw e))))))))

(defn join!
  "Registers this process with `note` and returns the reference; see `quorate.data/members`."
  [rt note]
  (let [registered (cache/part (cache/of rt) ::registered (fn [_] (atom [])))
        leave!     (fn [ref]
                     (let [[old new] (swap-vals! registered (partial filterv #(not (identical? ref (first %)))))]
                       (when-not (identical? (peek old) (peek new))
                         (reconcile! rt registered))))
        ref        (ref/ref-to rt :map :quorate/members
                               {:expiry {:while-alive? true}, :timeout-ms (node/timeout-of rt nil), :on-close leave!})
        absent?    #(not (contains? % (:this-server rt)))]
    (try
      (swap! registered conj [ref {:note note, :since @(apply subscription/barrier! (ref/inside ref))}])
      ;; A long pause also expires the entry, so restore it whenever it disappears.
      (add-watch ref :quorate.data/stay (fn [_ _ _ present]
                                          (when (absent? present)
                                            (reconcile! rt registered))))
      (write! rt registered)
      ref
      (catch Throwable t
        (.close ^Closeable ref)
        (throw t)))))
