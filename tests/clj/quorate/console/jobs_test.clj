(ns quorate.console.jobs-test
  "Explaining, finding and controlling jobs in Chromium."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.console.browser :as browser]
            [quorate.console.user :as user
             :refer [fill! go! hostile open! press! sees sees-disabled sees-no until value with-server]]
            [quorate.queues :as q]
            [quorate.ring.api :as api]))

(set! *warn-on-reflection* true)

(use-fixtures :once browser/with-browser)
(use-fixtures :each user/check-page)

(def ^:private day 86400000)

(defn- taken! [queue id & {:as opts}]
  (q/put!! queue {:to id} (assoc opts :id id))
  (q/take!! queue))

(defn- states [queue]
  (into {} (map (juxt :id :state)) (:jobs (q/jobs queue {}))))

(defn- tick! [& labels]
  (doseq [label labels]
    (until "usable('input').some(e => e.ariaLabel === args[0] && (e.focus(), e.click(), true))" (str "Select " label))))

(defn- lists
  "Asserts that the jobs on the page come to be exactly these."
  [& ids]
  (is (until "all('[aria-label=Jobs] tbody th').map(e => e.innerText.trim()).sort().join() === args[0]"
             (str/join "," (sort ids)))))

(defn- zone! [zone]
  (browser/devtools "Emulation.setTimezoneOverride" {"timezoneId" zone}))

(deftest a-queue-explains-its-jobs
  (with-server [store server]
    (let [queue (q/queue store "mail" {:attempts 5, :retry-ms day, :concurrency 3})
          clock "\\d\\d:\\d\\d:\\d\\d GMT\\+9"
          shows #(sees (re-pattern (apply str %&)))]
      (q/done!! (taken! queue "done"))
      (q/dead!! (taken! queue "dead" :key [:user 7]) "No mailbox")
      (q/put!! queue {:to "failing"} {:id "failing", :key hostile})
      (user/fail-next-job! server (str hostile "\nsecond line"))
      (q/put!! queue (repeat 30 :wraps) {:id "behind", :key hostile})
      (q/put!! queue 1 {:id "held"})
      (is (= 200 (api/status server (str "POST /_queues/mail/take?for=9000&worker=" hostile))))
      (q/put!! queue 2 {:id "held", :successor? true})
      (q/schedule!! queue "leap" 1 {:cron "0 3 29 2 *", :zone "Europe/Berlin", :skip-if-unfinished? true})
      (try
        (zone! "Asia/Tokyo")
        (open! server "queues?queue=mail")
        (sees "Concurrency limit: 3" "1 blocked" "Completed 1 Jobs" "Failed 2 Attempts"
              (str "behind Blocked by an earlier job with its key " hostile) "skips ticks"
              #"11:00:00 GMT\+9 \S+ 03:00:00 Europe/Berlin")
        (shows "dead No mailbox [^a-z]*" clock " \\[:user 7\\]")
        (shows "failing Retrying due in [^<]+" hostile " \\{:to \"failing\"\\} " hostile " [^a-z]*" clock)
        (shows "held In progress by " hostile "[^<]* since [^a-z]*" clock " \\([^)]+\\) has a successor")
        (finally (zone! "")))
      (testing "a wrapped payload starts on the first line of its row"
        (is (until "all('tr').filter(row => row.innerText.includes('behind')).some(row => {
                      const [id, payload] = ['code', '.preview'].map(s => all(s, row)[0].getBoundingClientRect());
                      return payload.height > 2 * id.height && Math.abs(payload.top - id.top) < 6;
                    })")))
      (press! hostile)
      (sees (str "Error of job failing " hostile " second line"))
      (press! "Close")
      (testing "the plot follows the totals"
        (is (until "all('.chart canvas').length && all('.chart')[0].ariaLabel.endsWith('at most 0/s')"))
        (q/done!! (taken! queue "later"))
        (is (until "!all('.chart')[0].ariaLabel.endsWith('at most 0/s')"))
        (is (= {"time_ms" [2000 4000], "completed" [5 nil], "failed" [1 nil]}
               (value "(await import('./_page/queues/throughput.js'))
                         .rates(args.map(([time_ms, completed, failed]) => ({ time_ms, completed, failed })))"
                      [0 10 1] [2000 20 3] [4000 0 0])))))
    (testing "by default, a job with a key outlasts the attempts of other jobs"
      (let [queue (q/queue store "keyed")]
        (q/done!! (taken! queue "done"))
        (run! #(q/put!! queue 1 {:id %, :key "ada"}) ["first" "second"])
        (doseq [delay-ms (conj (vec (repeat 29 0)) day)]
          (q/retry!! (q/take!! queue {:timeout-ms 60000}) {:delay-ms delay-ms, :reason "Bounced"}))
        (go! "queues?queue=keyed")
        (sees "Jobs are failing" "No dead letters." #"first Retrying .* Bounced [^a-z]* 30 " "second Blocked")))))

(deftest finding-jobs
  (with-server [store server]
    (let [queue     (q/queue store "mail")
          generated (str "#" (q/put!! queue 0))
          many      (mapv #(str "m" %) (range 30))]
      (doseq [[id k] [["ada" "ada"] ["a2" "ada"] ["ben" [:user 7]] ["[open" "ben"]]]
        (q/put!! queue 1 {:id id, :key k}))
      (run! #(q/put!! queue 1 {:id %, :key "many"}) many)
      (open! server "queues?queue=mail")
      (doseq [[text ids] [["ada" ["ada" "a2"]] [generated [generated]] ["ben" ["ben" "[open"]] ["[:user 7]" ["ben"]]
                          [(subs generated 1) [generated]] ["[open" ["[open"]] ["many" (take 25 many)]]]
        (fill! :search text)
        (apply lists ids))
      (press! "Next")
      (apply lists (drop 25 many))
      (fill! :search "ada", :state "blocked")
      (lists "a2")
      (fill! :state "", :search "nobody")
      (sees "No job has exactly this ID or key."))))

(deftest acting-on-several
  (with-server [store server]
    (let [queue (q/queue store "mail")]
      (run! #(q/dead!! (taken! queue %) "Failed") ["x" "y" "z"])
      (run! #(q/put!! queue 1 {:id %, :delay-ms day}) ["d" "b" "c" "a"])
      (open! server "queues?queue=mail")
      (sees-disabled "Delete selected jobs" "Select some jobs")
      (tick! "job d" "job a")
      (testing "the selection and the focus follow a row that moves"
        (q/reschedule!! queue "d" {:delay-ms 0})
        (sees #"a Delayed .* d Ready")
        (is (= ["Select job a" true] (value "[document.activeElement.ariaLabel, document.activeElement.checked]"))))
      (press! "Run now selected jobs")
      (sees "Ended the delay of 1 of 2 jobs." "d: The job is not delayed." "1 selected")
      (is (= ["Select job d"] (value "all('tbody :checked').map(e => e.ariaLabel)")))
      (press! "Run now job b")
      (sees "b Ready")
      (is (= {"a" :ready, "b" :ready, "c" :delayed, "d" :ready} (states queue)))
      (tick! "job a" "job b")
      (q/cancel!! queue "a")
      (sees "3 selected, 1 not shown")
      (press! "Delete selected jobs" "Cancel" "Delete selected jobs")
      (sees "Delete 3 jobs? d, a, b.")
      (is (= 3 (count (states queue))))
      (press! "Delete")
      (sees "Deleted 2 of 3 jobs." "a: The job is no longer in the queue.")
      (is (= {"c" :delayed} (states queue)))
      (press! "Clear selected jobs")
      (sees-no "selected")
      (testing "dead letters"
        (q/put!! queue 1 {:id "y"})
        (tick! "all letters on this page" "letter z")
        (press! "Retry selected letters")
        (sees "Retried 1 of 2 letters." "y: Not requeued.")
        (press! "Delete selected letters" "Delete")
        (sees "Deleted 1 letter.")
        (is (= #{"c" "x" "y"} (set (keys (states queue)))))
        (is (= ["z"] (map (comp :id :value) (:jobs (q/jobs (q/dead-letters queue) {}))))))
      (testing "a double click acts once"
        (q/schedule!! queue "tick" 1 {:cron "0 3 29 2 *"})
        (sees "Depth 3" "0 3 29 2 *")
        (user/click! "Run now schedule tick" 1)
        ;; The new row moves the buttons below it.
        (is (until "all('[aria-label=Jobs] tbody tr').length === 4"))
        (sees "Depth 4")
        (user/click! "Run now schedule tick" 2)
        (user/click! "Retry letter z" 2)
        (is (= [4 1] ((juxt :count :dead) @queue))))
      (testing "a queue or log that does not exist is not shown as an empty one"
        (q/put!! (q/queue store :post) 1)
        (go! "queues?queue=post")
        (sees "There is no such queue: post. Did you mean :post?")
        (run! sees-no ["Active" "Pause" "Schedules"])
        (press! ":post")
        (sees "Depth 1")
        @(q/delete! (q/queue store :post))
        (value "controls('Pause queue')[0]?.click()")
        (sees "There is no such queue: :post.")
        (until "!document.body.hasAttribute('data-busy')")
        (is (= [] (:queues (api/data server "GET /_queues?keys=edn&contains=post"))))
        (go! "queues?log=post")
        (sees "There is no such log: post.")))))

(deftest pausing-and-running-schedules
  (with-server [store server :admin-token api/admin]
    (let [queue (q/queue store :app/mail)
          route "queues?queue=:app/mail&keys=edn"]
      (q/put!! queue 1 {:id "later", :delay-ms day})
      (q/schedule!! queue "../digest" 1 {:cron "0 3 29 2 *", :skip-if-unfinished? true})
      (open! server route)
      (press! "Pause queue")
      (sees "No job starts until")
      (is (:paused? (q/stats queue)))
      (browser/keys! :enter)
      (sees "Resumed :app/mail." "Active")
      (is (not (:paused? (q/stats queue))))
      (press! "Run now schedule ../digest")
      (sees "Enqueued a job of schedule ../digest.")
      (press! "Run now schedule ../digest")
      (sees "its previous job is still in the queue")
      (is (= 1 (:ready (q/stats queue))))
      (q/pause!! queue)
      (go! "queues")
      (sees ":app/mail Paused")
      (testing "a worker's token is offered none of this"
        (is (= 200 (api/status server "POST /_locks/nightly?ttl=9000")))
        (press! "Sign out")
        (user/sign-in! (:token (api/with-token server {:consume_queues [":app/mail"], :locks ["nightly"]})))
        (go! route)
        (sees "Paused" "later Delayed" "../digest")
        (is (= [] (value "all('main [type=checkbox], main button:not(.preview, [aria-disabled=true])')
                            .map(e => e.outerHTML)")))
        (run! sees-no ["Run now" "Resume"])
        (go! "locks")
        (sees "nightly HTTP client")
        (sees-no "Release")))))
