(ns quorate.ring.own-store-test
  "A handler on somebody else's store, which has only the functions that the first release asked for."
  (:require [clojure.test :refer [deftest is]]
            [quorate.ring.handler :as handler]
            [quorate.ring.monitoring.metrics :as metrics]
            [quorate.ring.store :as store])
  (:import (java.util.concurrent CompletableFuture ForkJoinPool)))

(def ^:private stored
  "Has one key at revision 7; every guard but that revision fails."
  (reify store/Store
    (fetch [_ _ _] (CompletableFuture/completedFuture {:value (.getBytes "v"), :revision 7}))
    (transact [_ {guards :if}]
      (CompletableFuture/completedFuture {:succeeded? (every? #(= [:mod-revision 7] [(first %) (last %)]) guards)
                                          :revision 8}))
    (status [_] {})
    (metrics [_] nil)))

(deftest a-store-with-the-first-functions-suffices
  (let [handle (handler/handler {:store-now (constantly stored), :members #(CompletableFuture/completedFuture {})
                                 :report (constantly {})
                                 :registry (metrics/registry), :command-timeout-ms 5000
                                 :body-bytes-max 1000, :body-ms 5000
                                 :executor (ForkJoinPool/commonPool)})
        status (fn [method uri headers]
                 (let [answer (promise)]
                   (handle {:uri uri, :request-method method, :headers headers, :remote-addr "10.0.0.1"}
                           #(deliver answer %) #(deliver answer %))
                   (:status (deref answer 60000 nil))))]
    (is (= 200 (status :get "/_health" {})))
    (is (= 200 (status :get "/k" {})))
    (is (= 204 (status :delete "/k" {"if-match" "\"7\""})))
    (is (= 412 (status :delete "/k" {"if-match" "\"6\""})))))
