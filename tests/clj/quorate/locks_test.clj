(ns quorate.locks-test
  "quorate.locks, TTLs and ephemeral keys on the real engine."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.impl.engine :as engine]
            [quorate.impl.locks.grant :as grant]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.raft :as raft]
            [quorate.shared-stores :as stores])
  (:import (java.io Closeable)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(defn- closing ^Closeable [x] x)

(use-fixtures :once (stores/fixture ["s"]) (stores/fixture ["a" "b" "c"]))

(defn- with-store [f]
  (stores/with-emptied ["s"] f))

(defn- nobody-in-line? [store]
  (eventually #(zero? (long (kv/count-keys!! store [:quorate.locks/line])))))

(deftest a-key-ends-after-its-time-or-with-its-process
  (stores/with-own ["a" "b" "c"]
    (fn [a b c]
      (let [events (atom [])]
        (kv/watch! a :short nil #(swap! events conj (:type %)))
        (kv/put!! b :short 1 {:ttl-ms 1})
        (kv/put!! b :owned 1 {:while-alive? true})
        (kv/txn!! c {:then [[:put :long 1 {:ttl-ms 3600000}]]})
        (is (eventually #(nil? (kv/get!! c :short))))
        (is (eventually #(= [:put :delete] @events)))
        (kv/close b)
        (is (nil? (kv/get!! a :owned)))
        (is (= 1 (:value (kv/get!! a :long))))
        (is (= :raft/invalid
               (error-of (kv/put!! a :k 1 {:ttl-ms 0}))
               (error-of (kv/put!! a :k 1 {:ttl-ms 1, :while-alive? true}))
               (error-of (kv/txn!! a {:then [[:put :k 1 {:ttl-ms -1}]]}))))))))

(deftest one-at-a-time-in-the-order-of-their-coming
  (stores/with-emptied ["a" "b" "c"]
    (fn [a b c]
      (let [order (atom [])
            first-turn (l/acquire!! a :work)
            others (doall (for [[n store] (map-indexed vector [b c a b])]
                            (let [turn (l/acquire! store :work {:timeout-ms 60000})]
                              (is (eventually #(= (+ 2 (long n)) (kv/count-keys!! a [:quorate.locks/line :work]))))
                              (future (with-open [grant (closing @turn)]
                                        (swap! order conj [n (:token grant)])
                                        (Thread/sleep 20)
                                        (is (= n (first (last @order))) "nobody else meanwhile"))))))]
        (is (= [] @order))
        (is (true? @(l/release! first-turn)))
        (run! deref others)
        (is (= [0 1 2 3] (map first @order)))
        (is (apply < (:token first-turn) (map second @order)))
        (is (nobody-in-line? a))))))

(deftest a-lock-that-is-not-free-times-out-and-leaves-nobody-in-line
  (with-store
    (fn [store]
      (with-open [turn (closing (l/acquire!! store :work))]
        (is (l/held? turn))
        (is (nil? (l/acquire!! store :work {:timeout-ms 0})))
        (is (= :locks/timeout (error-of (l/acquire!! store :work {:timeout-ms 50}))))
        (let [given-up (l/acquire! store :work {:timeout-ms 60000})]
          (future-cancel given-up))
        (is (eventually #(= 1 (kv/count-keys!! store [:quorate.locks/line])))))
      (is (nobody-in-line? store))
      (is (false? @(l/release! (doto (l/acquire!! store :work) (-> l/release! deref))))))))

(deftest so-many-permits-so-many-holders
  (with-store
    (fn [store]
      (let [take! #(l/acquire!! store :seats {:permits 2, :timeout-ms 0})
            [one two three] [(take!) (take!) (take!)]]
        (is (and one two (nil? three)))
        @(l/release! one)
        (is (some? (take!)))
        (is (nil? (take!)))))))

(deftest a-write-depends-on-its-grant
  (with-store
    (fn [store]
      (let [turn (l/acquire!! store :work)
            k    [:quorate/everywhere :k]]
        (kv/put!! store k 1 {:while turn})
        (is (= {:succeeded? false, :failed-guard 0}
               (select-keys (kv/txn!! store {:if [[:absent k]]} {:while turn}) [:succeeded? :failed-guard])))
        (is (= :raft/invalid (error-of (kv/txn!! store {:else [[:put k 2]]} {:while turn}))))
        (is (= :raft/invalid (error-of (kv/put!! store k 2 {:while :turn}))
               (error-of (kv/put!! store k 2 {:while nil}))))
        (testing "taken away by somebody else"
          (kv/delete!! store (:entry turn))
          (doseq [write! [#(kv/put!! store k 2 {:while turn}) #(kv/delete!! store k {:while turn})
                          #(kv/add!! store k 2 {:while turn})
                          #(kv/cas!! store k 1 2 {:while turn}) #(kv/update!! store k inc {:while turn})
                          #(kv/txn!! store {:then [[:put k 2]]} {:while turn})
                          #(kv/delete-range!! store k {:while turn})]]
            (is (= :locks/lost (error-of (write!)))))
          (is (= 1 (:value (kv/get!! store k))))
          (is (eventually #(not (l/held? turn)))))))))

(deftest who-loses-a-lock-is-told-once
  (with-store
    (fn [store]
      (let [told (atom [])
            turn (l/acquire!! store :work {:on-lost #(swap! told conj %)})]
        (kv/delete!! store (:entry turn))
        (is (eventually #(= [turn] @told)))
        (is (not (l/held? turn)))
        (is (false? @(l/release! turn)))
        (let [released (l/acquire!! store :work {:on-lost #(swap! told conj %)})]
          @(l/release! released)
          (is (nobody-in-line? store))
          (is (= [turn] @told)))))))

(deftest a-role-goes-from-process-to-process
  (stores/with-emptied ["a" "b" "c"]
    (fn [a b c]
      (let [running (atom #{})
            lead    (fn [server store]
                      (l/lead! store :role (fn [grant]
                                             (swap! running conj server)
                                             (try (Thread/sleep 600000)
                                                  (finally (swap! running disj server))))
                               {:note server}))
            changes (atom [])
            leader  (closing (l/leader c :role))]
        (add-watch leader :log (fn [k ref old new]
                                 (is (identical? leader ref))
                                 (swap! changes conj [(:server old) (:server new)])))
        (with-open [_first-one (closing (lead "a" a))]
          (is (eventually #(= #{"a"} @running)))
          (with-open [second-one (closing (lead "b" b))]
            (is (eventually #(= 2 (kv/count-keys!! a [:quorate.locks/line]))))
            (testing "lost: the function is interrupted, and the next one leads"
              (kv/delete!! c (:key (apply min-key :create-revision (:entries (kv/scan!! c [:quorate.locks/line])))))
              (is (eventually #(= #{"b"} @running)))
              (is (eventually #(= "b" (:server @leader)))))
            (.close second-one)
            (is (eventually #(= #{"a"} @running)))))
        (is (nobody-in-line? c))
        (is (eventually #(nil? @leader)))
        (is (= [nil "a"] (eventually #(first @changes))))
        (.close leader)))))

(deftest a-watch-of-the-leader-may-wait-for-the-lock
  (with-store
    (fn [store]
      (let [before (l/acquire!! store :role)
            leader (l/leader store :role)
            got    (promise)]
        (is (eventually #(deref leader)))
        (add-watch leader :take-over (fn [_ _ _ new]
                                       (when (nil? new)
                                         (let [grant (l/acquire!! store :role {:timeout-ms 30000})]
                                           (deliver got (= (:token grant) (eventually #(:token @leader))))))))
        (l/release! before)
        (is (true? (deref got 10000 :held-up)))
        (.close (closing leader))))))

(deftest no-lock-is-granted-to-a-store-that-closes
  (stores/with-own ["a" "b" "c"]
    (fn [a b _]
      (let [held    (l/acquire!! b :lock)
            waiting (l/acquire! a :lock {:timeout-ms 60000})
            close!  engine/close!]
        (is (eventually #(= 2 (kv/count-keys!! a [:quorate.locks/line]))))
        (with-redefs [engine/close! (fn [handle]
                                      (l/release! held)
                                      (eventually #(future-done? waiting))
                                      (close! handle))]
          (kv/close a))
        (is (= :raft/shutdown (error-of @waiting)))))))

(deftest a-waiter-whose-session-may-be-over-gets-in-line-again
  (with-store
    (fn [store]
      (let [held    (l/acquire!! store :lock)
            waiting (l/acquire! store :lock {:timeout-ms 60000})
            _       (eventually #(= 2 (kv/count-keys!! store [:quorate.locks/line])))
            former  (apply max (map :create-revision (:entries (kv/scan!! store [:quorate.locks/line]))))]
        (with-redefs [grant/certain? #(< (long former) (long (:token %)))]
          (l/release! held)
          (is (l/held? @waiting)))
        (is (= 1 (kv/count-keys!! store [:quorate.locks/line])))))))

(deftest java-programs-get-a-reentrant-lock
  (with-store
    (fn [store]
      (let [lock (l/lock store :work)]
        (is (thrown? IllegalMonitorStateException (.unlock lock)))
        (.lock lock)
        (is (.tryLock lock))
        (is (false? @(future (.tryLock lock))))
        (is (false? @(future (.tryLock lock 50 TimeUnit/MILLISECONDS))))
        (.unlock lock)
        (is (false? @(future (.tryLock lock))))
        (.unlock lock)
        (is (true? @(future (.tryLock lock))))
        (is (thrown? UnsupportedOperationException (.newCondition lock)))))))

(deftest the-shortest-time-gets-a-lock-that-is-free
  (stores/with-emptied ["a" "b" "c"]
    (fn [a _ _]
      (doseq [ms [-1 0 1], n (range 5)]
        (is (.tryLock (l/lock a [ms n]) ms TimeUnit/MILLISECONDS))))))

(deftest a-campaign-that-cannot-get-in-line-says-so
  (with-store
    (fn [store]
      (with-open [_ (l/lead! store :role (fn [_]) {:note inc})]
        (is (eventually #(= :lead (:where (:last-error (raft/status store))))))))))

(deftest a-lock-survives-a-change-of-the-raft-leader
  (clusters/with-nodes ["a" "b" "c"] #(kv/open (assoc % :timeout-ms 1500, :default-command-timeout 30000)) kv/close
    (fn [{:strs [a c]}]
      (let [turn (l/acquire!! a :work {:timeout-ms 10000})]
        @(raft/transfer-leader! a (if (= "b" (:leader (raft/status a))) "c" "b"))
        (Thread/sleep 3000)
        (is (l/held? turn))
        (is (nil? (l/acquire!! c :work {:timeout-ms 0})))))))
