(ns quorate.machine-versions-test
  "Upgrading a state machine means raising its version and restarting the servers one by one."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually failure]]
            [quorate.impl.config :as config]
            [quorate.impl.node.migrations :as migrations]
            [quorate.raft :as raft]
            [quorate.replay :as replay]
            [quorate.test :as qt])
  (:import (java.util ArrayList)))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 60000})

(defn- add
  "Adds whole units to a balance, which is kept in cents from version 2 on. The result is the version."
  [state n {:keys [machine-version] :or {machine-version 0}}]
  [(update state :balance + (if (< machine-version 2) n (* 100 n))) machine-version])

(defn- to-cents [state to]
  (cond-> (update state :steps conj to)
    (= 2 to) (update :balance * 100)))

(def ^:private v0 {:reducer add, :initial-state {:balance 0, :steps []}})
(def ^:private v1 (assoc v0 :machine-version 1, :migrate to-cents))
(def ^:private v2 (assoc v1 :machine-version 2))

(defn- with-cluster
  "Calls `(f cluster deploy!)` with `n` servers that have `config`. `(deploy! server config)` restarts one."
  [n config f]
  (let [deployed (atom {})]
    (with-open [cluster (clusters/start n #(get @deployed % config))]
      (f cluster (fn [server config]
                   (swap! deployed assoc server config)
                   (qt/restart! cluster server))))))

(defn- with-unversioned
  "Like [[with-cluster]], with one server that begins at version 0, as the data of 0.6.0 may."
  [config f]
  (with-redefs [config/machine-version-default 0]
    (with-cluster 1 config f)))

(defn- current [node]
  (raft/state node (assoc patient :consistency :linearizable)))

(defn- blockers [node]
  (map :server (:machine-version-blockers (raft/status node))))

(deftest the-version-rises-when-the-last-server-has-been-upgraded
  (with-cluster 3 v1
    (fn [cluster deploy!]
      (let [client (qt/client cluster)
            _      (is (= [1 1] [(raft/submit!! client 5 patient) (raft/machine-version client)]))
            a      (deploy! "a" v2)
            seen   (atom nil)]
        (is (= [1 {:balance 5, :steps []}] [(raft/machine-version a) (current a)]) "a new cluster does not migrate")
        (add-watch a :k (fn [_ _ _ state] (reset! seen state)))
        (deploy! "b" v2)
        (eventually #(= ["c"] (blockers a)))
        (let [{:keys [error message]} (failure (raft/await-machine-version a 2 {:timeout-ms 100}))]
          (is (= :raft/unavailable error))
          (is (str/includes? message "the effective version is 1. c: ")))
        (is (= :raft/unavailable (error-of (raft/await-machine-version client 2 {:timeout-ms 100}))))
        (is (= 1 (raft/submit!! (deploy! "b" v1) 1 patient)) "any server can be rolled back")
        (run! #(deploy! % v2) ["b" "c"])
        (is (= 2 (raft/await-machine-version client 2 patient) (raft/await-machine-version a 1 patient)
               (raft/await-machine-version a 2 patient)))
        (eventually #(= {:balance 600, :steps [2]} @seen))
        (is (= 2 (raft/submit!! client 1 patient)))
        (is (= #{{:balance 700, :steps [2]}} (set (map #(current (qt/node cluster %)) ["a" "b" "c"]))))
        (is (= :raft/invalid (error-of (raft/await-machine-version a 3))))
        (testing "older code"
          (let [errors (atom [])
                c      (deploy! "c" (assoc v1 :error-fn #(swap! errors conj %)))]
            (is (re-find #"version 2" (eventually #(:out-of-service (raft/status c)))))
            (is (= :raft/unavailable (error-of @c) (error-of (raft/sync c)) (error-of (raft/submit!! c 1))))
            (is (= :out-of-service (:where (eventually #(first @errors)))))
            (is (= 2 (raft/submit!! client 1 patient)))
            (is (= {:balance 800, :steps [2]} (current (deploy! "c" v2))))))))))

(deftest a-cluster-without-a-version-migrates-step-by-step-and-only-once
  (with-unversioned (assoc v0 :reducer (fn [state n ctx] [(first (add state n ctx)) (contains? ctx :machine-version)]))
    (fn [cluster deploy!]
      (is (false? (raft/submit!! (qt/node cluster "a") 5)))
      (is (= 0 (raft/machine-version (qt/node cluster "a"))))
      (is (= 2 (raft/await-machine-version (deploy! "a" v2) 2 patient)))
      (let [migrate (fn [_ _] (throw (Exception. "The snapshot is migrated already.")))
            change! migrations/change!
            ;; start used to return between the snapshot and its version.
            node    (with-redefs [migrations/change! (fn [rt change] (Thread/sleep 500) (change! rt change))]
                      (deploy! "a" (assoc v2 :migrate migrate)))]
        (is (= [2 {:balance 500, :steps [1 2]}] [(raft/machine-version node) @node]))))))

(deftest a-migration-that-fails-its-dry-run-leaves-the-version-and-the-state
  (with-cluster 1 v1
    (fn [cluster deploy!]
      (raft/submit!! (qt/node cluster "a") 5)
      (doseq [migrate [(fn [_ _] (throw (Exception. "Broken"))) (fn [state _] (assoc state :rate inc))]
              :let    [errors (atom [])
                       node   (deploy! "a" (assoc v2 :migrate migrate, :error-fn #(swap! errors conj %)))]]
        (is (= {:where :migrate, :from 1, :to 2, :dry-run? true}
               (select-keys (eventually #(first @errors)) [:where :from :to :dry-run?])))
        (is (= [["a"] 1] [(blockers node) (raft/submit!! node 0 patient)]))
        (is (= {:balance 5, :steps []} @node)))
      (is (= 2 (raft/await-machine-version (deploy! "a" v2) 2 patient))))))

(deftest a-migration-that-returns-nil-or-is-not-deterministic-fails-its-dry-run
  (doseq [[migrate advice] [[(fn [state to] (when (= 2 to) state)) #"returned nil for version 3.*Return the state"]
                            [(fn [state _] (assoc state :id (random-uuid))) #"different results"]
                            [(fn [state _] (assoc state :at (System/currentTimeMillis))) #"different results"]]]
    (with-cluster 1 v1
      (fn [cluster deploy!]
        (raft/submit!! (qt/node cluster "a") 5 patient)
        (let [errors (atom [])
              node   (deploy! "a" (assoc v1 :machine-version 3, :migrate migrate, :error-fn #(swap! errors conj %)))]
          (eventually #(or (seq @errors) (= 3 (raft/machine-version node))))
          (is (re-find advice (str (ex-message (:error (first @errors))))))
          (is (= [true 1 {:balance 5, :steps []}] [(:dry-run? (first @errors)) (raft/machine-version node) @node])))))))

(deftest the-states-before-the-oldest-snapshot-of-an-unversioned-cluster-need-its-initial-state
  (with-unversioned v0
    (fn [cluster deploy!]
      (run! #(raft/submit!! (qt/node cluster "a") % patient) [5 6])
      (let [node (deploy! "a" (assoc-in v1 [:initial-state :balance] 1000))]
        (is (= :raft/compacted (error-of (raft/state-at node 1))))
        (is (= 5 (:balance (raft/state-at node 1 (select-keys v0 [:initial-state])))))))))

(deftest a-dry-run-accepts-a-nil-state-and-differences-that-a-writer-may-explain
  (doseq [config [{:initial-state nil, :migrate (fn [state _] state)}
                  {:initial-state []
                   :migrate       (fn [_ _] (StringBuilder.))
                   :writers       {StringBuilder (fn [_] ['my/cache (rand)])}
                   :readers       {'my/cache (fn [_] (StringBuilder.))}}]
          :let   [config (assoc config :reducer (fn [state _ _] [state nil]))]]
    (with-cluster 1 (assoc config :machine-version 1)
      (fn [cluster deploy!]
        (raft/submit!! (qt/node cluster "a") 5 patient)
        (is (= 2 (raft/await-machine-version (deploy! "a" (assoc config :machine-version 2)) 2 patient)))))))

(deftest a-dry-run-does-not-touch-a-mutable-state
  (let [common {:reducer (fn [state _ _] [state nil])
                :writers {StringBuilder (fn [text] ['my/text (str text)])}
                :readers {'my/text (fn [^String text] (StringBuilder. text))}}]
    ;; A list can be copied; an object of another class has to be encoded.
    (doseq [[state migrate expected] [[(ArrayList.) (fn [^ArrayList steps to] (doto steps (.add to))) "[2]"]
                                      [(StringBuilder.) (fn [^StringBuilder steps to] (.append steps (str to))) "2"]]
            :let [config (assoc common :initial-state state, :migrate migrate)]]
      (with-cluster 1 (assoc config :machine-version 1)
        (fn [cluster deploy!]
          (raft/submit!! (qt/node cluster "a") 0 patient)
          (let [node (deploy! "a" (assoc config :machine-version 2))]
            (raft/await-machine-version node 2 patient)
            (is (= expected (str @node)))))))))

(deftest a-slow-dry-run-holds-up-no-entry-and-a-crash-repeats-the-migration
  (with-cluster 1 v1
    (fn [cluster deploy!]
      (raft/submit!! (qt/node cluster "a") 0 patient)
      (let [running (promise)
            release (promise)
            config  (assoc v2 :migrate (fn [state to] (deliver running true) @release (to-cents state to)))
            node    (deploy! "a" config)]
        (is (deref running 60000 false))
        (is (= 1 (raft/submit!! node 5 patient)))
        (deliver release true)
        (raft/await-machine-version node 2 patient)
        (qt/kill! cluster "a")
        (is (= {:balance 500, :steps [2]} (current (deploy! "a" config))))))))

(deftest a-migration-that-fails-after-all-stops-the-server-until-it-is-corrected
  (with-cluster 1 v1
    (fn [cluster deploy!]
      (raft/submit!! (qt/node cluster "a") 5)
      (let [errors  (atom #{})
            migrate (fn [state to]
                      (if (str/starts-with? (.getName (Thread/currentThread)) "quorate-apply")
                        (throw (Exception. "Broken"))
                        (to-cents state to)))
            node    (deploy! "a" (assoc v2 :migrate migrate, :error-fn #(swap! errors conj (:where %))))]
        (is (str/includes? (:message (failure (raft/await-machine-version node 2 patient))) "out of service"))
        (eventually #(= #{:migrate :out-of-service} @errors))
        (is (= [1 {:balance 5, :steps []}] [(raft/machine-version node) @node])))
      (is (= {:balance 500, :steps [2]} (current (deploy! "a" v2)))))))

(deftest a-state-machine-gets-the-version-and-the-stop
  (let [config {:state-machine (fn [_ raft-state] (:machine-version raft-state)), :machine-version 1}]
    (with-cluster 1 config
      (fn [cluster deploy!]
        (is (= 1 (raft/submit!! (qt/node cluster "a") :x)))
        (let [node (doto (deploy! "a" (assoc config :machine-version 2)) (raft/await-machine-version 2 patient))]
          (is (= 2 (raft/submit!! node :x))))
        (let [node (deploy! "a" config)]
          (eventually #(:out-of-service (raft/status node)))
          (is (eventually #(= [1 1] ((juxt :index :machine-version) (raft/status node))))))))))

(deftest a-group-has-its-own-version
  (with-open [cluster (clusters/start 1)]
    (let [store (qt/node cluster "a")]
      (with-open [group (raft/start-group store :ledger v1)]
        (is (= 1 (raft/submit!! group 5 patient))))
      (let [group (raft/start-group store :ledger v2)]
        (is (= 2 (raft/await-machine-version group 2 patient)
               (raft/machine-version (qt/client cluster {:group :ledger}))))
        (is (= {:balance 500, :steps [2]} @group)))
      (is (= :raft/invalid (error-of (raft/machine-version store)))))))

(deftest a-replay-gives-each-entry-the-version-that-it-had
  (clusters/with-directory
   (fn [directory]
     (let [data     (str (io/file directory "a"))
           file     (str (io/file directory "recording"))
           start    #(raft/start (assoc % :this-server "a", :servers ["a"], :log-directory data, :keep-history 100
                                        :log-bytes clusters/log-bytes, :log-level :error))
           migrated {:balance 700, :steps [2]}]
       (with-open [^java.io.Closeable node (start v1)]
         (run! #(raft/submit!! node % patient) [1 2]))
       (with-open [^java.io.Closeable node (doto (start v2) (raft/await-machine-version 2 patient))]
         (raft/submit!! node 4)
         (is (= [1 1 2] (into [] (map :machine-version) (raft/history node))))
         (is (= [{:balance 1, :steps []} migrated] (map #(raft/state-at node %) [1 3])))
         (is (= 3 (:entries (replay/record! node file)))))
       (is (= migrated (raft/state-at data 3 v2)))
       (is (= {:ok? true, :entries 3} (replay/run file add {:migrate to-cents})))
       (is (= [false 3] ((juxt :ok? :index) (replay/run file (fn [state n _] [(first (add state n {})) 1])
                                                        {:migrate to-cents}))))
       (is (= :raft/state-machine (error-of (replay/run file add {:migrate (fn [_ _] (throw (Exception. "Broken")))}))))
       (is (= :raft/refused (error-of (replay/run file add {:machine-version 1}))
              (error-of (raft/state-at data 3 v1))))))))

(deftest check-reducer-checks-an-upgrade
  (let [check   #(qt/check-reducer add (merge (dissoc v2 :reducer) {:entries [1 2 3], :from-version 1, :seeds 4} %))
        clocked (fn [state _ {:keys [machine-version]}] [state (when (= 2 machine-version) (rand))])]
    (is (= {:ok? true} (check {})))
    (is (= :clock-or-random (:mistake (check {:migrate (fn [state _] (assoc state :at (rand)))}))))
    (is (= :unreadable (:mistake (check {:migrate (fn [state _] (assoc state :rate inc))}))))
    (is (= :migration (:mistake (check {:migrate (fn [state _] (update state :balance #(/ 1 (dec %))))}))))
    (is (= :migration (:mistake (check {:migrate (fn [state to] (when (= 3 to) state))}))))
    (is (= :raft/invalid (error-of (check {:from-version nil})) (error-of (check {:from-version 2}))))
    (is (= [true false] (map #(:ok? (qt/check-reducer clocked {:entries [1], :machine-version %, :seeds 1})) [1 2])))))

(deftest a-version-or-migration-that-cannot-work-is-refused
  (doseq [[k config] [[:machine-version (assoc v1 :machine-version -1)]
                      [:machine-version {:machine :kv, :machine-version 1}]
                      [:migrate (assoc v1 :migrate 7)]
                      [:migrate {:state-machine list, :machine-version 1, :migrate to-cents}]]]
    (is (= {:error :raft/config, :key k}
           (dissoc (failure (raft/start (assoc config :this-server "a", :servers ["a"]))) :message)))))

;; The replacement replayed the log from its own initial state, and so had stock that the others did not.
(deftest a-replaced-server-gets-the-state-that-the-cluster-started-with
  (doseq [version [{} {:machine-version 1}]
          :let    [configs (atom {})
                   old     (merge v0 version)]]
    (clusters/with-nodes
      ["a" "b" "c"]
      (fn [config] (swap! configs assoc (:this-server config) config) (raft/start (merge config old)))
      raft/close
      (fn [{:strs [a b c]}]
        (raft/submit!! a 5 patient)
        (when (empty? version)
          (run! (fn [node] (raft/sync node patient) @(raft/snapshot! node patient)) [a b c]))
        (raft/close c)
        (with-open [replacement (raft/start (-> (merge (@configs "c") old)
                                                (assoc :join? true)
                                                (assoc-in [:initial-state :balance] 1000)
                                                (update :log-directory str "-new")))]
          (is (= {:balance 5, :steps []} (current replacement))))))))

(deftest an-empty-cluster-starts-from-the-initial-state-of-its-first-version
  (testing "a snapshot of the state before versions is discarded"
    (with-unversioned v0
      (fn [cluster deploy!]
        (raft/sync (qt/node cluster "a") patient)
        @(raft/snapshot! (qt/node cluster "a"))
        (let [node (deploy! "a" (assoc v2 :initial-state {:balance 700, :steps []}))]
          (raft/submit!! node 1 patient)
          (is (= {:balance 800, :steps []} (current node)))))))
  (testing "an upgrade before the first entry migrates the stored initial state"
    (with-cluster 1 (assoc-in v1 [:initial-state :balance] 3)
      (fn [cluster deploy!]
        (current (qt/node cluster "a"))
        (let [node (deploy! "a" (assoc v2 :initial-state {:balance 700, :steps []}))]
          (raft/await-machine-version node 2 patient)
          (raft/submit!! node 1 patient)
          (is (= {:balance 400, :steps [2]} (current node)))
          (raft/submit!! node 1 patient)
          @(raft/snapshot! node)
          (is (= {:balance 400, :steps [2]} (raft/state-at node 1)) "a later snapshot does not replace the first"))))))

(deftest an-upgrade-across-too-many-versions-is-held-back
  (with-cluster 1 v1
    (fn [cluster deploy!]
      (raft/submit!! (qt/node cluster "a") 1 patient)
      (let [errors (atom [])
            node   (deploy! "a" (assoc v1 :machine-version 20270104, :error-fn (fn [& args] (swap! errors conj args))))]
        (eventually #(str/includes? (pr-str @errors) "the limit is 10000 calls"))
        (is (= 1 (raft/machine-version node)))))))
