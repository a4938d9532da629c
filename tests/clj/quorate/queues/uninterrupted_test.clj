(ns quorate.queues.uninterrupted-test
  "Workers with `:interrupt? false`, whose handlers run to their end as they did in 0.3.0."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited errors-of fresh]]))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(defn- blocking-handler
  "Delivers `:began`, waits for `:resume`, and delivers how that `:ended`."
  []
  (let [[began resume ended] (repeatedly promise)]
    {:began began, :resume resume, :ended ended
     :f     (fn [job]
              (deliver began job)
              (deliver ended (try @resume
                                  (if (Thread/interrupted) :interrupted :finished)
                                  (catch InterruptedException _ :interrupted))))}))

(defn- causes [queue]
  (mapv (comp :cause ex-data) (errors-of queue)))

(deftest a-lost-job-is-reported-without-an-interrupt
  (doseq [[cause opts lose!] [[:revoked nil q/cancel!!] [:timeout {:within-ms 1000} (fn [_ _])]]
          :let [queue (fresh {:attempts 1})
                id    (q/put!! queue :job)
                {:keys [f began resume ended]} (blocking-handler)]]
    (with-open [_ (q/work! queue f (assoc opts :interrupt? false))]
      (let [job (awaited began)]
        (lose! queue id)
        (is (eventually 60 #(= [cause] (causes queue))))
        (is (not (q/held? job)))
        (deliver resume true)
        (is (= :finished (awaited ended)))))))

(deftest closing-still-interrupts-after-the-grace-period
  (let [{:keys [f began ended]} (blocking-handler)]
    (with-open [_ (q/work! (doto (fresh) (q/put!! :job)) f {:interrupt? false, :grace-ms 0})]
      (awaited began))
    (is (= :interrupted (awaited ended)))))
