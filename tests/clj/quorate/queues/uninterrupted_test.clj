(ns quorate.queues.uninterrupted-test
  "Workers with `:interrupt? false`, whose handlers run to their end as they did in 0.3.0."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.node.coordination :as coordination]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited errors-of fresh listed]]))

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
        (is (eventually #(= [cause] (causes queue))))
        (is (not (q/held? job)))
        (deliver resume true)
        (is (= :finished (awaited ended)))))))

(deftest closing-still-interrupts-after-the-grace-period
  (let [{:keys [f began ended]} (blocking-handler)]
    (with-open [_ (q/work! (doto (fresh) (q/put!! :job)) f {:interrupt? false, :grace-ms 0})]
      (awaited began))
    (is (= :interrupted (awaited ended)))))

(deftest a-job-outlasts-doubt-about-the-session-unless-its-handler-has-asked
  (let [[patient asking witness] (repeatedly #(assoc (blocking-handler) :queue (doto (fresh) (q/put!! :job))))
        runs  (atom [])
        start (fn [{:keys [queue f]} opts]
                (q/work! queue (fn [job] (swap! runs conj (:name queue)) (f job)) opts))]
    (with-open [^java.io.Closeable _ (start patient {:interrupt? false})
                ^java.io.Closeable _ (start asking {:interrupt? false})
                ^java.io.Closeable _ (start witness nil)]
      (run! (comp awaited :began) [patient asking witness])
      ;; A real outage that ends between the doubt and the expiry would depend on timing.
      (with-redefs [coordination/alive? (constantly false)]
        (is (= :interrupted (awaited (:ended witness))))
        (Thread/sleep 2000) ; for the periodic checks of the other queues
        (is (= [[] []] (map (comp causes :queue) [patient asking])))
        (is (false? (q/held? @(:began asking)))))
      (run! #(deliver (:resume %) true) [patient asking witness])
      (is (= [:finished :finished] (map (comp awaited :ended) [patient asking])))
      (is (eventually #(every? (comp empty? listed :queue) [patient asking])))
      (is (= [1 2] (map (comp (frequencies @runs) :name :queue) [patient asking]))))))
