(ns quorate.runner-test
  "The threads that run callbacks."
  (:require [clojure.test :refer [deftest is]]
            [clojure.tools.logging :as log]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CountDownLatch ForkJoinPool LinkedBlockingQueue TimeUnit)
           (java.util.concurrent.atomic AtomicLong)
           (quorate.impl Runner)))

(set! *warn-on-reflection* true)

(defn- race!
  "Offers tasks from two threads while the runner is stopped. Returns how many were taken, and how many ran."
  []
  (let [r       (runner/runner "runner-test" 100000)
        ran     (AtomicLong.), taken (AtomicLong.)
        started (CountDownLatch. 2)
        offers  (doall (repeatedly 2 (fn []
                                       (future
                                         (.countDown started)
                                         (while (when (runner/offer! r (fn [] (.incrementAndGet ran)))
                                                  (.incrementAndGet taken)))))))]
    (.await started 10 TimeUnit/SECONDS)
    (runner/stop! r 10000)
    (run! #(deref % 10000 nil) offers)
    [(.get taken) (.get ran)]))

(deftest what-is-taken-runs-even-while-the-runner-is-stopped
  (dotimes [_ 200]
    (let [[taken ran] (race!)]
      (is (= taken ran)))))

(deftest a-task-that-gets-behind-the-end-of-the-queue-is-refused
  (let [r     (runner/runner "runner-test" 10)
        field (doto (.getDeclaredField Runner "tasks") (.setAccessible true))
        ^LinkedBlockingQueue tasks (.get field r)]
    ;; Stops the runner after `offer!` has seen it running, and before the task is queued.
    (.set field r (proxy [LinkedBlockingQueue] []
                    (take [] (.take tasks))
                    (offer [task]
                      (.set field r tasks)
                      (is (runner/stop! r 10000))
                      (.offer tasks task))))
    (is (false? (runner/offer! r (fn []))))))

(defn- items!
  "Gives `r` a task of `n` items: `(f i)` for each."
  [r n f]
  (runner/offer-items! r n (fn [items] (runner/each-item [i items] (f i)))))

(deftest each-item-is-done-once-and-begun-in-order-though-some-wait-for-later-ones
  (let [r     (runner/relay "relay-test" 100)
        begun (atom [])
        gates (vec (repeatedly 300 promise))
        each  (fn [i]
                (swap! begun conj i)
                (deliver (gates i) true)
                ;; The first callback blocks without notice, like those of fluree's users. The second announces it.
                (case (long (mod i 40))
                  7  (deref (gates (+ i 3)))
                  20 (do (Runner/aboutToWait) (deref (gates (+ i 30))))
                  nil))]
    (dotimes [task 3]
      (items! r 90 #(each (+ (* 90 task) %))))
    (dotimes [i 30]
      (is (true? (runner/offer! r #(each (+ 270 i))))))
    (is (eventually #(= 300 (count @begun))))
    (is (= (range 300) @begun))
    (is (true? (runner/stop! r 10000)) "all threads have ended")
    (is (false? (runner/offer! r (fn []))))))

(deftest a-runner-that-does-not-relay-waits-for-each-task
  (let [r (runner/runner "runner-test" 10), gate (promise), second-ran (promise)]
    (runner/offer! r #(deref gate))
    (runner/offer! r #(deliver second-ran true))
    (is (= :not-yet (deref second-ran 300 :not-yet)))
    (deliver gate true)
    (is (true? (runner/stop! r 10000)))
    (is (true? (deref second-ran 0 :never)))))

(deftest only-so-many-are-held-up-and-one-line-says-so
  (let [r     (runner/relay "relay-test" 10000)
        gate  (promise)
        ran   (AtomicLong.)
        lines (atom [])
        waits (fn [] (Runner/aboutToWait) @gate (.incrementAndGet ran))]
    (with-redefs [log/log* (fn [_ level _ message] (swap! lines conj [level message]))]
      (dotimes [_ (+ 10 Runner/HELD_UP_MAX)] (runner/offer! r waits))
      (is (eventually #(seq @lines)))
      (is (= 9 (runner/backlog r)) "one thread more than are held up")
      (deliver gate true)
      (is (true? (runner/stop! r 10000)))
      (is (= (+ 10 Runner/HELD_UP_MAX) (.get ran)))
      (is (= [:warn] (map first @lines)) (pr-str @lines)))))

(deftest what-a-task-does-to-its-thread-ends-with-it
  (let [r (runner/relay "relay-test" 10), ran (promise)]
    (with-redefs [log/log* (fn [_ _ _ _] (throw (Error. "the log is full")))]
      (runner/offer! r #(.interrupt (Thread/currentThread)))
      (runner/offer! r #(throw (StackOverflowError.)))
      (runner/offer! r #(deliver ran true))
      (is (true? (deref ran 60000 :never)))
      (is (true? (runner/stop! r 5000))))))

(deftest timers-do-not-wait-for-the-application-s-common-pool
  (let [n (ForkJoinPool/getCommonPoolParallelism), busy (CountDownLatch. n), over (promise), ran (promise)]
    (try
      (dotimes [_ n]
        (.execute (ForkJoinPool/commonPool) ^Runnable (fn [] (.countDown busy) @over)))
      (is (.await busy 20 TimeUnit/SECONDS))
      ;; Nor for each other.
      (runner/later! 0 #(deref over))
      (runner/later! 10 #(deliver ran true))
      (is (true? (deref ran 10000 :never)))
      (finally
        (deliver over true)))))

(deftest what-a-timer-throws-is-logged
  (let [logged (atom #{})]
    (with-redefs [log/log* (fn [_ level failure _] (swap! logged conj [level (ex-message failure)]))]
      (runner/later! 0 #(throw (IllegalStateException. "on purpose")))
      (is (eventually #(contains? @logged [:error "on purpose"]))))))
