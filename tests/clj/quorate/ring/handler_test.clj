(ns quorate.ring.handler-test
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.ring.handler :as handler]
            [quorate.ring.memory-store :refer [in-place-of-nodes memory-store]]
            [quorate.ring.monitoring.metrics :as metrics])
  (:import (java.io ByteArrayInputStream InputStream)
           (java.util.concurrent CompletableFuture CountDownLatch Executor ForkJoinPool)))

(use-fixtures :once in-place-of-nodes)

(def ^:private body-bytes-max (* 8 1024 1024))

(defn- server
  "A handler with an empty store, as a function from a request to its response."
  [& {:as options}]
  (let [store   (memory-store)
        handle  (handler/handler (merge {:store-now          (constantly store)
                                         :members            #(CompletableFuture/completedFuture {:members [{:name "localhost:3000"}]})
                                         :report             (constantly {:name "localhost:3000" :raft-port 13000})
                                         :registry           (metrics/registry)
                                         :command-timeout-ms 200
                                         :body-bytes-max     body-bytes-max
                                         :body-ms            5000
                                         :executor           (ForkJoinPool/commonPool)}
                                        options))]
    {:store store
     :ask   (fn [request]
              (let [answer (promise)]
                (handle request #(deliver answer %) #(deliver answer {:raised %}))
                (deref answer 60000 {:timed-out true})))}))

(defn- stream ^InputStream [body]
  (ByteArrayInputStream. (if (string? body) (.getBytes ^String body "UTF-8") body)))

(defn- ask [{:keys [ask]} method target & {:keys [headers body] :or {headers {}}}]
  (let [[uri query] (str/split target #"\?" 2)]
    (ask {:request-method method :uri uri :query-string query :headers headers
          :body (some-> body stream)})))

(defn- body-text [{:keys [^bytes body]}] (when body (String. body "UTF-8")))
(defn- etag [answer] (get-in answer [:headers "ETag"]))

(deftest a-value-comes-back-as-it-was-put
  (let [server (server)
        put    (ask server :put "/mykey" :body "mydata" :headers {"content-type" "application/x-www-form-urlencoded"})
        got    (ask server :get "/mykey")]
    (is (= [201 "created"] [(:status put) (body-text put)]))
    (is (re-matches #"\"\d+\"" (etag put)))
    (is (= [200 "mydata" (etag put)] [(:status got) (body-text got) (etag got)]))
    (testing "every byte of it"
      (let [octets (byte-array (map unchecked-byte (range 256)))]
        (is (= 201 (:status (ask server :put "/octets" :body octets))))
        (is (= (seq octets) (seq (:body (ask server :get "/octets")))))
        (is (= "256" (get-in (ask server :head "/octets") [:headers "Content-Length"])))))
    (testing "an empty one too"
      (is (= 201 (:status (ask server :put "/empty"))))
      (is (= [200 ""] ((juxt :status body-text) (ask server :get "/empty")))))))

(deftest small-bodies-obey-the-limit-too
  (let [{:keys [ask]} (server :body-bytes-max 5)
        put #(ask {:request-method :put, :uri "/k", :headers {"content-length" (str %)}, :small-body (byte-array %)})]
    (is (= [201 413] (map (comp :status put) [5 6])))))

(deftest encodings-and-caching-follow-rfc-9110
  (let [server  (server)
        headers #(:headers (ask server :get %1 :headers {"accept" %2}))]
    (is (= [415 415 201] (for [[method path coding] [[:put "/k" "gzip"] [:post "/_txn" "br"] [:put "/k" "identity"]]]
                           (:status (ask server method path :body "{}" :headers {"content-encoding" coding})))))
    (is (= "no-cache" (get (headers "/k" "*/*") "Cache-Control")))
    (is (= "Accept" (get (headers "/_cluster" "*/*") "Vary")))
    (doseq [[accept type] {"application/json, application/edn;q=0" "application/json"
                           ";, application/edn; q=0.00"            "application/json"
                           "text/plain, Application/EDN;q=0.5"     "application/edn"}]
      (is (= type (get (headers "/_cluster" accept) "Content-Type")) accept))))

(deftest health-states-each-problem-once
  (let [{{:keys [state fault]} :store, :as server} (server)]
    (reset! fault (fn [_ _] (CompletableFuture/failedFuture (Exception.))))
    (swap! state assoc :problem "Disk full. Cannot start: Disk full.", :waiting-for "Disk full. Free space.")
    (is (= "This server could not confirm a leader within 200 ms. Cannot start: Disk full. Free space.\n"
           (body-text (ask server :get "/_health"))))))

(deftest a-deleted-key-is-gone
  (let [server (server)]
    (is (= 404 (:status (ask server :delete "/k"))))
    (ask server :put "/k" :body "v")
    (is (= 204 (:status (ask server :delete "/k"))))
    (is (= 404 (:status (ask server :get "/k"))))))

(deftest keys-are-decoded-and-never-normalised
  (let [server (server)
        stored #(set (keys (:entries @(get-in server [:store :state]))))]
    (doseq [path ["/a/b" "/a//b" "//" "/a/../b" "/a;x=1" "/%C3%A9" "/100%25" "/a%2Fc" "/a+b" "/sp%20ace" "/%F0%9F%8D%8C"]]
      (is (= 201 (:status (ask server :put path :body path))) path)
      (is (= path (body-text (ask server :get path)))))
    (is (= #{"a/b" "a//b" "/" "a/../b" "a;x=1" "é" "100%" "a/c" "a+b" "sp ace" "🍌"} (stored)))
    (is (= "/%C3%A9" (body-text (ask server :get "/é"))) "raw UTF-8 is the same key as the escaped")))

(deftest bad-paths-and-parameters-are-refused
  (let [server (server)]
    (doseq [[method path status] [[:get "/" 400] [:put "/" 400] [:get "/%zz" 400] [:get "/%4" 400] [:get "/%" 400] [:get "/%ff" 400]
                                  [:get "/%C0%80" 400] [:get "/a\uFFFD" 400] [:get "/%EF%BF%BD" 404] [:get "*" 400]
                                  [:put "/_mine" 400] [:get "/%5Fmine" 400] [:get "/k?what" 400] [:put "/k?consistency=local" 400]
                                  [:get "/k?consistency=eventual" 400] [:get "/k?consistency=local" 404]
                                  [:post "/k" 405] [:options "/k" 405] [:put "/metrics" 405] [:delete "/_health" 405]]]
      (is (= status (:status (ask server method path))) (str method " " path)))
    (is (= "GET, HEAD, PUT, DELETE" (get-in (ask server :patch "/k") [:headers "Allow"])))))

(deftest a-key-gets-its-time-with-the-put
  (let [server (server)
        life   (fn [query] [(:status (ask server :put (str "/k" query) :body "v"))
                            (get-in @(get-in server [:store :state]) [:entries "k" :life])])]
    (is (= [201 {:ttl-ms 60000}] (life "?ttl=60")))
    (is (= [201 nil] (life "")))
    (doseq [query ["?ttl=0" "?ttl=" "?ttl=1.5" "?ttl=-1" "?ttl=soon" "?ttl=99999999999" "?ttl=1&ttl=2" "?tll=1"]]
      (is (= [400 nil] (life query)) query))))

(deftest preconditions-hold-or-answer-412
  (let [server  (server)
        put     (fn [headers] (ask server :put "/k" :body "v" :headers headers))
        delete  (fn [headers] (:status (ask server :delete "/k" :headers headers)))]
    (is (= 412 (:status (put {"if-match" "*"}))))
    (is (= 412 (:status (put {"if-match" "\"1\""}))))
    (let [first-tag  (etag (put {"if-none-match" "*"}))
          _          (is (= 412 (:status (put {"if-none-match" "*"}))))
          second-tag (etag (put {"if-match" first-tag}))]
      (is (some? second-tag))
      (is (= 412 (:status (put {"if-match" first-tag}))) "the revision has moved on")
      (is (= 412 (:status (put {"if-match" (str "W/" second-tag)}))) "a weak tag never matches")
      (is (= 412 (:status (put {"if-none-match" second-tag}))))
      (is (= 201 (:status (put {"if-none-match" first-tag}))))
      (let [tag (etag (put {"if-match" "*"}))]
        (is (= 304 (:status (ask server :get "/k" :headers {"if-none-match" tag}))))
        (is (= 200 (:status (ask server :get "/k" :headers {"if-none-match" first-tag}))))
        (is (= 412 (:status (ask server :get "/k" :headers {"if-match" first-tag}))))
        (is (= 412 (delete {"if-match" first-tag})))
        (is (= 204 (delete {"if-match" tag})))
        (is (= 404 (delete {"if-match" "*"})))))
    (is (= 400 (:status (put {"if-match" "1"}))) "not an ETag")))

(deftest conditions-are-looked-at-in-their-order
  (let [server (server)
        status (fn [method path & {:as headers}] (:status (ask server method path :body "v" :headers headers)))
        tag    (etag (ask server :put "/k" :body "v"))]
    (testing "what fails without its conditions fails in the same way with them"
      (doseq [method [:get :head :delete], header ["if-match" "if-none-match"], value ["*" tag (str "W/" tag)]]
        (is (= 404 (status method "/absent" header value)) (str method " " header " " value)))
      (is (= 412 (status :put "/absent" "if-match" "*")) "a PUT would have made it")
      (is (= 400 (status :put "/k?x=1" "if-match" "\"999\""))))
    (testing "If-Match comes first"
      (is (= 412 (status :get "/k" "if-match" "\"999\"" "if-none-match" tag)))
      (is (= 304 (status :get "/k" "if-match" tag "if-none-match" tag)))
      (is (= 200 (status :get "/k" "if-match" tag "if-none-match" "\"999\"")))
      (is (= 412 (status :put "/k" "if-match" "*" "if-none-match" "*")))
      (is (= 412 (status :put "/k" "if-match" tag "if-none-match" tag))))
    (testing "of a DELETE, too"
      (is (= 412 (status :delete "/k" "if-none-match" "*")))
      (is (= 412 (status :delete "/k" "if-none-match" tag)))
      (is (= 412 (status :delete "/k" "if-match" "\"other\"")))
      (is (= 204 (status :delete "/k" "if-none-match" "\"other\""))))))

(deftest tags-are-compared-strongly-and-weakly
  (let [server (server)
        status (fn [method header value] (:status (ask server method "/k" :body "v" :headers {header value})))
        tag    #(etag (ask server :get "/k"))
        weak   #(str "W/" (tag))]
    (ask server :put "/k" :body "v")
    (is (= 304 (status :get "if-none-match" (weak))))
    (is (= 412 (status :put "if-none-match" (weak))))
    (is (= 412 (status :put "if-match" (weak))))
    (is (= 412 (status :put "if-match" (str "\"0" (subs (tag) 1)))) "tags are text, not numbers")
    (testing "lists, with what may be in them"
      (is (= 304 (status :get "if-none-match" (str ",, \"a,b\" ,\t" (weak) ","))))
      (is (= 201 (status :put "if-match" (str "\"999\", \"a\"," (tag)))))
      (is (= 412 (status :put "if-match" "\"998\",\"999\"")))
      (is (= 412 (status :put "if-none-match" (str "\"999\"," (tag)))))
      (is (= 201 (status :put "if-none-match" "\"998\",\"999\""))))
    (doseq [nonsense ["" "," " , " "a" "\"a" "\"a\" \"b\"" "w/\"1\"" "*, \"1\"" "\"1\" *"]
            header ["if-match" "if-none-match"]]
      (is (= 400 (status :put header nonsense)) (pr-str header nonsense)))))

(deftest a-condition-holds-at-the-write-itself
  (let [server    (server)
        others    (atom 0)
        overwrite (fn [] (swap! (get-in server [:store :state])
                                #(-> % (update :revision inc)
                                     (assoc-in [:entries "k"]
                                               {:value (.getBytes "other"), :revision (inc (:revision %))}))))
        ;; Another client writes before each transaction.
        race      (fn [times]
                    (fn [what _] (when (and (= :transact what) (<= (swap! others inc) times)) (overwrite) nil)))
        status    (fn [& {:as headers}] (:status (ask server :put "/k" :body "mine" :headers headers)))
        tag       (etag (ask server :put "/k" :body "v"))]
    (reset! (get-in server [:store :fault]) (race 1))
    (is (= 412 (status "if-match" (str "\"999\"," tag))))
    (is (= "other" (body-text (ask server :get "/k"))))
    (reset! others 0)
    (is (= 201 (status "if-none-match" tag)) "it still holds, so it is tried again")
    (is (= "mine" (body-text (ask server :get "/k"))))
    (reset! (get-in server [:store :fault]) (race 1000))
    (is (= 503 (status "if-none-match" tag)) "and not for ever")
    (is (= "other" (body-text (ask server :get "/k"))))))

(deftest a-part-is-no-value
  (let [server (server)]
    (ask server :put "/k" :body "0123456789")
    (is (= 400 (:status (ask server :put "/k" :body "56789" :headers {"content-range" "bytes 5-9/10"}))))
    (is (= "0123456789" (body-text (ask server :get "/k"))))))

(deftest who-waits-for-a-word-is-told-before-the-body
  (let [{:keys [ask] :as server} (server)
        tag    (etag (quorate.ring.handler-test/ask server :put "/k" :body "v"))
        opened (atom 0)
        put    (fn [headers]
                 (reset! opened 0)
                 [(:status (ask {:request-method :put, :uri "/k", :headers (assoc headers "expect" "100-continue")
                                 :read-body (fn [_]
                                              (swap! opened inc)
                                              (CompletableFuture/completedFuture (.getBytes "w")))}))
                  @opened])]
    (is (= [413 0] (put {"content-length" (str (inc (long body-bytes-max)))})))
    (is (= [400 0] (put {"content-range" "bytes 0-0/1"})))
    (is (= [412 0] (put {"if-match" "\"999\""})))
    (is (= [412 0] (put {"if-none-match" "*"})))
    (is (= [201 1] (put {"if-match" tag})))
    (is (= [201 1] (put {})))))

(defn- endless-stream
  "An endless body that counts the bytes read from it."
  [taken]
  (proxy [InputStream] []
    (read
      ([] (swap! taken inc) 0)
      ([octets] (swap! taken + (alength ^bytes octets)) (alength ^bytes octets))
      ([_octets _offset length] (swap! taken + length) length))))

(deftest a-body-beyond-the-limit-is-not-read
  (let [{:keys [ask] :as server} (server)
        limit body-bytes-max
        taken (atom 0)]
    (is (= 201 (:status (ask {:request-method :put :uri "/k" :headers {} :body (stream (byte-array limit))}))))
    (is (= 413 (:status (ask {:request-method :put :uri "/k" :headers {} :body (stream (byte-array (inc limit)))}))))
    (is (= 413 (:status (ask {:request-method :put :uri "/k" :headers {} :body (endless-stream taken)}))))
    (is (<= @taken (+ limit 65536)))
    (reset! taken 0)
    (is (= 413 (:status (ask {:request-method :put :uri "/k" :headers {"content-length" (str (inc limit))} :body (endless-stream taken)}))))
    (is (zero? @taken) "a stated length is enough to refuse")
    (testing "the budget for bodies is given back every time"
      (dotimes [_ 200]
        (ask {:request-method :put :uri "/k" :headers {} :body (endless-stream taken)}))
      (is (= 201 (:status (quorate.ring.handler-test/ask server :put "/k" :body "v")))))))

(deftest a-body-is-held-as-it-comes-and-not-as-it-was-announced
  (let [{:keys [ask] :as server} (with-redefs [handler/body-budget-bytes (* 16 body-bytes-max)] (server :body-ms 3000))
        slow  (fn [body] {:request-method :put, :uri "/k", :headers {"content-length" (str body-bytes-max)}, :read-body body})
        never (fn [taken?] (taken? 1) (CompletableFuture.))
        ;; Far more requests than the budget allows, if it reserved their claimed lengths.
        slows (doall (repeatedly 100 #(future (ask (slow never)))))]
    (is (= 201 (:status (quorate.ring.handler-test/ask server :put "/k" :body "v"))))
    (is (= #{408} (set (map (comp :status deref) slows))))
    (testing "what has come has its room"
      (let [here (CountDownLatch. 16)
            full (fn [taken?]
                   (taken? (dec (long body-bytes-max)))
                   (.countDown here)
                   (CompletableFuture.))
            held (doall (repeatedly 16 #(future (ask (slow full)))))]
        (.await here)
        (is (= 503 (:status (ask (slow (fn [taken?] (taken? 1000000) (CompletableFuture/completedFuture (byte-array 1))))))))
        (run! deref held)
        (is (= 201 (:status (quorate.ring.handler-test/ask server :put "/k" :body "v"))))))
    (is (= 400 (:status (ask (slow (fn [_] (CompletableFuture/failedFuture (java.io.EOFException.))))))))))

(deftest without-a-quorum-the-answer-is-503-in-time
  (let [server (server)
        fault  (get-in server [:store :fault])
        health (fn [method] (ask server method "/_health"))]
    (is (= 200 (:status (health :get)) (:status (health :head))))
    (reset! fault (fn [_ consistency] (when-not (= :local consistency) (CompletableFuture.))))
    (doseq [answer [(ask server :put "/k" :body "v") (ask server :get "/k") (ask server :delete "/k") (health :get)
                    (health :head)]]
      (is (= 503 (:status answer)))
      (is (= "1" (get-in answer [:headers "Retry-After"])))
      (is (str/ends-with? (body-text answer) ".\n")))
    (is (= "This server could not confirm a leader within 200 ms. Nobody answers.\n" (body-text (health :get))))
    (is (= [200 "ok\n"] ((juxt :status body-text) (ask server :get "/_alive"))) "the process is well")
    (is (= 200 (:status (ask server :head "/_alive"))))
    (is (= 404 (:status (ask server :get "/k?consistency=local"))) "a local read asks nobody")))

(deftest health-does-not-wait-as-long-as-a-request-may
  (let [server (server :command-timeout-ms 600000)]
    (reset! (get-in server [:store :fault]) (fn [_ _] (CompletableFuture.)))
    (is (= 503 (:status (ask server :get "/_health"))))))

(deftest requests-for-a-key-need-no-other-thread
  (let [handed (atom 0)
        server (server :executor (reify Executor (execute [_ task] (swap! handed inc) (.run ^Runnable task))))
        handed (fn [request]
                 (reset! handed 0)
                 (is (contains? #{200 404}
                                (:status ((:ask server) (merge {:request-method :get, :headers {}} request)))))
                 @handed)
        own    {:read-body (constantly (CompletableFuture/completedFuture (byte-array 0)))}]
    (is (= 0 (handed (assoc own :uri "/k"))))
    (is (= 1 (handed (assoc own :uri "/_cluster"))) "what may take longer would hold up other connections")
    (is (= 1 (handed {:uri "/k"})) "with other adapters, writing the answer may block")
    (is (= 0 (handed {:uri "/_alive"})))))

(deftest failures-of-the-store-become-answers
  (let [server (server)
        fault  (get-in server [:store :fault])]
    (doseq [[error status] {:raft/unavailable 503, :raft/overloaded 503, :raft/shutdown 503, :raft/too-large 413, :raft/command-timeout 503}
            throw? [true false]]
      (reset! fault (fn [_ _]
                      (let [failure (ex-info "A sentence." {:error error})]
                        (if throw? (throw failure) (CompletableFuture/failedFuture failure)))))
      (is (= status (:status (ask server :put "/k" :body "v"))) (str error)))))

(deftest a-timeout-keeps-the-reason-that-the-store-gave
  (let [server (server)
        reason "Command timed out. This server is still loading a snapshot."]
    (reset! (get-in server [:store :fault])
            (fn [_ _] (throw (ex-info "Command timed out." {:error :raft/command-timeout, :reason reason}))))
    (is (= (str reason " A write may still take effect.") (str/trim (body-text (ask server :put "/k" :body "v")))))))

(deftest the-servers-own-pages
  (let [server (server)]
    (ask server :put "/k" :body "v")
    (ask server :get "/absent")
    (is (= 200 (:status (ask server :get "/_health"))))
    (is (= "{\"members\":[{\"name\":\"localhost:3000\"}]}\n" (body-text (ask server :get "/_cluster"))))
    (is (= "{:name \"localhost:3000\", :raft-port 13000}" (body-text (ask server :get "/_node"))))
    (let [page (body-text (ask server :get "/metrics"))]
      (is (str/includes? page "quorate_http_requests_total{method=\"PUT\",status=\"201\"} 1\n"))
      (is (str/includes? page "quorate_http_requests_total{method=\"GET\",status=\"404\"} 1\n"))
      (is (str/includes? page "quorate_http_request_seconds_count{method=\"PUT\"} 1\n"))
      (is (str/includes? page "quorate_test 1\n") "the node's own metrics are on the same page"))))

(deftest a-stalled-voter-does-not-count-towards-the-quorum-after-a-removal
  (doseq [status [{:stalled true} {:stalled false, :stalled-partitions [1]}]]
    (let [seen   [{:name "a", :reachable true} {:name "b", :reachable true, :status status}
                  {:name "c", :reachable true}]
          server (server :members #(CompletableFuture/completedFuture {:members seen}))
          out    #(ask server :delete (str "/_members/" %))]
      (is (= [409 (str "Without c only 1 of 2 servers would be working (a stalled disk on b). That is not a quorum, "
                       "so writes would stop; add ?force=true to remove it anyway.\n")]
             ((juxt :status body-text) (out "c"))))
      (is (= 204 (:status (out "b")))))))

(deftest a-member-is-taken-out-unless-too-few-are-left
  (let [seen   (atom #{"a" "b" "c"})
        server (server :members #(CompletableFuture/completedFuture {:members (for [m ["a" "b" "c" "d"]]
                                                                                {:name m
                                                                                 :reachable (contains? @seen m)})}))
        out    #(ask server :delete (str "/_members/" %))
        left   #(map :name (:members @(get-in server [:store :state])))]
    (is (= [405 "DELETE"] ((juxt :status #(get-in % [:headers "Allow"])) (ask server :get "/_members/a"))))
    (is (= [404 "There is no member \"x\"; the members are a, b, c, d.\n"] ((juxt :status body-text) (out "x"))))
    (is (= 400 (:status (out "c?force=perhaps"))))
    (reset! seen #{"a" "c"})
    (is (= [409 (str "Without c only 1 of 2 servers would be reachable (no answer from b). That is not a quorum, "
                 "so writes would stop; add ?force=true to remove it anyway.\n")]
           ((juxt :status body-text) (out "c"))))
    (is (= ["a" "b" "c" "d"] (left)))
    (is (= 204 (:status (out "d"))) "who does not vote is no loss")
    (is (= 204 (:status (out "b"))) "nor is who does not answer")
    (is (= ["a" "c"] (left)))
    (reset! seen #{"a"})
    (is (= 204 (:status (out "c"))))
    (reset! (get-in server [:store :fault])
            (fn [_ _] (throw (ex-info "It is the only voter." {:error :raft/membership}))))
    (is (= [409 "It is the only voter.\n"] ((juxt :status body-text) (out "a?force=true"))))))

(deftest a-removal-that-is-under-way-is-not-refused
  (let [{{:keys [state fault]} :store
         :as server} (server :members #(CompletableFuture/completedFuture {:members [{:name "a", :reachable true}]}))
        out   #(:status (ask server :delete "/_members/c"))
        fails #(CompletableFuture/failedFuture (ex-info "No." {:error %}))]
    (is (= 409 (out)))
    (swap! state assoc :draining ["c"])
    (reset! fault (fn [_ _] (fails :raft/command-timeout)))
    (is (= 202 (out)) "though b does not answer")
    (reset! fault (fn [_ _]
                    (swap! state update :members (partial remove #(= "c" (:name %))))
                    (fails :raft/membership)))
    (is (= 204 (out)) "it ended while the request was on its way")))

(deftest a-removal-that-ends-as-the-time-runs-out-is-a-success-only-if-it-is-committed
  (doseq [[draining status] {[] 204, ["c"] 202, nil 503}
          :let [{{:keys [state fault]} :store :as server} (server)]]
    (reset! fault (fn [_ _]
                    (swap! state assoc :draining draining, :members [{:name "a", :voter true} {:name "b", :voter true}])
                    (CompletableFuture/failedFuture (ex-info "Late." {:error :raft/command-timeout}))))
    (is (= status (:status (ask server :delete "/_members/c?force=true"))))))

(deftest an-old-member-replaces-nobody-and-the-graver-reason-is-told-first
  (let [seen    (atom #{"a" "b" "c"})
        five    ["a" "b" "c" "d" "e"]
        server  (server :members #(CompletableFuture/completedFuture {:members (for [m five]
                                                                                 {:name m
                                                                                  :reachable (contains? @seen m)})}))
        replace #((juxt :status body-text) (ask server :post (str "/_members/e/replace?by=a" %)))]
    (swap! (get-in server [:store :state]) assoc :members (for [m five] {:name m, :voter true}))
    (is (= [409
            (str "Only 4 of 5 servers would remain, tolerating one failure fewer: name a new server that has joined, "
             "or add ?force=true if a is one.\n")]
           (replace "")))
    (reset! seen #{"a" "b" "e"})
    (is (re-find #"not a quorum" (second (replace ""))))
    (is (= [204 nil] (replace "&force=true")))))

(deftest a-server-that-starts-says-so
  (let [server (server :store-now (constantly nil))]
    (is (= 503 (:status (ask server :get "/k"))))
    (is (= 503 (:status (ask server :get "/_health"))))
    (is (= 200 (:status (ask server :get "/_alive"))))
    (is (= 200 (:status (ask server :get "/_node"))) "others can already learn its raft port")))
