(ns quorate.console.screenshots
  "Captures every view of a real cluster, for review and for the manual."
  (:require [quorate.clusters :as clusters]
            [quorate.console.browser :as browser]
            [quorate.console.user :as user]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private quota-bytes (* 8 1024 1024))

(def ^:private views (mapv #(vector % %) ["overview" "data" "queues" "locks" "cluster"]))

(def ^:private details
  [["key" "data?keys=edn&key=[:orders+1002]"] ["queue" "queues?queue=mail"] ["log" "queues?log=:orders&keys=edn"]])

(defn- populate-mail! [store server]
  (let [mail (q/queue store "mail" {:attempts 10, :retry-ms 600000, :concurrency 4})
        put! #(q/put!! mail {:template :receipt, :to (str %2 "@example.com"), :order %1}
                       {:id (str "receipt-" %1), :key %2})]
    (put! 1001 "ada")
    (q/dead!! (q/take!! mail) "550 No such mailbox")
    (put! 1002 "grace")
    (user/fail-next-job! server (str "SocketTimeoutException: Read timed out after 30000 ms while waiting for the "
                                     "greeting of smtp-relay-2.eu-west.example.com:587; 16 of 16 connections in use"))
    (put! 1003 "alan")
    (api/call server "POST /_queues/mail/take?for=900&worker=mailer-7f9c")
    (q/put!! mail {:template :receipt, :order 1003} {:id "receipt-1003", :key "alan", :successor? true})
    (q/put!! mail {:template :shipped, :order 1002} {:id "shipped-1002", :key "grace"})
    (q/schedule!! mail "digest" {:template :digest} {:cron "0 3 * * *", :zone "Europe/Berlin"
                                                     :skip-if-unfinished? true})
    (q/schedule!! mail "bounces" {:template :bounces} {:every-ms 86400000})))

(defn- populate! [cluster store server]
  (doseq [k ["config/checkout" "config/search" "flags/dark-mode" "sessions/7f3a" "motd"]]
    (api/call server (str "PUT /" k) :body {:enabled true, :regions ["eu-west" "us-east"], :timeout-ms 2500}))
  (doseq [id (range 1001 1007)
          :let [order {:id id, :customer {:name "Ada Lovelace", :city "London"}, :placed (java.util.Date.)
                       :tags #{:gift}, :lines (vec (for [sku ["TEA-1" "CUP-7"]] {:sku sku, :count 2, :price 4.50M}))}]]
    (kv/put!! store [:orders id] order {:ttl-ms 5400000})
    (q/append!! (q/log store :orders {:keep {:count 1000}}) order))
  (with-open [reader (q/reader (q/log store :orders) :billing)]
    (into [] (take 2) reader))
  (populate-mail! store server)
  (doseq [[queue n] {"thumbnails" 140, :billing/invoices 12}]
    (run! deref (mapv #(q/put! (q/queue store queue) {:template :receipt, :order %}) (range n))))
  (q/pause!! (q/queue store :billing/invoices))
  (q/work! (q/queue store "thumbnails") (fn [_] (Thread/sleep 5000)) {:threads 4, :grace-ms 1})
  (let [{:keys [token]} (api/with-token server {:name "billing", :locks [":invoicing"]})]
    (doseq [client ["billing-1" "billing-2" "billing-3"]]
      (locks/acquire! (qt/client cluster {:this-server client, :token token})
                      :invoicing {:note "Monthly run", :timeout-ms 900000})))
  (api/call server "POST /_locks/migration?ttl=900&note=Schema 42")
  (dotimes [n 4]
    (api/call server (str "POST /_locks/exports?ttl=900&permits=3&note=host-" n)))
  (api/with-token server {:name "shop", :read ["config/" "flags/"], :queues ["mail"]}))

(defn- traffic! [store server]
  (dotimes [i 200]
    (dotimes [_ (+ 12 (long (* 8 (Math/sin (/ i 25.0)))))]
      (kv/put! store :visits i))
    (api/call server "PUT /motd" :body "Welcome")
    (dotimes [_ (rand-int 6)] (api/call server "GET /motd"))
    (Thread/sleep 250)))

(defn- mail-traffic!
  "Works while the queue's page is open, because its plot begins there."
  [store]
  (let [mail (q/queue store "mail")]
    (user/go! "queues?queue=mail")
    (dotimes [i 60]
      (dotimes [_ (+ 3 (long (* 2 (Math/sin (/ i 6.0)))))]
        (q/put!! mail {:template :welcome, :user i})
        (q/done!! (q/take!! mail)))
      (when (= 40 i)
        (q/put!! mail {:template :welcome, :user i})
        (q/dead!! (q/take!! mail) "452 Mailbox full"))
      (Thread/sleep 250))))

(defn- capture! [directory state routes]
  (doseq [[view route] routes]
    (user/go! route)
    (user/sees-no "Loading…")
    (Thread/sleep 700) ; for the plots
    (browser/screenshot! (str directory "/" state "-" view ".png"))))

(defn- capture-overview! [directory state]
  (browser/screen! 390 1900)
  (capture! directory (str state "-phone") [["overview" "overview"]])
  (browser/screen! 1280 1100)
  (capture! directory state [["overview" "overview"]]))

(defn- capture-filling! [directory store]
  (let [upload! #(kv/put!! store [:uploads %1] (byte-array (long (* %2 quota-bytes))))]
    (run! #(upload! % 0.21) (range 4))
    (user/sees "Quota nearly reached")
    (capture-overview! directory "filling")
    (upload! 4 0.21)
    (user/sees "Out of space.")
    (capture-overview! directory "full")
    (run! #(kv/delete!! store [:uploads %]) (range 5))
    (user/sees-no "Out of space")))

(defn capture-all! [directory]
  (with-open [cluster (clusters/start 3 (assoc user/patient :quota-bytes quota-bytes))]
    (let [store  (qt/node cluster "a")
          server (api/serve store :admin-token api/admin)
          shoot! (partial capture! directory)]
      (browser/screen! 1280 860)
      (user/open! server "overview")
      (shoot! "empty" views)
      (populate! cluster store server)
      (traffic! store server)
      (shoot! "busy" (concat views details))
      (mail-traffic! store)
      (browser/screen! 1280 1480)
      (shoot! "busy" [["jobs" "queues?queue=mail"]])
      (browser/screen! 1280 860)
      (user/go! "data?key=config/checkout")
      (user/press! "Edit" "Reformat")
      (shoot! "busy" [["editor" "data?key=config/checkout"]])
      (user/press! "Cancel" "Cluster and access" "New token")
      (shoot! "busy" [["token" "cluster"]])
      (user/press! "Cancel")
      (browser/screen! 390 1000)
      (shoot! "phone" (concat views details))
      (user/go! "overview")
      (capture-filling! directory store)
      (browser/screen! 1280 860)
      (browser/scheme! "dark")
      (qt/kill! cluster "c")
      (user/sees "Degraded")
      (shoot! "broken" [["degraded" "cluster"] ["degraded-overview" "overview"]])
      (qt/kill! cluster "b")
      (user/sees "No quorum")
      (shoot! "broken" (cons (first details) (reverse views)))
      (qt/kill! cluster "a")
      (user/sees "Server unreachable")
      (shoot! "broken" [["unreachable" "overview"]]))))

(defn -main [directory]
  (browser/with-browser #(capture-all! directory))
  (shutdown-agents))
