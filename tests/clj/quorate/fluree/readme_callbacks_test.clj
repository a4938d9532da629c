(ns quorate.fluree.readme-callbacks-test
  "What the callback of `new-entry` gets for a failure, in each of fluree/raft's conventions."
  (:require [clojure.test :refer [are deftest is]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private readme {:state-machine (fn [_ _] true), :send-rpc-fn (fn [_server _message _callback])})

(defn- without-quorum
  "Returns `(f node)`, for a node whose peers never start."
  [config f]
  (clusters/with-directory
   (fn [directory]
     (with-open [node (raft/start (merge {:this-server "a", :servers ["a" "b" "c"], :log-directory directory
                                          :log-bytes clusters/log-bytes}
                                         config))]
       (f node)))))

(defn- passed [node]
  (let [got (promise)]
    (raft/new-entry node :entry #(deliver got %) 50)
    (deref got 60000 ::nothing)))

;; The README's `(if success? ...)` took the ex-info for a success.
(deftest a-program-that-follows-the-readme-gets-false-for-a-failure
  (let [errors (atom [])]
    (without-quorum (assoc readme :error-fn #(swap! errors conj %))
                    (fn [node]
                      (is (false? (passed node)))
                      (let [{:keys [where error]} (eventually #(first @errors))]
                        (is (= :new-entry where))
                        (is (= (:error (ex-data error)) (error-of (raft/submit!! node :entry {:timeout-ms 50})))))))))

(deftest other-programs-get-the-exception
  (are [config] (ex-data (without-quorum config passed))
    (assoc readme :send-rpc-fn (fn [_state _server _operation _data _callback]))
    (assoc readme :compat :strict, :forward? true)
    (-> readme (dissoc :state-machine) (assoc :reducer (fn [state _ _] [state true])))))
