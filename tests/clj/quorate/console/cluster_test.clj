(ns quorate.console.cluster-test
  "The overview and the cluster view in Chromium, while servers fail."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.console.browser :as browser]
            [quorate.console.user :as user
             :refer [fill! go! open! press! sees sees-disabled sees-no until value with-server]]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.ring.api.console :as console]
            [quorate.spi :as spi]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(use-fixtures :once browser/with-browser)
(use-fixtures :each user/check-page)

(deftest a-cluster-loses-its-servers
  (with-open [cluster (clusters/start 3 user/patient)]
    (let [old           (qt/until-leader cluster 120000)
          [own, failed] (remove #{old} (qt/servers cluster))
          server        (api/serve (qt/node cluster own) :admin-token api/admin)]
      (api/call server "PUT /colour" :body "blue")
      (api/call server "POST /_txn" :body {:then [{:put "100%//a", :value "awkward"}]})
      (open! server "overview")
      (sees "3 of 3" "1 more server may fail" (str "Version " spi/version) #"Events .*term \d")
      (testing "both axes are labelled"
        (browser/js "const canvas = CanvasRenderingContext2D.prototype, { fillText } = canvas;
                     window.labels = [];
                     canvas.fillText = function (...all) { labels.push(all[0]); fillText.apply(this, all); }")
        (is (until "[/^0 ms$/, /^0\\/s$/, /^\\d\\d:\\d\\d/].every(form => labels.some(label => form.test(label)))")))
      (press! "Cluster and access")
      ;; On a busy machine, an election may have come first.
      (until "controls(args[0]).some(e => e.ariaDisabled ? e.title.includes('already') : !e.click())" (str "Lead " own))
      (value "controls('Lead')[0]?.click()")
      (sees-disabled (str "Lead " own) "already the leader")
      (testing "one server is down"
        (qt/kill! cluster failed)
        (sees "Degraded" (str failed " unreachable – – – – – –"))
        (sees-disabled (str "Lead " failed) "unreachable")
        (sees-disabled (str "Remove " old) "would not form a quorum")
        (press! (str "Replace " failed))
        (is (= "" (value "usable('select')[0].value")) "no old member is proposed")
        (fill! :by old)
        (press! "Replace")
        (sees "The server advises against this")
        (press! "Cancel" "Overview")
        (sees "2 of 3" "Failure tolerance 0" (str failed ": Unreachable")
              (re-pattern (str "Cluster Degraded [^:]*Unreachable \\(" failed "\\)")))
        (press! "Cluster and access" (str "Remove " failed) "Remove")
        ;; The server asks again if the third member was slow to report.
        (until "text('#toast').includes('Removed') || controls('Continue anyway')[0]?.click()")
        (is (eventually 120 #(= #{own old} (set (map :name (:members (raft/status (qt/node cluster own)))))))))
      (testing "no quorum"
        (qt/kill! cluster old)
        (sees "No quorum. Writes fail" "quorate recover")
        (go! "overview")
        (sees (str old ": Unreachable; restart it."))
        (go! "data?key=100%25//a")
        (sees "awkward")
        (go! "data?key=colour")
        (sees "blue")
        (sees-disabled "Edit" "no leader"))
      (testing "no server"
        (qt/kill! cluster own)
        (sees "Server unreachable" "Last update" "blue")
        (sees-disabled "Delete" "unavailable")
        (is (value "document.title.startsWith('(!)')"))))))

(deftest partitions-lose-their-leaders
  (with-open [cluster (clusters/start 2 (assoc user/patient :replicas 2, :raw-split-at ["<b>m"]))]
    (let [server (api/serve (qt/node cluster "a") :admin-token api/admin)]
      (doseq [k ["1st" "last"]]
        (is (= 201 (api/status server (str "PUT /" k) :body "v"))))
      (open! server "data")
      (sees "1st last")
      (go! "cluster")
      (sees "<b>m")
      (sees-disabled "Unpin partition 1" "not pinned")
      (sees-no "joining")
      (press! "Move partition 1" "Move")
      (sees #"Moved partition 1|are moving")
      (press! "Unpin partition 1" "Unpin")
      (sees-disabled "Unpin partition 1" "not pinned")
      (qt/kill! cluster "b")
      (sees #"No quorum. No leader for (\d) of \1 partitions: their keys are unavailable")
      (run! #(sees-disabled % "no leader") ["Lead a" "Remove b" "Replace b" "Move partition 1" "Download backup"]))))

(deftest a-stall-is-shown-while-it-lasts
  (with-open [cluster (clusters/start 3 (assoc user/patient :replicas 3, :raw-split-at ["m"]))]
    (let [server (api/serve (qt/node cluster "a") :admin-token api/admin)
          more   (atom {:stalled-partitions [2], :fsync {:recent-us 900, :pending-us 7000000}
                        :snapshot-transfers [{:server "<b>c", :sent-bytes 1024, :total-bytes 4096}]})
          status spi/status]
      ;; The engine's tests show that a stalled disk gives such a status.
      (with-redefs [spi/status #(merge (status %) @more)]
        (open! server "overview")
        (sees "Cluster Disk stalled" "Failure tolerance 0" "partitions are stalled or failing: 2.")
        (is (value "!/healthy/i.test(text('body')) && document.title.startsWith('(!)')"))
        (go! "cluster")
        (sees "7,000 ms" "a stalled" "a is sending a snapshot to <b>c: 1 KiB of 4 KiB.")
        (reset! more {:fsync {:last-us 654000, :recent-us 900, :pending-us 0}})
        (sees "0.9 ms")
        (is (until "!text('body').includes('stalled')"))))))

;; It announced an outage, because no leader speaks to a removed server.
(deftest a-removed-server-says-so
  (with-open [cluster (clusters/start 3 user/patient)]
    (let [[server & others] (mapv #(api/serve (qt/node cluster %) :admin-token api/admin) ["a" "b" "c"])]
      (open! server "cluster")
      (press! "Remove a")
      (sees "the server that shows you this console" "failure tolerance will be 0")
      (press! "Remove")
      (until "text('#banner').includes('removed') || controls('Continue anyway')[0]?.click()")
      (sees "Server removed. This server was removed" "a (this one) not a member")
      (is (until "all('#banner a').map(a => a.origin).join() === args[0].join()" (mapv :url others)))
      (sees-disabled "Remove b" "This server was removed")
      (go! "overview")
      (sees "a: This server was removed from the cluster")
      (is (value "!/No quorum|no leader|3 of 3|already failing/.test(text('#banner, .tiles, .empty'))")))))

(deftest zones-are-shown-with-what-their-loss-would-stop
  (with-open [cluster (qt/cluster 1 (assoc user/patient :zone "<b>east"))]
    (open! (api/serve (qt/node cluster "a")) "overview")
    (sees "The voters are in 1 zone: <b>east.")
    (is (until "text('[aria-label=Zones] .notice')"))
    (sees-no "survives the loss of any one")
    (go! "cluster")
    (sees "Role Zone" "leader <b>east")))

(deftest an-admin-token-need-not-be-ascii
  (with-server [_ server :admin-token "пароль-администратора"]
    (open! server "cluster")
    (sees "ADMIN_TOKEN")))

(deftest a-store-is-split-after-a-confirmation
  (with-server [store server :admin-token api/admin]
    (open! server "cluster")
    (press! "Split")
    (fill! :at "<b>m")
    (press! "Split")
    (sees "What will differ")
    (is (not (spi/partitioned? store)))
    (press! "Split anyway")
    (sees "<b>m the end")
    (go! "overview")
    (sees "took over from partition 1 at \"<b>m\".")
    (sees-no "#x")
    (is (= [0.25 true]
           (value "[(await import('./_page/cluster/splits.js')).splitProgress(args[0])]
                     .flatMap(e => [e.querySelector('progress').position, e.textContent.includes('partition 2')])"
                  {:partition 2, :key "m", :phase "copying", :copied-bytes 1, :total-bytes 4})))))

(deftest a-reducer-under-a-prefix-without-uplot
  (with-redefs [console/uplot (constantly nil)]
    (with-open [cluster (qt/cluster 1 (assoc user/patient :reducer (fn [state _ _] [state nil])))]
      (open! (api/serve (qt/node cluster "a") :prefix "/ops/raft") "overview")
      (sees "1 of 1" "add org.webjars.npm:uplot" #"Writes \d")
      (doseq [route ["data" "queues" "locks"]]
        (go! route)
        (sees "runs its own state machine"))
      (sees "No JVM clients")
      (testing "losing the network, and recovering"
        (browser/command "/chromium/network_conditions" {"network_conditions" {"offline" true, "latency" 0
                                                                               "throughput" -1}})
        (try (sees "Server unreachable")
             (finally (browser/command "/chromium/network_conditions"
                                       {"network_conditions" {"latency" 0, "throughput" -1}})))
        (is (until "!text('#banner')"))))))

(deftest files-events-and-rare-problems
  (with-server [_ server :admin-token api/admin]
    (doseq [[path status] {"page.js" 200, "page.css" 200, "vendor/uplot.js" 200, "missing.js" 404
                           "..%2Fring.clj" 401, "core%2F..%2Fpage.js" 401}]
      (is (= status (api/status (dissoc server :token) (str "GET /_page/" path))) path))
    (open! server "cluster")
    (testing "the policy keeps strings from being parsed as HTML"
      (is (= "TypeError" (browser/js "try { document.body.innerHTML = '<b>' } catch (e) { return e.name }")))
      (is (eventually #(seq (browser/errors)))))
    (is (= [["n1 took 7.5 ms" 2] ["n2 took 900 ms" 1]]
           (value "(await import('./_page/overview/events.js')).fold(args.map(text => ({ text })))
                     .map(repeats => [repeats[0].text, repeats.length])"
                  "n1 took 900 ms" "n2 took 900 ms" "n1 took 7.5 ms")))
    (is (= ["x: It belongs to another cluster, 0a." "a: Its disk has only 1 B of 100 B left; free some space."
            "c: Its state differs from the majority's; replace its data." "a, partition 1, 2: Full."]
           (value "(await import('./_page/core/health.js')).problems(args[0])"
                  {:foreign    [{:name "x", :cluster-id "0a"}]
                   :members    [{:name   "a", :reachable true
                                 :status {:diverged [{:server "c"}], :disk {:free-bytes 1, :total-bytes 100}}}]
                   :partitions (for [n [1 2]] {:partition n, :problems [{:server "a", :problem "Full."}]})})))))
