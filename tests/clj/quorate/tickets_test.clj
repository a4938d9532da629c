(ns quorate.tickets-test
  "The box office of examples/tickets: its rules, a failover in the middle of a payment, and its three processes."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.raft :as raft]
            [quorate.test :as qt]
            [tickets.duties :as duties]
            [tickets.main :as main]
            [tickets.office :as office]
            [tickets.provider :as provider]))

(set! *warn-on-reflection* true)

(defn- results
  "The status or the refusal of each entry, which is applied at the time before it."
  [& timed-entries]
  (->> (partition 2 timed-entries)
       (map-indexed vector)
       (reductions (fn [[state] [i [time-ms entry]]]
                     (office/apply-entry state entry {:index (inc i), :time-ms time-ms}))
                   [office/initial-state])
       rest
       (map (comp (some-fn :status :refused) second))))

(deftest a-hold-protects-its-seat-until-it-runs-out-and-entries-can-be-repeated
  (let [hold (fn [customer] {:op :hold, :seat 7, :customer customer, :for-ms 100})
        buy  (fn [customer] {:op :buy, :seat 7, :customer customer})]
    (is (= [:held :held :taken :not-held :not-held :held]
           (results 0 (hold "ann"), 1 (hold "ann"), 99 (hold "bob"), 99 (buy "bob")
                    100 (buy "ann"), 100 (hold "bob"))))
    (is (= [:held :paying :paying :taken nil nil :sold]
           (results 0 (hold "ann"), 1 (buy "ann"), 2 (buy "ann"), 500 (hold "bob")
                    501 {:op :settle, :payment 2, :approved? true}, 502 {:op :settle, :payment 2, :approved? false}
                    503 (buy "ann"))))
    (is (= [:no-such-seat :invalid :not-held :unknown-operation]
           (results 0 (assoc (hold "ann") :seat 0), 0 (hold nil), 0 (buy nil), 0 "rubbish")))))

(deftest the-next-leader-finishes-a-payment-and-ends-a-hold
  (with-open [payments (provider/stand-in)
              cluster  (clusters/start 3 (assoc office/machine :default-command-timeout 30000))]
    (let [charge! (provider/charger (:url payments))
          calls   (atom [])
          stuck   (promise)
          client  (qt/client cluster)]
      (doseq [server (qt/servers cluster)]
        (duties/start! (qt/node cluster server)
                       (fn [key payment]
                         (let [approved? (charge! key payment)]
                           (when (= 1 (count (swap! calls conj key)))
                             (deliver stuck server)
                             (Thread/sleep Long/MAX_VALUE))
                           approved?))))
      (doseq [[seat customer] {1 "ann", 2 "broke"}, op [:hold :buy]]
        (raft/submit!! client {:op op, :seat seat, :customer customer}))
      (qt/kill! cluster (deref stuck 60000 nil))
      (eventually #(zero? (:paying (raft/query!! client {:ask :totals}))))
      (raft/submit!! client {:op :hold, :seat 3, :customer "cat", :for-ms 200})
      (eventually #(= {:free 199999, :held 0, :paying 0, :sold 1} (raft/query!! client {:ask :totals})))
      (is (= [2 2 4] (take 3 @calls)) "the first payment was sent again, with the same key")
      (is (= {"2" {:seat 1, :customer "ann", :amount 40}} @(:charges payments)))
      (is (= [1] (raft/query!! client {:ask :seats-of, :customer "ann"}))))))

(deftest one-command-runs-three-processes-that-survive-a-crash
  (clusters/with-directory
   (fn [directory]
     (let [addresses #(zipmap ["a" "b" "c"] (clusters/free-addresses 3))]
       (main/run {:servers (addresses), :client-ports (addresses), :directory (str directory)}
                 (fn [execute]
                   (let [status #(:status (execute (pr-str %)))]
                     (eventually 120 #(= :held (status {:op :hold, :seat 7, :customer "ann"})))
                     (let [leader (eventually #(execute ":leader"))]
                       (is (= {:restarted leader} (execute (pr-str {:crash leader})))))
                     (eventually 120 #(#{:paying :sold} (status {:op :buy, :seat 7, :customer "ann"})))
                     (eventually 120 #(= :sold (status {:ask :seat, :seat 7})))
                     (is (= [{:seat 7, :customer "ann", :amount 40}] (vals (execute ":charges")))))))))))
