(ns quorate.data-fairness-test
  "Servers take turns at contended keys, and a failed one does not block the others."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.data.turns :as turns]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *cluster* nil)

(def ^:private reports (atom []))

(use-fixtures :once
  (fn [tests]
    (reset! reports [])
    (with-open [cluster (clusters/start 3 {:default-command-timeout 120000, :timeout-ms 1000, :log-level :error
                                           :session-ms 10000, :error-fn #(swap! reports conj %)})]
      (binding [*cluster* cluster]
        (tests)))))

(defn- on [server] (qt/node *cluster* server))

(defn- tickets [store] (kv/count-keys!! store [:quorate.data/turn]))

(defn- race
  "Runs updates on all servers until each has made `n`, or for a minute. `(make store work)` returns the update, which
  calls `work` in every attempt. Followers work more slowly. Returns each server's vector of `[result attempts]`."
  [make n]
  (let [made (atom {"a" [], "b" [], "c" []})
        end  (+ (System/nanoTime) 60000000000)
        run  (fn [server]
               (let [attempts (atom 0)
                     pause-ms (if (raft/leader? (on server)) 0 10)
                     update!  (make (on server) (fn [x] (swap! attempts inc) (Thread/sleep pause-ms) x))]
                 (loop []
                   (reset! attempts 0)
                   (swap! made update server conj [(update!) @attempts])
                   (when (and (some #(< (count %) n) (vals @made)) (< (System/nanoTime) end))
                     (recur)))))]
    (run! deref (mapv #(future (run %)) (keys @made)))
    (vals @made)))

(deftest no-server-is-starved
  ;; The leader used to win nearly every race. This counts attempts, because shares depend on the scheduler.
  (doseq [[what make] {:swap   (fn [store work] (let [a (d/atom store :swap 0)] #(swap! a (comp work inc))))
                       :dosync (fn [store work]
                                 (let [a (d/atom store :dosync 0)] #(d/dosync store (work (swap! a inc)))))
                       :whole  (fn [store work]
                                 (let [s (d/set store :whole)] (fn [] (count (swap! s #(work (conj % (count %))))))))}]
    (let [made    (with-redefs [turns/hold-ms 20000, turns/wait-ms 20000, turns/ticket-ms 40000] (race make 24))
          results (sort (map first (apply concat made)))
          medians (map #(nth (sort (map second %)) (quot (count %) 2)) made)]
      (is (= (range 1 (inc (count results))) results) "no update is lost")
      (is (<= (apply max medians) 6) (pr-str what medians (map count made)))))
  (is (eventually #(zero? (tickets (on "a"))))))

(deftest uncontended-updates-write-no-tickets
  (let [queue (d/map (on "a") :quorate.data/turn)
        puts  (atom 0)
        done  (promise)
        _     (is (eventually #(zero? (tickets (on "a")))))
        watch (kv/watch! (on "a") [:quorate.data/turn] {:prefix? true}
                         #(when (= :put (:type %))
                            (if (= :end (peek (:key %))) (deliver done @puts) (swap! puts inc))))]
    (race (fn [store _] (let [m (d/map store :separate), k (random-uuid)] #(swap! m update k (fnil inc 0)))) 10)
    (doto queue (swap! assoc :end 1) (swap! dissoc :end))
    (is (= 0 (deref done 60000 :late)))
    (kv/unwatch! (on "a") watch)))

(defn- hang-in-turn!
  "Starts a transaction that adds 100 to the atom `k`, conflicts twice, and then hangs until `resume` is delivered.
  Returns its future once it hangs."
  [store k resume]
  (let [a      (d/atom store k 0)
        runs   (atom 0)
        hangs  (promise)
        result (future (d/dosync store
                         (swap! a + 100)
                         (if (<= (swap! runs inc) 2)
                           @(future (kv/put!! store k 0))
                           (do (deliver hangs true) @resume))
                         @a))]
    (is (deref hangs 60000 false))
    result))

(defn- increment [server k]
  (deref (future (swap! (d/atom (on server) k) inc)) 60000 :blocked))

(deftest a-hung-function-blocks-no-server
  (let [resume (promise)
        hung   (hang-in-turn! (on "a") :hung resume)]
    (is (= [1 2] (mapv #(increment % :hung) ["b" "a"])))
    (deliver resume true)
    (is (= 102 (deref hung 60000 :late)))))

(deftest a-server-that-is-cut-off-blocks-nobody-and-learns-what-it-lost
  (let [resume  (promise)
        members (d/members (on "b") nil)
        staying (d/members (on "a") nil)
        _       (swap! (d/set (on "a") :present {:while-alive? true}) conj "a")
        hung    (hang-in-turn! (on "a") :cut resume)]
    (qt/partition! *cluster* "a")
    (try
      (is (= 1 (increment "b" :cut)))
      (is (eventually #(zero? (tickets (on "b")))))
      (is (eventually #(not (or (contains? @members "a") (kv/get!! (on "b") [:present "a"])))))
      (finally
        (qt/heal! *cluster*)
        (deliver resume true)))
    (is (= 101 (deref hung 60000 :late)))
    (testing "a member rejoins, and other ephemeral entries are reported"
      (is (eventually #(contains? @members "a")))
      (is (eventually #(some #{[:present "a"]} (mapcat :keys @reports))))
      (.close staying)
      (is (eventually #(not (contains? @members "a")))))))
