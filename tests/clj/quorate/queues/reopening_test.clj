(ns quorate.queues.reopening-test
  "Programs written for 0.3.0 open a queue or log for every use, and expect the options in their code to apply."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [clojure.tools.logging :as logging]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.node :as node]
            [quorate.impl.queues.opening.handles :as handles]
            [quorate.impl.queues.opening.notes :as notes]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited store]]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.util Map)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(def ^:private limit {:limit {:count 5}})

(defn- members-and-clients [] [(store) (qt/client qt/*cluster*)])

(defn- with-warnings
  "Calls `f` with a function that returns the warnings that match a pattern."
  [f]
  (let [messages (atom [])]
    (with-redefs [logging/log* (fn [_ level _ message] (when (= :warn level) (swap! messages conj (str message))))]
      (f (fn [pattern] (filterv #(re-find pattern %) @messages))))))

(deftest equal-arguments-give-the-identical-handle
  (doseq [store (members-and-clients)
          open  [q/queue q/log]
          opts  [nil limit]
          :let  [id     (random-uuid)
                 handle (open store id opts)]]
    (is (identical? handle (open store id opts)))
    (is (true? (contains? (hash-set handle store) (open store id opts))))
    (is (not= handle (open store id (assoc opts :timeout-ms 59999))))
    (q/delete!! handle)
    (is (identical? handle (open store id opts))))
  (is (identical? (q/dead-letters (q/queue (store) :same)) (q/queue (store) [:same :dead])))
  (testing "and each handle keeps its own :heft"
    (let [open  #(q/log (store) :weighed {:limit {:heft 10}, :heft %})
          light (open count)
          heavy (open (constantly 10))]
      (is (identical? light (open count)))
      (dotimes [_ 3] (q/append!! light "a"))
      (q/append!! heavy "a")
      (is (= :queues/full (support/with-patient-commands #(error-of (q/append!! light "a" {:timeout-ms 50}))))))))

(deftest reopening-sends-at-most-one-read
  (doseq [store (members-and-clients)
          [open opts reads] [[q/queue nil 0] [q/log nil 0] [q/queue limit 1] [q/log limit 1]
                             [#(q/log %1 %2 (assoc %3 :heft (fn [_] (count %3)))) limit 1]]
          :let [id       (random-uuid)
                thread   (Thread/currentThread)
                request! node/request!
                sent     (atom [])]]
    (open store id opts)
    (with-redefs [node/request! (fn [rt kind & more]
                                  (when (identical? thread (Thread/currentThread)) (swap! sent conj kind))
                                  (apply request! rt kind more))]
      (open store id opts))
    (is (= (repeat reads abi/kind-read) @sent))))

(deftest reopening-needs-no-quorum
  (with-open [cluster (clusters/start 3 support/config)]
    (let [stores   [(qt/node cluster "a") (qt/client cluster)]
          open-all #(vec (for [store stores, open [q/queue q/log], [id opts] {:by-name nil, :limited limit}]
                           (open store id (assoc opts :timeout-ms 600000))))
          before   (open-all)]
      (qt/partition! cluster "a" "b" "c")
      (testing "before the outage is detected"
        (is (true? (= before (awaited (future (open-all)))))))
      (is (eventually #(not-any? (comp :leader raft/status) stores)))
      (is (true? (= before (awaited (future (open-all))))))
      (testing "but changed options do"
        (doseq [store stores]
          (is (error-of (q/queue store :limited {:limit {:count 6}, :timeout-ms 200}))))))))

(deftest reopening-restores-options-that-were-changed-or-deleted
  (let [[member client] (members-and-clients)]
    (doseq [[here there] [[member client] [client member] [member member]]
            open         [q/queue q/log]
            change!      [#(q/configure!! % {:limit {:count 9}}) #(q/configure!! % {:limit nil}) q/delete!!]
            :let         [id (random-uuid)]]
      (open here id limit)
      (change! (open there id))
      (open here id limit)
      (is (= limit (select-keys (q/options (open there id)) [:limit]))))))

(deftest reopening-restores-options-that-vanished-from-the-store
  (let [id (random-uuid)]
    (q/log (store) id limit)
    ;; As they do when an older backup is restored.
    (kv/delete!! (store) [:quorate.queues/options :log id])
    (is (= limit (q/options (q/log (store) id limit))))))

(deftest handles-do-not-accumulate
  (with-open [cluster (qt/cluster 1 support/config)]
    (let [store (qt/node cluster "a")
          rt    (:quorate.raft/runtime store)
          sizes (fn []
                  (System/gc)
                  (mapv (fn [^Map m] (locking m (.size m))) ((juxt :interned :confirmed) (handles/registry rt))))]
      (doseq [open [q/queue q/log], i (range 20)]
        (q/delete!! (open store i limit)))
      (is (eventually #(= [0 0] (sizes))))
      (is (= {} @(notes/all rt)))
      (testing "even if this process deletes none"
        (let [kept (q/queue store :kept)]
          (dotimes [i 6000] (q/queue store i))
          (dotimes [i 100] (q/queue store 0 {:timeout-ms (+ 60001 i)}))
          (is (eventually #(= [(+ 4095 @#'handles/variants-max 1) 4096] (sizes))) (sizes))
          (is (identical? kept (q/queue store :kept))))))))

(deftest options-that-a-program-no-longer-names-are-reported
  (with-warnings
    (fn [warnings]
      (let [earlier (qt/client qt/*cluster*)
            named   #(mapv second (map (partial re-find #"(\S+) has the stored option") (warnings %)))]
        (doseq [id [:changed :bare :silent :named]]
          (q/log earlier id {:keep {:count 5}}))
        (q/queue earlier :limited limit)
        (q/log (store) :silent {:replace-options? false})
        (q/log (store) :named {:keep {:count 5}})
        (q/log (store) :named)
        (doseq [timeout-ms [60001 60002]]
          (q/log (store) :changed {:limit {:count 1000}, :timeout-ms timeout-ms})
          (q/log (store) :bare {:timeout-ms timeout-ms}))
        (q/queue (store) :limited {:attempts 2})
        (is (eventually #(= [":limited"] (named #"option :limit \{:count 5\}.*:replace-options\? true"))))
        (is (eventually #(= [":bare" ":changed"] (sort (named #"option :keep \{:count 5\}")))))
        (is (= {:keep {:count 5}, :limit {:count 1000}} (q/options (q/log (store) :changed))) "they still merge")))))

(deftest all-options-can-be-replaced
  (let [log   (q/log (store) :replaced {:keep {:count 5}})
        queue (q/queue (store) :replaced {:limit {:count 1}, :attempts 2, :dead :elsewhere})]
    (q/log (store) :replaced {:limit {:count 1000}, :replace-options? true})
    (is (= {:limit {:count 1000}} (q/options log)))
    (q/log (store) :replaced {:replace-options? true})
    (is (= {} (q/options log)))
    (q/log (store) :replaced limit)
    (is (= {:keep {:ms 9}} (q/configure!! log {:keep {:ms 9}, :replace-options? true})))
    (q/queue (store) :replaced {:retry-ms 7, :replace-options? true})
    (is (= {:attempts 25, :default-attempts? true, :retry-ms 7, :retry-jitter 0.2, :dead [:replaced :dead]}
           (q/options queue)))
    (is (= {:attempts 3, :retry-ms 1000, :retry-jitter 0.2, :dead [:replaced :dead]}
           (q/configure!! queue {:attempts 3, :replace-options? true})))))

(deftest repeated-redelivery-warns-and-names-skip
  (doseq [[traverse! opts] [[run! nil] [run! {:auto-commit? false}] [#(%1 (first %2)) {:strict? true}]
                            [#(%1 (first %2)) {:auto-commit? false}]]]
    (with-warnings
      (fn [warnings]
        (let [log    (q/log (store) (random-uuid))
              offset (q/append!! log :bad)
              fail!  #(is (thrown? ArithmeticException (traverse! (fn [_] (throw (ArithmeticException.))) %)))
              logged #(count (warnings (re-pattern (str "offset " offset ",.*skip!"))))]
          (q/append!! log :good)
          (with-open [r (q/reader log :r opts)]
            (dotimes [_ 2] (fail! r))
            (is (= 0 (logged)))
            (dotimes [_ 10] (fail! r))
            (is (= 1 (logged)))
            (q/skip!! r)
            (is (= [:good] (into [] (take 1) r))))))))
  (testing "also if the reader is opened anew each time"
    (with-warnings
      (fn [warnings]
        (q/append!! (q/log (store) :poisoned) :bad)
        (dotimes [_ 3]
          (with-open [r (q/reader (q/log (store) :poisoned) :r)]
            (is (thrown? ArithmeticException (run! (fn [_] (throw (ArithmeticException.))) r)))))
        (is (= 1 (count (warnings #"stopped 3 times.*skip!"))))))))
