(ns quorate.model.locks
  "The model of locks: once a holder has committed, no earlier holder commits again, and every waiter is served."
  (:require [quorate.data :as d]
            [quorate.locks :as l]
            [quorate.model.world :as w]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private names [:nightly :billing])
(def ^:private day-ms 86400000)

(defn- acquire!
  "Starts a holder that commits once when it gets the lock and again in a later step, when it may have lost it."
  [world {:keys [server lock]}]
  (let [{:keys [server store] :as process} (w/process world server)
        holder  (w/next-id! world)
        commit! (fn [grant]
                  (d/dosync [store {:while grant}]
                    (w/book! world process {:kind :lock, :lock lock, :holder holder, :token (:token grant)})))]
    (w/spawn! world {:role :holder, :server server, :lock lock}
              (fn [stop]
                (let [grant (l/acquire!! store lock {:timeout-ms day-ms})]
                  (try (commit! grant)
                       @stop
                       (commit! grant)
                       (finally (w/close! grant))))))))

(defn- lock!
  "Starts a holder that uses the Lock interface, and reenters the lock through a second object."
  [world {:keys [server lock]}]
  (let [{:keys [server store]} (w/process world server)]
    (w/spawn! world {:role :holder, :server server, :lock lock}
              (fn [stop]
                (let [before (w/sessions world)
                      outer  (doto (l/lock store lock) .lock)
                      inner  (l/lock store lock)]
                  (try (if (.tryLock inner)
                         (.unlock inner)
                         (w/check! world (not (and before (= before (w/sessions world)))) :lock-not-reentrant {}))
                       @stop
                       (finally (.unlock outer))))))))

(defn- observe! [world {:keys [server holder]}]
  (when-let [grant @(:canary (w/process world holder))]
    (let [store (doto (w/store world server) raft/sync)]
      (with-open [leader (l/leader store [:canary (:server (w/process world holder))])]
        (let [seen (:token @leader)]
          (when (l/held? grant)
            (w/expect! world :wrong-leader (:token grant) seen)))))))

(defn finish! [world]
  (w/stop-all! world {:role :holder})
  (doseq [lock  names
          [a b] (partition 2 1 (w/booked world {:lock lock}))]
    (w/check! world (or (= (:holder a) (:holder b)) (< (:token a) (:token b))) :two-owners-committed {:commits [a b]})))

(def steps
  [{:op :acquire, :weight 6, :run acquire!, :args {:lock names}}
   {:op :lock, :weight 2, :run lock!, :args {:lock names}}
   {:op :unlock, :weight 7, :run #(w/stop-oldest! %1 {:lock (:lock %2)}), :args {:lock names}}
   {:op :observe-leader, :weight 2, :run observe!, :args {:holder w/servers}}])
