(ns quorate.log-lifecycle-test
  "Creating, configuring, trimming and deleting logs."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [clojure.tools.logging :as logging]
            [quorate.clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.logs.pages :as pages]
            [quorate.impl.queues.opening.notes :as notes]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.queues.old-data :as old-data]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)

(use-fixtures :once (qt/cluster-fixture 1 {:default-command-timeout 60000, :session-ms 120000, :log-level :error}))

(defn- store [] (qt/node qt/*cluster* "a"))

(defmacro ^:private outcome [& body]
  `(try ~@body (catch ExceptionInfo e# (:error (ex-data e#)))))

(defn- fill! [log n]
  (run! deref (mapv #(q/append! log %) (range n))))

(defn- try-append!
  "Fails at once if the log is full."
  [log]
  (outcome (d/dosync (store) (q/append! log :x) :appended)))

(defn- consume! [log n]
  (with-open [r (q/reader log :r)]
    (let [found (deref (future (outcome (into [] (take n) r))) 60000 :still-waiting)]
      @(q/seen! r)
      found)))

(defn- await-count [log n]
  (eventually #(= n (:count @log))))

(defn- await-trimming!
  "Returns once the engine has had its chance to trim."
  []
  (let [witness (q/log (store) :witness {:keep {:ms 1000}})]
    (fill! witness 1)
    (is (await-count witness 0))))

(defn- keys-of [log]
  (filter #(some #{(:name log)} (flatten %)) (map :key (:entries (kv/scan!! (store) [])))))

(defn- with-messages
  "Calls `f` with a function that counts the logged messages that match a pattern."
  [f]
  (let [messages (atom [])]
    (with-redefs [logging/log* (fn [_ _ _ message] (swap! messages conj (str message)))]
      (f (fn [pattern] (count (filter #(re-find pattern %) @messages)))))))

(deftest options-belong-to-the-log
  (q/log (store) :kept {:keep {:count 1}})
  (q/log (store) :kept {:keep {:ms 86400000}})
  (q/log (store) :kept {:limit {:count 5}})
  (qt/restart! qt/*cluster* "a")
  (let [log (q/log (store) :kept)]
    (is (= {:keep {:ms 86400000}, :limit {:count 5}} (q/options log)))
    (doseq [wrong [{:keep 5} {:keep {:ms -1}} {:attempts 1} {:heft count}]]
      (is (= :raft/invalid (outcome @(q/configure! log wrong)))))
    (fill! log 5)
    (is (= :queues/full (try-append! log)))
    (let [waiting (q/append! log 5)]
      (is (= {:keep {:ms 86400000}} @(q/configure! log {:limit nil})))
      (is (pos-int? @waiting)))
    (is (= (range 6) (consume! log 6)))
    (await-trimming!)
    (is (= 6 (:count @log)))
    @(q/configure! log {:keep nil})
    (is (await-count log 0))))

(deftest trimmed-entries-do-not-fill-a-log-and-their-reader-is-told
  (let [log (q/log (store) :aged {:keep {:ms 200}, :limit {:count 3}})]
    (.close (q/reader log :r))
    (.close (q/reader log :away))
    (fill! log 3)
    (is (await-count log 0))
    (is (= 0 (:behind (:r (q/readers log)))))
    (is (= :queues/trimmed (consume! log 1)))
    @(q/configure! log {:keep {:ms 86400000}})
    (is (= :appended (try-append! log)))
    (is (= [:x] (consume! log 1)))))

(deftest reading-creates-nothing
  (let [log     (q/log (store) :absent)
        polling (pages/await-page! log @(pages/newest! log) 10 60000)]
    (is (= {:count 0, :bytes 0, :oldest nil, :readers {}} @log))
    (is (= {:entries [], :missed 0, :next pages/start} @(pages/page! log pages/start 10)))
    (is (= [{} 0 false] [(q/options log) @(pages/remove! log [1 1 1]) @(q/forget! log :r)]))
    (is (= [false nil []] [(q/exists? log) (some #{:absent} (q/logs (store))) (keys-of log)]))
    (q/append!! log :first)
    (is (= [:first] (map :value (:entries @polling))))
    (is (= [true :absent nil] [(q/exists? log) (some #{:absent} (q/logs (store))) (:unconfigured? @log)]))))

(deftest deleting-leaves-nothing-behind
  (let [rt        (:quorate.raft/runtime (qt/restart! qt/*cluster* "a"))
        resources (fn [] (mapv count [@(:kv-watches rt) @(:at-close rt) @(notes/all rt) (:timers (:background rt))]))
        baseline  (resources)
        opts      {:keep {:ms 86400000}, :limit {:count 10000}}
        log       (q/log (store) :doomed opts)]
    (fill! log 5000)
    (is (str/includes? (raft/metrics (store)) "quorate_log_used_ratio{log=\":doomed\"} 0.5\n"))
    (is (= (range 4500) (consume! log 4500)))
    (let [cursor @(pages/newest! log)]
      (is (= [true false] [@(q/delete! log) @(q/delete! log)]))
      (is (eventually #(and (empty? (keys-of log)) (= baseline (resources)))) (pr-str (keys-of log) (resources)))
      (is (not (str/includes? (raft/metrics (store)) ":doomed")))
      (testing "the handle re-creates the log, and an old cursor skips nothing"
        (q/append!! log :again)
        (is (= opts (q/options log)))
        (is (= [[:again] true] ((juxt #(map :value (:entries %)) :restored?) @(pages/page! log cursor 10))))))))

(deftest logs-whose-encoded-names-share-a-prefix-are-separate
  (let [[one other] (map #(q/log (store) %) ["a" "a\u0000b"])]
    (q/append!! one :first)
    (fill! other 3)
    (.close (q/reader other :other))
    (q/append!! one :second)
    (is (= {} (q/readers one)))
    (is (= [:first :second] (map :value (:entries @(pages/page! one pages/start 10))) (consume! one 2)))
    @(q/delete! one)
    (is (= [0 1 2] (consume! other 3)))))

(deftest a-nearly-full-log-is-reported
  (with-messages
    (fn [logged]
      (fill! (q/log (store) :filling {:limit {:count 10}}) 8)
      (is (eventually #(= 1 (logged #":filling has used 80 %")))))))

(deftest a-lock-fences-appends-even-while-they-wait
  (let [log     (q/log (store) :fenced {:limit {:count 1}})
        grant   (l/acquire!! (store) :writer)
        _       (q/append!! log 1 {:while grant})
        waiting (q/append! log 2 {:while grant})]
    @(l/release! grant)
    @(q/configure! log {:limit nil})
    (is (= :locks/lost (outcome @waiting) (outcome (d/dosync (store) (q/append! log 3 {:while grant})))))
    (is (= 1 (:count @log)))))

(deftest a-transaction-can-use-the-room-that-its-commit-frees
  (let [log (q/log (store) :loop {:limit {:count 1}})]
    (fill! log 1)
    (with-open [r (q/reader log :r)]
      (is (= 0 (first r)))
      (is (= :done (outcome (d/dosync (store) (q/append! log 1) (q/seen! r) :done)))))))

(deftest closing-the-store-releases-appends-and-long-polls
  (let [log     (doto (q/log (store) :closing {:limit {:count 1}}) (fill! 1))
        waiting (q/append! log 1 {:timeout-ms 600000})
        polling (pages/await-page! log @(pages/newest! log) 1 600000)]
    (qt/restart! qt/*cluster* "a")
    (is (= :raft/shutdown (outcome (deref waiting 60000 :still-waiting))))
    (is (contains? #{[] :raft/shutdown} (outcome (:entries (deref polling 60000 nil)))))))

(deftest a-log-without-stored-options-is-not-trimmed-until-it-is-configured
  (old-data/log! (store) :legacy {:entries 5, :consumed 3})
  (with-messages
    (fn [logged]
      (let [log (last (repeatedly 2 #(q/log (store) :legacy)))]
        (is (= 1 (logged #":legacy has no stored options")))
        (q/append!! log 5)
        (.close (q/reader log :new {:from :now}))
        (is (= [3] (consume! log 1)))
        (await-trimming!)
        (is (= [6 true] ((juxt :count :unconfigured?) @log)))
        @(q/configure! log {})
        (is (await-count log 2))
        @(q/delete! log)
        (is (eventually #(empty? (keys-of log))))))))

(deftest the-engine-enforces-the-limit-of-an-old-log
  (old-data/log! (store) :mixed {:entries 4, :consumed 1, :options {:limit {:count 3}}})
  (let [log (q/log (store) :mixed)]
    (is (= :queues/full (try-append! log)))
    (is (= [1] (consume! log 1)))
    (is (await-count log 2))))

(deftest an-old-log-that-is-full-is-trimmed-once-it-is-used
  (doseq [touch! [#(q/append!! % :new) try-append! #(q/log (store) (:name %) {:keep {:count 1}})]
          :let [log (q/log (store) (random-uuid))]]
    (old-data/log! (store) (:name log) {:entries 3, :options {:keep {:count 1}, :limit {:count 3}}})
    (touch! log)
    (is (await-count log 1))))

(deftest a-limit-alone-warns-that-it-starts-trimming-an-old-log
  (with-messages
    (fn [logged]
      (doseq [limit! [#(q/log (store) (:name %1) %2) (comp deref q/configure!)]
              :let [log (q/log (store) (random-uuid))]]
        (old-data/log! (store) (:name log) {:entries 1})
        (limit! log {:limit {:count 1}})
        (is (thrown-with-msg? ExceptionInfo #"no readers" (d/dosync (store) (q/append! log 1)))))
      (is (= 2 (logged #"options without :keep"))))))
