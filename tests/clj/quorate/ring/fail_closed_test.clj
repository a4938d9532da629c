(ns quorate.ring.fail-closed-test
  "Every route in every state of a server: without a valid token, a protected cluster carries nothing out."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.routes :as routes]
            [quorate.ring.servers :refer [admin! admin-body answer ask send! server status]]
            [quorate.test :as qt])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private public #{"/" "/_alive" "/_health" "/_node" "/_openapi.json" "/_page/page.js" "/_ready"})
(def ^:private diagnostics #{"/metrics" "/_cluster" "/_explain" "/_trends" "/_whoami"})
(def ^:private local-reads #{"/key?consistency=local" "/_keys?consistency=local"})

(defn- target [{:keys [path]}]
  (-> path (str/replace "{*file}" "page.js") (str/replace #"[{*}]" "")))

(def ^:private routes
  "`[method target]` of all that needs a token."
  (->> (concat (map (juxt :method target) routes/all)
               (for [target local-reads] [:get target])
               [[:head "/key"] [:get "/key?consistency=lease"] [:get "/key?consistency=local&consistency=linearizable"]
                [:post "/_queues/name/dead/dead/retry"] [:post "/_a-future-route"]])
       (remove (comp public second))
       distinct))

(defn- send-all [handler token]
  (mapv (fn [[method target]] [target (send! handler method target :token token, :body (admin-body "intruder"))])
        routes))

(defn- admitted
  "The targets that got past the access check, even if they failed later."
  [sent]
  (set (for [[target promised] sent
             :let [{:keys [status text]} (answer promised)]
             :when (not (or (= 401 status) (and (= 503 status) (re-find #"cannot check access|is starting" text))))]
         target)))

(defn- open-routes [handler token]
  (admitted (send-all handler token)))

(defn- config [directory server servers]
  {:this-server server, :servers servers, :log-directory (io/file directory server), :log-level :error
   :log-bytes clusters/log-bytes})

(defn- cut-off! [cluster]
  (qt/partition! cluster "c")
  (qt/until-leader cluster))

(deftest a-starting-server-serves-only-public-routes
  (is (= public (set (map target (filter #(= :public (:right %)) routes/all)))))
  (is (< 55 (count routes)))
  (is (= #{} (open-routes (server nil) nil)))
  (is (= [200 200 503 503] (map #(status (server nil) :get %) ["/_alive" "/_node" "/_health" "/_ready"]))))

;; On an overloaded machine, the handler's own timeout can precede the engine's.
(deftest a-token-check-that-hangs-admits-nobody
  (with-open [cluster (qt/cluster 1)]
    (with-redefs [kv-store/tokens       (constantly :unknown)
                  kv-store/tokens-known (fn [_] (CompletableFuture.))]
      ;; The routes that may work without a quorum have a check of their own, which does not hang here.
      (is (= [] (remove (into (conj diagnostics "/_backup") local-reads)
                        (open-routes (server (qt/node cluster "a") :command-timeout-ms 100) nil)))))))

(deftest joining-and-restored-servers-ask-for-a-token
  (clusters/with-directory
   (fn [directory]
     (let [servers (zipmap ["a" "b" "r"] (clusters/free-addresses 3))
           alone   #(kv/open (config directory % (select-keys servers [%])))
           file    (io/file directory "backup")
           token   (with-open [^java.io.Closeable a (alone "a")]
                     (raft/sync a {:timeout-ms 30000})
                     (is (= 201 (status (server a) :put "/key" :body "secret")))
                     (let [token (admin! (server a) nil "ops")]
                       (backup/save! a file)
                       token))
           serves? (fn [handler] (eventually #(= "secret" (:text (ask handler :get "/key" :token token)))))]
       (with-open [b (kv/open (assoc (config directory "b" (dissoc servers "r")) :join? true))]
         (testing "nobody to join"
           (is (= #{} (open-routes (server b :join? true, :command-timeout-ms 500) nil)))
           (is (= 200 (status (server b :join? true, :admin-token "own") :get "/_explain" :token "own"))))
         (testing "requests that wait while it joins"
           (let [handler (server b :join? true, :command-timeout-ms 30000)
                 sent    (send-all handler nil)]
             (with-open [^java.io.Closeable _ (alone "a")]
               (is (= #{} (admitted sent)))
               (is (serves? handler))))))
       (testing "restored"
         (backup/restore! file (io/file directory "r"))
         (with-open [^java.io.Closeable r (alone "r")]
           (let [handler (server r :had-data? true)]
             (is (= #{} (open-routes handler nil)))
             (is (serves? handler)))))))))

(deftest a-member-that-missed-a-change-of-tokens-serves-only-its-old-state
  (with-open [cluster (clusters/start 3 {:snapshot-threshold 20, :log-keep-entries 1})]
    (let [[a c]   (mapv #(server (qt/node cluster %)) ["a" "c"])
          offline (into diagnostics local-reads)
          _       (is (= 201 (status c :put "/key" :body "public")))
          _       (cut-off! cluster)
          token   (admin! a nil "ops")]
      (testing "cut off when the first token was made"
        (is (= 201 (status a :put "/key" :body "secret", :token token)))
        (is (= offline (open-routes c nil)))
        (is (= "public" (:text (ask c :get "/key?consistency=local")))))
      (testing "catching up by a snapshot"
        (let [index #(or (%2 (raft/status (qt/node cluster %1))) 0)]
          (is (eventually (fn []
                            (kv/put!! (qt/node cluster "a") :filler 1)
                            (every? #(< (index "c" :last-log-index) (index % :purged-log-index)) ["a" "b"])))))
        (qt/heal! cluster)
        (is (eventually (fn []
                          (let [sent (send-all c nil)]
                            (is (every? offline (admitted sent)))
                            (is (not-any? #(= "secret" (:text (answer (second %)))) sent))
                            (every? #(= 401 (:status (answer (second %)))) sent))))))
      (testing "cut off when a token was revoked"
        (let [leaked (admin! a token "leaked")]
          (is (eventually #(= 200 (status c :get "/key" :token leaked))))
          (cut-off! cluster)
          (is (= 204 (status a :delete "/_tokens/leaked" :token token)))
          (is (= offline (open-routes c leaked)))))
      (testing "without a majority, also after a restart"
        (is (= #{} (open-routes c nil)))
        (qt/kill! cluster "c")
        (let [c (server (qt/restart! cluster "c") :had-data? true)]
          (is (= #{} (open-routes c nil)))
          (is (= #{200} (set (map #(status c :get % :token token) offline)))))))))

(deftest a-server-whose-consensus-core-stays-stopped-names-the-cause
  (clusters/with-directory
    (fn [directory]
      (let [config {:this-server "a", :servers ["a"], :log-directory directory, :log-bytes 1000000, :log-level :error}]
        (with-open [^java.io.Closeable store (kv/open config)]
          (kv/put!! store :k 1 {:timeout-ms 60000}))
        (clusters/delete-tree (io/file directory "group-0" "log"))
        (with-open [^java.io.Closeable store (kv/open config)]
          (let [stopped (server store :had-data? true, :command-timeout-ms 5000)]
            (doseq [target ["/key" "/key?consistency=local"]
                    :let [{:keys [status text]} (ask stopped :get target)]]
              (is (= 503 status))
              (is (re-find #"cannot check access.*log of this node is gone.*use another server" (str text)))
              (is (not (re-find #"majority|quorum" (str text)))))))))))

(deftest members-that-were-down-or-removed-when-the-first-token-was-made
  (with-open [cluster (clusters/start 4 {:timeout-ms 1000})]
    ;; The election after the leader is killed must not make the removed server believe that it is a member again.
    (let [leader         (qt/until-leader cluster)
          [kept removed] (remove #{leader} (qt/servers cluster))
          member         (server (qt/node cluster kept) :command-timeout-ms 30000)
          outsider       (server (qt/node cluster removed))]
      (is (= 201 (status outsider :put "/key" :body "secret")))
      @(raft/remove-server! (qt/node cluster kept) removed {:timeout-ms 30000})
      (is (eventually #(= :waiting (:role (raft/status (qt/node cluster removed))))))
      (qt/kill! cluster leader)
      (is (eventually #(= 200 (status member :get "/_health"))))
      (admin! member nil "ops")
      (is (= diagnostics (open-routes outsider nil)))
      (let [restarted (server (qt/restart! cluster leader) :had-data? true, :command-timeout-ms 30000)]
        (is (= #{} (open-routes restarted nil)))))))

(deftest no-lease-outlasts-the-acknowledgement
  (doseq [layout [{} {:replicas 3, :split-at ["m"]}]]
    (with-open [cluster (clusters/start 3 layout)]
      (let [leader (qt/until-leader cluster)
            other  (first (remove #{leader} (qt/servers cluster)))
            [a c]  (mapv #(server (qt/node cluster %)) [leader other])]
        (is (eventually #(= 201 (status c :put "/key" :body "public"))))
        (qt/partition! cluster other)
        (admin! a nil "ops")
        (is (= (cond-> diagnostics (empty? layout) (into local-reads)) (open-routes c nil)))))))

(deftest a-new-token-is-never-rejected-as-unknown
  (with-open [cluster (clusters/start 3)]
    (let [leader (qt/until-leader cluster)
          other  (first (remove #{leader} (qt/servers cluster)))
          [a c]  (mapv #(server (qt/node cluster %)) [leader other])
          ops    (admin! a nil "ops")]
      (is (eventually #(= 404 (status c :get "/key" :token ops))))
      (qt/partition! cluster other)
      (is (= 503 (status c :get "/key" :token (admin! a ops "new")))))))

(deftest assuming-no-tokens-keeps-partitions-available-without-a-majority
  (with-open [cluster (clusters/start 3 {:replicas 1})]
    (raft/sync (qt/node cluster "a") {:timeout-ms 30000})
    (let [holder  (eventually #(:leader (first (kv/partitions (qt/node cluster "a")))))
          lenient (server (qt/node cluster holder) :assume-no-tokens? true)]
      (is (= 201 (status lenient :put "/key" :body "v")))
      (qt/partition! cluster holder)
      (let [strict (server (qt/node cluster holder))]
        (is (eventually 60 #(re-find #"ASSUME_NO_TOKENS" (:text (ask strict :get "/key")))) "once the lease is over"))
      (is (= [201 200] [(status lenient :put "/key" :body "w") (status lenient :get "/key?consistency=local")]))
      (qt/heal! cluster)
      (is (eventually #(= 200 (status lenient :get "/_health"))))
      (admin! lenient nil "ops")
      (is (= #{} (open-routes lenient nil))))))

(deftest requests-that-wait-are-checked-again
  (with-open [cluster (qt/cluster 1)]
    (let [a      (server (qt/node cluster "a"))
          after  (re-find #"\d+" (:text (ask a :get "/_changes")))
          polls  [(send! a :get (str "/_changes?prefix=key&wait=20&after=" after)) (send! a :get "/_logs/l?wait=20")
                  (send! a :post "/_queues/q/take?wait=20")]
          body   (CompletableFuture.)
          upload (send! a :put "/slow" :with {:read-body (constantly body)})
          token  (admin! a nil "ops")]
      (doseq [[method target] [[:put "/key"] [:post "/_logs/l"] [:post "/_queues/q"]]]
        (is (= 201 (status a method target :body "secret", :token token))))
      (.complete body (byte-array 1))
      (is (= [401 401 401 401] (map (comp :status answer) (conj polls upload))))
      (is (= "secret" (:text (ask a :post "/_queues/q/take?wait=20" :token token))) "the job went back"))))

(deftest concurrent-changes-of-tokens-leave-one-admin
  (with-open [cluster (clusters/start 3)]
    (let [[a b :as all] (mapv #(server (qt/node cluster %)) (qt/servers cluster))
          answers       #(sort-by :status (mapv answer %))
          firsts        (answers (mapv #(send! %1 :post "/_tokens" :body (admin-body (str %2))) (cycle all) (range 9)))
          [_ one token] (re-find #"\"name\":\"(\d)\",\"token\":\"(.+)\"" (:text (first firsts)))
          second-token  (admin! a token "two")]
      (is (= (cons 201 (repeat 8 401)) (map :status firsts)))
      (is (eventually #(= 200 (status b :get "/_tokens" :token second-token))))
      (is (= [204 409] (map :status (answers [(send! a :delete (str "/_tokens/" one) :token token)
                                              (send! b :delete "/_tokens/two" :token second-token)]))))
      (is (= [401 401 401] (map #(status % :get "/key") all))))))

(deftest the-last-token-needs-force-even-beside-an-admin-token-of-one-server
  (with-open [cluster (qt/cluster 1)]
    (let [plain (server (qt/node cluster "a"))
          own   (server (qt/node cluster "a") :admin-token "own")
          token (admin! plain nil "ops")]
      (is (= 201 (status plain :post "/_tokens" :token token, :body "{\"name\":\"reader\"}")))
      (is (= 409 (status plain :delete "/_tokens/ops?force=true" :token token)) "nobody could revoke the reader")
      (is (= [204 409 204] (mapv #(status own :delete (str "/_tokens/" %) :token "own")
                                 ["ops" "reader" "reader?force=true"])))
      (is (= [404 401] (map #(status % :get "/key") [plain own]))))))
