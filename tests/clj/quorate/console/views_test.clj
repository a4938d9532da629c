(ns quorate.console.views-test
  "Queues, logs, locks and tokens in Chromium, and every view wherever the console can be served."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters]
            [quorate.console.application :as application]
            [quorate.console.browser :as browser]
            [quorate.console.nginx :as nginx]
            [quorate.console.user :as user
             :refer [fill! go! hostile open! press! sees sees-disabled sees-no until value with-server]]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.ring :as ring]
            [quorate.ring.api :as api]
            [quorate.skips :as skips]
            [quorate.test :as qt]
            [quorate.tls-test :as tls-test]))

(set! *warn-on-reflection* true)

(use-fixtures :once browser/with-browser)
(use-fixtures :each user/check-page)

(defn- bury! [queue id]
  (q/put!! queue {:to id} {:id id})
  (q/dead!! (q/take!! queue) hostile))

(deftest queues-and-logs
  (with-server [store server]
    (open! server "queues")
    (sees "No queues yet" "No logs yet")
    (let [queue (q/queue store :app/mail)
          log   (q/log store hostile {:keep {:count 100}})
          ids   #(set (map :id (:jobs (q/jobs queue {}))))]
      (run! #(bury! queue %) ["ada" "ben" "cy"])
      (q/put!! queue hostile {:id "new"})
      (q/schedule!! queue "digest" 1 {:every-ms 3600000, :start-at (java.time.Instant/parse "2099-01-01T00:00:00Z")})
      (run! deref (mapv #(q/append! log {:n %}) (range 30)))
      (with-open [reader (q/reader log :billing)]
        (into [] (take 2) reader))
      (with-open [_ (q/work! (q/queue store "idle" {:attempts 3}) identity {:threads 2})]
        (q/put!! (q/queue store "idle") 1)
        (sees #":app/mail Jobs are failing (No worker )?1 1 0 0 0 0 \d[\d mins]+ 0 3" "idle 0 0 0 0 0 0 – 2 0 1 0"
              (re-pattern (str hostile "\" 30 .* 1 28"))))
      (press! ":app/mail" "{:to \"ada\"}")
      (sees (str "Job ada of :app/mail " hostile) "digest every 1 h")
      (press! "Close" "Retry letter ada")
      (sees "Requeued 1 job.")
      (is (= #{"new" "ada"} (ids)))
      (press! "Purge all" "Cancel" "Delete letter ben" "Delete")
      (sees "Deleted the dead letter.")
      (press! "Purge all" "Purge all")
      (sees "Purged 1 dead letter." "No dead letters.")
      (press! "Delete job new" "Delete")
      (sees "Deleted the job.")
      (is (= #{"ada"} (ids)))
      (press! "Purge queue" "Purge queue")
      (sees "Purged 1 job.")
      (bury! queue "di")
      (press! "Retry all" "Retry all")
      (sees "di Ready")
      (press! "Queues" (pr-str hostile))
      (sees ":billing 28" "{:n 0}")
      (press! "Next")
      (sees-disabled "Next" "last page")
      (press! "Delete reader :billing" "Delete")
      (sees "No durable readers."))))

(deftest locks-and-clients
  (with-open [cluster (qt/cluster 1 user/patient)]
    (let [store  (qt/node cluster "a")
          server (api/serve store :admin-token api/admin)]
      (qt/client cluster {:this-server "billing-1"})
      (with-open [^java.lang.AutoCloseable _ (locks/acquire!! store "nightly" {:note hostile})]
        (is (= 202 (api/status server "POST /_locks/nightly?ttl=9000&note=backup")))
        (open! server "locks")
        (sees (re-pattern (str "nightly a since .*" hostile " HTTP client .* since .* backup \\d+"))
              "HTTP client (token ADMIN_TOKEN, from 127.0.0.1)"
              #"billing-1 127.0.0.1:\d+ a"))
      (sees #"nightly HTTP client .* Nobody")
      (testing "an admin releases a stuck lock, but not whoever holds it by then"
        (let [holder #(first (:holders (api/data server "GET /_locks/nightly")))]
          (press! "Release lock nightly")
          (is (= 202 (api/status server "POST /_locks/nightly?ttl=9000&note=next")))
          (is (= 204 (api/status server (str "DELETE /_locks/nightly?fencing_token=" (:token (holder))))))
          (press! "Release")
          (sees "no holder or waiter with this fencing token" "next Nobody")
          (is (= "next" (:note (holder))))
          (press! "Release lock nightly" "Release")
          (sees "Released lock nightly." "No lock is held.")
          (is (nil? (holder)))))
      ;; Holders and buttons were separate stacks, so the button beside one holder evicted another.
      (testing "each holder of a semaphore has its own row"
        (doseq [n (range 1 6)]
          (is (= 200 (api/status server (str "POST /_locks/exports?ttl=9000&permits=5&note=host-" n)))))
        (sees "host-5")
        (until "all('tr').filter(row => row.innerText.includes('host-2')).some(row => !all('button', row)[0].click())")
        (is (until "/from 127.0.0.1.*host-2/.test(text('dialog'))"))
        (press! "Release")
        (sees "Released lock exports")
        (is (= ["host-1" "host-3" "host-4" "host-5"]
               (map :note (:holders (api/data server "GET /_locks/exports")))))))))

(defn- created-token! []
  (press! "Create")
  (let [secret (until "all('[name=secret]')[0]?.value")]
    (browser/devtools "Browser.grantPermissions" {"permissions" ["clipboardReadWrite" "clipboardSanitizedWrite"]})
    (sees "Sign out")
    (press! "Copy")
    (sees "Copied.")
    (is (= secret (value "navigator.clipboard.readText()")))
    (press! "Close")
    secret))

(defn- check-backup []
  (clusters/with-directory
    (fn [directory]
      (browser/devtools "Browser.setDownloadBehavior" {"behavior" "allow", "downloadPath" (str directory)})
      (sees "No backup is on record")
      (press! "Download backup")
      (sees "Last backup: ")
      (let [file (io/file directory (until "text('#toast').match(/quorate-\\d+.backup/)?.[0]"))]
        (is (clusters/eventually 120 #(= [true] (map :ok? (backup/verify (str file))))))))))

(deftest every-view-respects-the-token
  (with-server [store server]
    (doseq [line ["PUT /public/a" "PUT /secret/a" "POST /_queues/secret" "POST /_logs/secret"
                  "POST /_locks/secret?ttl=9000"]]
      (api/call server line :body "classified"))
    (kv/put!! store [:orders 1] :open)
    (kv/put!! store [:secret 1] :classified)
    (bury! (q/queue store "mail") "ada")
    (open! server "cluster")
    (sees-disabled "Remove a" "only voter")
    (press! "New token")
    (fill! :name "ops")
    (let [admin (created-token!)
          _     (do (sees "ops (yours)")
                    (press! "New token")
                    (fill! :name "shop")
                    (press! "Create")
                    (sees "Without a grant")
                    (user/grant! :read "public/ ")
                    (press! "Create")
                    (sees "\"public/ \" begins or ends with a space")
                    (doseq [[kind target] [[:read "public/"] [:read "_queues/mail"] [:write "inbox/"] [:locks hostile]]]
                      (user/grant! kind target)
                      (press! "Add grant"))
                    (user/grant! :read_edn "[:unclosed")
                    (press! "Create")
                    (sees "Invalid EDN")
                    (user/grant! :read_edn "[:orders]"))
          shop  (created-token!)]
      (sees hostile)
      (sees-disabled "Revoke ops" "last admin token")
      (check-backup)
      (go! "data?key=secret/a")
      (sees "classified")
      (press! "Sign out")
      (doseq [[token message] {"wr ong" "copy it again", "wrong" "has been revoked"}]
        (fill! :token token)
        (press! "Sign in")
        (sees message))
      (user/sign-in! shop)
      (sees "is not allowed")
      (sees-no "classified")
      (press! "public/" "a")
      (sees-disabled "Edit" "read-only")
      (press! "[:orders]" "1")
      (sees ":open")
      (sees-disabled "Delete" "read-only")
      (press! "New key")
      (fill! :key "inbox/1")
      (press! "Save")
      (sees "Saved inbox/1")
      (doseq [[route text] [["data" "public/"] ["overview" "1 of 1 queue needs attention"]
                            ["queues" #"mail.*no logs that your token"]
                            ["locks" #"No lock that your token.*requires an admin"] ["cluster" "Your token, shop"]]]
        (go! route)
        (sees text)
        (sees-no "secret"))
      (run! #(sees-disabled % "admin token") ["Remove a" "Download backup" "New token"])
      (go! "queues?queue=mail")
      (run! #(sees-disabled % "read-only") ["Retry letter ada" "Purge all" "Retry all"])
      (testing "a disabled button only explains itself"
        (value "controls('Purge all')[0].click()")
        (is (until "text('#toast').includes('read-only') && !all('dialog').length")))
      (testing "a revocation closes the dialogs"
        (let [brief (api/with-token (assoc server :token admin) {:name "brief", :queues ["mail"]})]
          (press! "Sign out")
          (user/sign-in! (:token brief))
          (press! "{:to \"ada\"}")
          (sees "Job ada of")
          (is (= 204 (api/status (assoc server :token admin) "DELETE /_tokens/brief")))
          (sees "has been revoked")
          (user/sees-no-dialog)))
      (go! "cluster")
      (user/sign-in! admin)
      (press! "Revoke shop" "Revoke")
      (sees "Revoked shop.")
      (is (= 401 (api/status (assoc server :token shop) "GET /public/a")))
      (testing "the last token takes a second confirmation"
        (press! "Revoke ops" "Revoke")
        (sees "This is the last token")
        (press! "Continue anyway")
        (sees "No tokens yet")))))

(defn- check-every-view []
  (doseq [[route text] [["data" "a/"] ["data?key=a/b" "Revision"] ["queues" ":app/mail"] ["queues?log=events" "wide"]
                        ["queues?queue=:app/mail&keys=edn" "Retry all"] ["locks" "HTTP client"]
                        ["cluster" "ADMIN_TOKEN (yours)"] ["overview" #"1 of 1.*needs attention"]]]
    (go! route)
    (sees text)
    (is (until "all('main :not(pre *), nav a').every(e => e.getBoundingClientRect().right <= innerWidth)") route))
  (is (until "all('canvas').length === 4 && getComputedStyle(all('nav')[0]).display === 'flex'")))

(defn- check-console [server url]
  (open! (assoc server :url url) "data")
  (check-every-view)
  (go! "data?key=a/b")
  (press! "Edit")
  (fill! :value url)
  (press! "Save")
  (sees "Saved")
  (is (= url (api/text server "GET /a/b"))))

(deftest over-https-in-an-application-behind-nginx-and-on-a-phone
  (with-server [store server :admin-token api/admin]
    (doseq [line ["PUT /a/b" "POST /_logs/events" "POST /_locks/nightly?ttl=9000"]]
      (api/call server line :body (str/join (repeat 50 "wide"))))
    (api/call server "PUT /a//b" :body "doubled")
    (bury! (q/queue store :app/mail) "ada")
    (testing "over HTTPS"
      (#'tls-test/with-certificates
       (fn [_ certificates]
         (let [tls (update-vals (#'tls-test/files certificates "a") str)]
           (with-open [https (ring/serve store {:port 0, :timeout-ms 50000, :admin-token api/admin, :tls tls})]
             (check-console server (:url https))
             (is (= "https:" (value "location.protocol"))))))))
    (testing "in an application's own server"
      (application/with-server (ring/handler store {:prefix "/ops/kv", :timeout-ms 50000, :admin-token api/admin})
        #(check-console server (str % "/ops/kv"))))
    (api/call server "PUT /a/b" :body (str/join (repeat 50 "wide")))
    (if-not nginx/program
      (skips/skip! "nginx is not installed")
      (nginx/with-proxy server
        (fn [origin]
          (is (= "doubled" (api/text (assoc server :url (str origin "/quorate")) "GET /a//b")))
          (testing "a proxy that merges slashes and weakens ETags"
            (open! (assoc server :url (str origin "/plain")) "data?key=a//b")
            (sees "doubled")
            (go! "data?key=a/b")
            (press! "Edit" "Save")
            (sees "Saved"))
          (try
            (browser/screen! 360 800)
            ;; Signs in again: another prefix may be another cluster.
            (open! (assoc server :url (str origin "/quorate")) "data")
            (check-every-view)
            (finally (browser/screen! 1280 900)))
          (kv/close store)
          (sees "Server unreachable. A proxy responded with status 502."))))))
