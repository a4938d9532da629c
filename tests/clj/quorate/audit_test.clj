(ns quorate.audit-test
  "The audit log, as both ports of an embedded member write it."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [clojure.walk :as walk]
            [quorate.clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.audit :as audit]
            [quorate.impl.audit.format :as format]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.ring :as ring]
            [quorate.ring.access.audit :as requests]
            [quorate.ring.api :as api]
            [quorate.ring.json :as json]
            [quorate.ring.routes :as routes]
            [quorate.test :as qt])
  (:import (java.time Instant)
           (java.util Random)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *lines* "All lines so far." nil)
(def ^:private ^:dynamic *gate* "Holds a promise for which the log waits." nil)
(def ^:private ^:dynamic *taken* nil)

(defn- with-log* [f]
  (let [lines (atom []), gate (atom (deliver (promise) true))]
    (with-redefs [audit/shared (audit/audit-log)]
      (audit/write-with! (fn [_ line] @@gate (swap! lines conj line)))
      (binding [*lines* lines, *gate* gate, *taken* (atom 0)]
        (try (f) (finally (deliver @gate true)))))))

(defmacro ^:private with-log [& body] `(with-log* (fn [] ~@body)))

(defn- parsed [line] (walk/keywordize-keys (json/read line)))

(defn- entries
  "The entries since the last call. It waits for `n`, since those of the client port take another way than responses."
  ([] (entries 0))
  ([n]
   (is (eventually #(<= (+ (long @*taken*) (long n)) (count @*lines*))))
   (audit/flush! 60000)
   (let [all @*lines*]
     (mapv parsed (subvec all (first (reset-vals! *taken* (count all))))))))

(defn- brief [entries] (mapv (juxt :token :operation :target :outcome) entries))
(defn- logged? [text] (boolean (some #(str/includes? % text) @*lines*)))

(deftest every-route-is-classified
  (let [listed (mapcat val requests/operations)]
    (is (= (sort (keep :id routes/all)) (sort listed))
        "Put each route into one group of quorate.ring.access.audit/operations.")
    (doseq [{:keys [id method right audit]} (map requests/classified routes/all) :when (and id (not= :get method))]
      (is (contains? (if (= :admin right) #{:always} #{:always :if-bulk :writes}) audit) id))))

(deftest administrative-and-bulk-requests-are-logged-and-others-are-not
  (with-log
    (api/with-server [_ server nil {:admin-token api/admin}]
      (let [alice   (api/with-token server {:name "alice", :admin true})
            deletes #(hash-map :then (for [n (range %)] {:delete (str "k" (+ 100 (long n)))}))]
        (is (= [["ADMIN_TOKEN" "createToken" "alice" "ok" {:admin "true"}]]
               (map (juxt :token :operation :target :outcome :parameters) (entries))))
        (doseq [[line body] [["PUT /prod/a" "classified"] ["GET /prod/a"] ["GET /_keys"] ["GET /_tokens"]
                             ["POST /_queues/mail" "classified"] ["POST /_txn" (deletes 99)]]]
          (is (< (long (api/status alice line :body body)) 300) line))
        (is (= [] (entries)))

        (api/call alice "DELETE /_keys?prefix=prod/" :headers {"X-Forwarded-For" "203.0.113.9"})
        (let [[{:keys [time] :as entry}] (entries)]
          (is (Instant/parse time))
          (is (= {:server "a", :port "http", :token "alice", :address "127.0.0.1", :operation "deleteKeys"
                  :target "prod/", :outcome "ok", :status 200, :count 1}
                 (dissoc entry :time :revision))))

        (doseq [[line body expected]
                [["POST /_keys" "{\"key\":\"z\",\"value\":\"classified\"}\n{\"key\":\"b\",\"value\":\"\"}"
                  {:operation "loadKeys", :target "b", :last "z", :count 2}]
                 ["POST /_keys" "{\"key\":\"z\",\"classified\":1}" {:operation "loadKeys", :outcome "failed"}]
                 ["GET /_keys?values=true&ttl=true" nil {:operation "exportKeys", :outcome "ok"}]
                 ["POST /_txn" (deletes 100) {:operation "runTransaction", :target "k100", :last "k199", :count 100}]
                 ["DELETE /_keys?prefix=[:a]&keys=edn" nil {:target "[:a]", :keys "edn", :count 0}]
                 ["POST /_queues/mail/purge" nil {:operation "purgeJobs", :target "mail", :count 1}]
                 ["DELETE /_locks/l?fencing_token=7" nil
                  {:operation "evictFromLock", :target "l", :parameters {:fencing_token "7"}, :status 404}]
                 ["GET /_backup" nil {:operation "downloadBackup", :outcome "ok"}]
                 ["POST /_compact" nil {:operation "startCompaction", :outcome "accepted"}]
                 [(str "DELETE /_tokens/" (:token alice)) nil {:target "<secret>", :outcome "failed", :status 404}]
                 ["DELETE /_tokens/alice?force=true" nil {:token "alice", :outcome "ok", :parameters {:force "true"}}]]]
          (api/call alice line :body body)
          (is (= [expected] (map #(select-keys % (keys expected)) (entries))) line))
        (is (not-any? logged? ["classified" (:token alice) api/admin]))))))

(deftest the-revision-of-a-delete-leads-to-the-state-before-it
  (with-log
    (api/with-server [store server {:audit-writes? true}]
      (let [raw    (kv/raw store)
            before (:revision (kv/txn!! raw {:then (mapv #(vector :put (str "k/" %) (byte-array 1)) (range 1500))}))]
        (is (= 1500 (:deleted (api/data server "DELETE /_keys?prefix=k/"))) "in two batches")
        (let [[{:keys [revision]}] (entries 1)
              first-key            #(:key (first (:keys (api/data server (str "GET /_history?prefix=k/0&at=" %)))))]
          (is (< (long before) (long revision)))
          (is (eventually #(= "k/0" (first-key (dec (long revision))))))
          (is (eventually #(= [] (:keys (api/data server (str "GET /_history?prefix=k/0&at=" revision)))))))
        (let [written (:revision (kv/put!! raw "one" (byte-array 1)))]
          (entries 2)
          (api/call server "DELETE /one")
          (is (< (long written) (long (:revision (first (entries 1)))))))))))

(deftest both-ports-log-refusals-and-name-the-token
  (with-log
    (with-open [cluster (qt/cluster 1 api/patient)]
      (let [server (api/serve (qt/node cluster "a") :admin-token api/admin)
            app    (api/with-token server {:name "app", :write ["app/"]})
            client (qt/client cluster {:token (:token app), :this-server "worker\n1"})]
        (entries 1)
        (api/call (assoc server :token "guessed") "GET /k")
        (api/call app "PUT /prod/db" :body "classified")
        (api/call app "GET /_backup")
        (api/call app "DELETE /_queues/mail/jobs/a-ticket")
        (is (= [[nil "getKey" "k" "denied"] ["app" "putKey" "prod/db" "denied"] ["app" "downloadBackup" nil "denied"]
                ["app" "acknowledgeJob" "mail" "denied"]]
               (brief (entries 4))))

        (is (thrown? Exception (kv/put!! client [:prod 1] "classified")))
        (let [[{:keys [reason] :as entry}] (entries 1)]
          (is (= {:server "a", :port "client", :token "app", :address "127.0.0.1", :client "worker\n1"
                  :operation "putKey", :target "[:prod 1]", :keys "edn", :outcome "denied"}
                 (dissoc entry :time :reason)))
          (is (str/includes? reason "[:prod 1]")))
        (is (thrown? Exception (qt/client cluster {:token "guessed"})))
        (is (= [nil "connect" nil "denied"] (first (brief (entries 1)))))
        (is (not-any? logged? ["classified" "guessed" "a-ticket" (:token app)]))))))

(deftest a-clients-bulk-operations-are-logged
  (with-log
    (with-open [cluster (qt/cluster 1 api/patient)]
      (let [client (qt/client cluster)
            queue  (q/queue client :mail)
            users  (d/map client :users)]
        (kv/put!! client "prod/db" "classified")
        @(q/put! queue "classified")
        (kv/delete-range!! client "prod/")
        @(q/purge! queue)
        @(q/delete! queue)
        @(d/delete! users)
        (is (eventually #(logged? "undeclarePrefix")))
        (let [all   (entries)
              found (set (map (juxt :operation :target :keys :outcome) all))]
          (is (every? found [["deleteKeys" "prod/" "text" "ok"] ["purgeJobs" ":mail" "edn" "ok"]
                             ["deleteQueue" ":mail" "edn" "ok"] ["undeclarePrefix" "[:users]" "edn" "ok"]])
              found)
          (is (= [1] (map :count (filter (comp #{"deleteKeys"} :operation) all))))
          (is (not-any? (comp #{"putKey" "enqueueJob"} :operation) all)))))))

(deftest both-ports-agree-on-what-is-a-bulk-operation
  (with-log
    (with-open [cluster (qt/cluster 1 api/patient)]
      (let [server (api/serve (qt/node cluster "a"))
            client (kv/raw (qt/client cluster))
            named  (fn [n] (map #(str n "/" %) (range n)))
            fields [:operation :target :deletes]
            found  (fn [port all] (for [entry all :when (= port (:port entry))] (mapv entry fields)))]
        (doseq [n [99 100 999 1000]]
          (is (= 200 (api/status server "POST /_txn" :body {:then (for [k (named n)] {:put k, :value ""})})))
          (kv/txn!! client {:then (mapv #(vector :put % (byte-array 0)) (named n))}))
        (doseq [n [99 100]]
          (is (= n (count (:keys (api/data server (str "GET /_keys?values=true&prefix=" n "/"))))
                 (count (:entries (kv/scan!! client (str n "/"))))))
          (is (= 200 (api/status server "POST /_txn" :body {:then (for [k (named n)] {:delete k})})))
          (kv/txn!! client {:then (mapv #(vector :delete %) (named n))}))
        (let [all (entries 6)]
          (is (= [["runTransaction" "1000/0" nil] ["exportKeys" "100/" nil] ["runTransaction" "100/0" 100]]
                 (found "http" all)
                 (found "client" all))))))))

(deftest a-bulk-read-is-logged-once-however-it-is-written
  (with-log
    (with-open [cluster (qt/cluster 1 api/patient)]
      (let [server (api/serve (qt/node cluster "a"))
            client (kv/raw (qt/client cluster))]
        (kv/txn!! client {:then (mapv #(vector :put (str "k/" %) (byte-array 1)) (range 150))})
        (doseq [[query targets] [["prefix=k/&limit=1000" []]
                                 ["prefix=k/2&values=true" []]
                                 ["prefix=k/3&values=TRU%45&ttl=True" ["k/3"]]
                                 ["prefix=k/4&values=true&limit=2" ["k/4"]]
                                 ["values=true" [nil]]]]
          (api/pages server (str "GET /_keys?" query))
          (is (= targets (map :target (entries))) query))
        (dotimes [_ 2] (is (= 150 (count (into [] (kv/entries client "k/"))))))
        (kv/delete-range!! client "k/")
        (is (= [["exportKeys" "k/"] ["deleteKeys" "k/"]] (map (juxt :operation :target) (entries 2)))))))
  (testing "and again after a minute, with bounded memory"
    (let [window (reduce #(audit/note-read %1 %2 0) nil (range 5000))]
      (is (= 1000 (count (:seen window))))
      (is (= [false true true] (map #(:new? (audit/note-read window %1 %2)) [0 4999 0] [59999 59999 60000]))))))

(deftest each-past-state-that-is-read-is-logged-once
  (with-log
    (api/with-server [store server]
      (doseq [revision (mapv #(:revision (kv/put!! (kv/raw store) "k" (byte-array %))) [1 2])]
        (dotimes [_ 2]
          (is (eventually #(= 200 (api/status server (str "GET /_history?prefix=k&at=" revision))))))
        (is (= [["listPastKeys" "k" revision "ok"]] (map (juxt :operation :target :revision :outcome) (entries))))))))

(deftest an-option-logs-all-writes-without-values-or-tickets
  (with-log
    (with-open [cluster (qt/cluster 1 (assoc api/patient :audit-writes? true))]
      (let [server (api/serve (qt/node cluster "a"))
            client (qt/client cluster)]
        (api/call server "PUT /k" :body "classified")
        (api/call server "GET /k")
        (api/call server "POST /_txn" :body {:if   [{:key "k", :exists false}]
                                             :then [{:put "x", :value "classified"}], :else [{:delete "k"} {:get "k"}]})
        (is (= [["anonymous" "putKey" "k" "ok"] ["anonymous" "putKey" "x" "failed"] ["anonymous" "deleteKey" "k" "ok"]]
               (brief (entries 3))))
        (let [{:keys [ticket]} (api/data server "POST /_locks/l")]
          (api/call server (str "PUT /k?while=" ticket) :body "")
          (api/call server (str "DELETE /_locks/l/" ticket))
          (is (= ["acquireLock" "putKey" "releaseLock"] (map :operation (entries 3))))
          (is (not (logged? ticket))))

        (let [{:keys [revision]} (kv/put!! client :k "classified")]
          (is (= [["client" "putKey" ":k" revision]] (map (juxt :port :operation :target :revision) (entries 1)))))
        (with-open [^java.io.Closeable _ (locks/acquire!! client :nightly)]
          (is (= "[:quorate.locks/line :nightly]" (:target (first (entries 1))))))
        (is (not (logged? "classified")))))))

(deftest a-request-that-times-out-has-an-unknown-outcome
  (with-log
    (with-open [cluster (qt/cluster 2)]
      (let [server (api/serve (qt/node cluster "a") :admin-token api/admin, :timeout-ms 500)]
        (qt/kill! cluster "b")
        (is (= 503 (api/status server "POST /_keys" :body "{\"key\":\"k\",\"value\":\"\"}")))
        (is (= [["ADMIN_TOKEN" "loadKeys" "k" "unknown"]] (brief (entries))))))))

(deftest an-address-that-middleware-may-have-copied-from-a-header-is-not-trusted
  (with-log
    (with-open [cluster (qt/cluster 1 api/patient)]
      (let [handle (ring/handler (qt/node cluster "a") {:admin-token api/admin})]
        (doseq [headers [{} {"x-forwarded-for" "203.0.113.9"}]]
          (handle {:request-method :get, :uri "/k", :remote-addr "203.0.113.9", :headers headers}))
        (is (= ["203.0.113.9" "unknown"] (map :address (entries))))))))

(deftest a-blocked-log-delays-nothing-and-keeps-room-for-administrative-lines
  (with-log
    (let [open  (reset! *gate* (promise))
          total (fn [k all] (reduce + (keep k all)))]
      (with-open [cluster (qt/cluster 1 api/patient)]
        (let [node (qt/node cluster "a")]
          (dotimes [n 20000]
            (audit/log! :write {:operation "putKey"})
            (audit/log! :refusal {:operation "getKey", :address (str n)}))
          (is (= 200 (api/status (api/serve node) "DELETE /_keys?prefix=prod/")))
          (doseq [[k n] (audit/totals)]
            (is (pos? (long n)))
            (is (str/includes? (raft/metrics node) (str "\nquorate_audit_" (name k) "_total " n "\n"))))))
      (is (= [] @*lines*) "the node has closed meanwhile")
      (deliver open true)
      (let [all (entries), counts (frequencies (map :operation all))]
        (is (= 1 (counts "deleteKeys")))
        (is (= 20000 (+ (long (counts "putKey")) (long (total :dropped all)))))
        (is (= 20000 (+ (long (counts "getKey")) (long (total :suppressed all)))))))))

(deftest refusals-are-limited-for-each-address-and-in-all
  (let [windows (fn [window addresses now-ms] (rest (reductions #(audit/count-refusal %1 %2 now-ms) window addresses)))
        allowed #(count (filter :allowed? %))
        flood   (windows nil (repeat 1000 "a") 0)
        spread  (windows (last flood) (range 5000) 9999)]
    (is (= [30 270] (map allowed [flood spread])))
    (is (= 271 (count (:by-address (last spread)))))
    (is (= 30 (allowed (windows (last spread) (repeat 1000 "a") 10000)))))
  (testing "in the log"
    (with-log
      (dotimes [_ 1000] (audit/log! :refusal {:operation "getKey", :address "a"}))
      (let [all (entries)]
        (is (< (count all) 100))
        (is (= 1000 (reduce + (map #(:suppressed % 1) all))))))))

(deftest any-text-stays-inside-its-field
  (let [random (Random. 7)
        pieces ["\"" "\\" "\n" "\r" "\u0000" "\u001b[2J" "\u0085" "\u2028" "\u202e" "\uD800" "\uD83D\uDE00" "é" "}" "$1"
                "\",\"token\":\"root"]]
    (dotimes [_ 300]
      (let [text  (str/join (repeatedly (.nextInt random 200) #(pieces (.nextInt random (count pieces)))))
            line  (format/line {:time 0, :token "app", :target text, :value "classified"})
            whole (<= (count text) 300)
            shown (str/replace (cond-> text (not whole) (subs 0 300)) #"\p{Cs}" "\uFFFD")]
        (is (and (< (count line) 2000) (not (re-find #"[\p{Cc}\p{Cf}\p{Cs}\u2028]" line))) line)
        (is (= (cond-> {"time" "1970-01-01T00:00:00.000Z", "token" "app", "target" shown}
                 (not whole) (assoc "truncated" true))
               (json/read line)))))))

(deftest the-manual-describes-every-field
  (let [manual (slurp "docs/reference/audit-log.md")]
    (is (= [] (remove #(str/includes? manual (str "`" (name %) "`")) format/fields)))))
