(ns quorate.console.overview-test
  "The overview in Chromium, while jobs fail and the store fills up."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.console.browser :as browser]
            [quorate.console.user :as user :refer [fill! go! hostile open! press! sees sees-no until value with-server]]
            [quorate.impl.queues.managing.attention :as attention]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(use-fixtures :once browser/with-browser)
(use-fixtures :each user/check-page)

(defn- fits-a-phone? []
  (try
    (browser/screen! 360 800)
    (until "all('main *').every(e => e.getBoundingClientRect().right <= innerWidth)")
    (finally (browser/screen! 1280 900))))

;; The overview said only "Healthy" while a queue failed every job, and retries looked like scheduled jobs.
(deftest queues-that-need-attention-are-marked
  (with-server [store server]
    (open! server "overview")
    (sees "No queues yet")
    (let [mail (q/queue store "mail" {:attempts 9, :retry-ms 3600000, :retry-max-ms 3600000})]
      (q/put!! mail :tomorrow {:delay-ms 86400000})
      (sees "Ready 0 In progress 0 Retrying 0 Delayed 1 Dead 0" "1 queue; none needs attention.")
      (testing "every job fails"
        (q/put!! mail :receipt)
        (user/fail-next-job! server "No route to host")
        (sees "Retrying 1 Delayed 1 Dead 0" "1 of 1 queue needs attention." "mail Jobs are failing 0 1 0"))
      (testing "dead letters count once, and the most urgent queues come first"
        (q/pause!! (q/queue store "archive"))
        (q/put!! mail :digest)
        (with-open [_ (q/work! (q/queue store :billing {:attempts 1}) (fn [_] (throw (IllegalStateException. "No"))))]
          (q/put!! (q/queue store :billing) 1)
          (q/dead!! (q/take!! mail) "No mailbox")
          (sees "Ready 0 In progress 0 Retrying 1 Delayed 1 Dead 2" "3 of 3 queues need attention."
                #"mail Jobs are failing Dead letters .* archive Paused")))
      (with-redefs [attention/no-worker-ms 0]
        (q/put!! (q/queue store hostile) 1)
        (sees (str hostile "\" No worker 1 0 0"))
        (is (fits-a-phone?)))
      (testing "a queue's page has the same verdict, and its letters have their stack traces"
        (press! ":billing")
        (sees "Jobs are failing No concurrency limit")
        (until "all('[aria-label=\"Dead letters\"] .prose').some(e => !e.click())")
        (sees "at quorate.console.overview_test")
        (press! "Close" "Overview" "mail")
        (sees "0 ready, 1 retrying, 1 delayed"))
      ;; They counted as ready jobs, and as dead ones for each queue that shared them.
      (testing "the letters of a shared dead-letter queue count once, as dead"
        (doseq [queue (map #(q/queue store % {:dead :failed}) ["sms" "push"])]
          (q/put!! queue 1)
          (q/dead!! (q/take!! queue) "No number"))
        (go! "overview")
        (sees "2 in :failed" "Ready 1 In progress 0 Retrying 1 Delayed 1 Dead 4"))
      (testing "a search does not list the default dead-letter queues"
        (q/put!! (q/queue store [:undead :dead]) 1)
        (go! "queues")
        (fill! :search "dead")
        (is (until "text('[aria-label=Queues] tbody th a') === '[:undead :dead]'"))))))

(deftest the-overview-says-what-it-leaves-out
  (with-server [store server]
    (run! deref (mapv #(q/pause! (q/queue store (format "q%03d" %))) (range 501)))
    (open! server "overview")
    (sees #"This covers only the first \d+ queues\." #"q009 Paused [^q]* And \d+ more\.")
    (sees-no "q010")))

;; The console showed no quota until it was reached, and then only "Degraded".
(deftest the-quota-is-shown-as-it-fills
  (with-open [cluster (qt/cluster 1 (assoc user/patient :quota-bytes (* 1024 1024)))]
    (let [store   (qt/node cluster "a")
          upload! #(kv/put!! store %1 (byte-array (* 1024 (long %2))))]
      (upload! :first 512)
      (open! (api/serve store) "overview")
      (sees #"Data and quota Disk a 512 KiB of 1 MiB \(50%\) [\d.,]+ .iB of")
      (is (< 0.5 (value "all('.usage progress')[0].position") 0.51))
      (sees-no "Quota nearly reached")
      (upload! :second 360)
      (sees "Cluster Degraded Quota nearly reached (a)" "a: Its data takes 85% of its quota of 1 MiB")
      (upload! :third 200)
      (sees "Out of space. Writes that add data are refused." "a out of space" "reached its quota of 1 MiB. Delete")
      (is (fits-a-phone?))
      (kv/delete!! store :first)
      (sees #"a 5\d\d KiB of 1 MiB")
      (sees-no "Out of space"))))

(deftest one-full-server-only-degrades-the-cluster
  (with-server [_ server]
    (open! server "overview")
    (sees "(no quota)")
    (let [voters  (for [name ["a" "b" "c"]] {:name name, :voter true})
          member  (fn [name status] {:name name, :reachable true, :status (assoc status :members voters)})
          full    {:out-of-space true, :problem "This server's data has reached its quota."}
          verdict (fn [b c & partitions]
                    (value "Object.values((await import('./_page/core/health.js')).health(args[0])).slice(1)"
                           {:name    "a", :leader "a", :partitions (vec partitions)
                            :members [(member "a" {}) (member "b" b) (member "c" c)]}))]
      (is (= ["Degraded" "Out of space (b); Its clock is 2.5 s ahead (c)"]
             (verdict full {:problem "Its clock is 2.5 s ahead. Correct it."})))
      (is (= "Out of space" (first (verdict full full))))
      (is (= ["b, c: This server's data has reached its quota."]
             (value "(await import('./_page/core/health.js')).problems(args[0])"
                    {:members [(member "c" full) (member "b" full)]})))
      (is (= "Out of space" (first (verdict full {} {:partition 1, :leader "b", :servers ["b"], :problems []})))))))
