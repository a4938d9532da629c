(ns quorate.check-reducer-test
  "check-reducer finds deliberately planted bugs and passes correct reducers."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [clojure.test.check.generators :as gen]
            [quorate.test :as qt]
            [tickets.office :as office])
  (:import (java.util Random)))

(set! *warn-on-reflection* true)

(defn- orders
  "Generates twenty orders from a Random."
  [^Random random]
  (vec (repeatedly 20 (fn [] {:op (nth [:add :remove :pay] (.nextInt random 3)), :id (.nextInt random 10)}))))

(defn- found
  "Checks `reducer` and returns the report, asserting the keys that every report must have."
  [reducer opts]
  (let [{:keys [ok? seed entries difference message]
         :as report} (qt/check-reducer reducer (merge {:entries orders, :initial-state {}} opts))]
    (is (false? ok?))
    (is (int? seed))
    (is (vector? entries))
    (is (contains? #{:state :result} (first difference)) (pr-str report))
    (is (not (str/blank? message)))
    report))

;; ----------------------------------------------------------------------------------------- the five planted mistakes

(defn- with-clock [state {:keys [op id]} _]
  (case op
    :pay [(assoc state id {:paid-at (System/currentTimeMillis)}) :ok]
    [state :ignored]))

(deftest a-clock-is-found
  (let [{:keys [mistake entries difference values]} (found with-clock nil)]
    (is (= :clock-or-random mistake))
    (is (= [:pay] (map :op entries)))
    (is (= [:state (:id (first entries)) :paid-at] difference))
    (is (apply not= values))))

(deftest the-report-has-the-exception-that-only-one-replica-got
  (let [counted (fn [state _ _] [(vary-meta state update :n inc) :ok])]
    (is (instance? NullPointerException (:exception (found counted {:initial-state (with-meta {} {:n 0})}))))))

(deftest random-numbers-are-found
  (doseq [[what random] {"a number" #(rand-int 1000000)
                         "an id"    random-uuid
                         "few values" #(rand-nth [1 2])}]
    (testing what
      (let [{:keys [mistake entries difference]}
            (found (fn [state {:keys [op id]} _] [(if (= :add op) (assoc state id (random)) state) :ok]) nil)]
        (is (= :clock-or-random mistake))
        (is (= [:add] (map :op entries)))
        (is (= [:state (:id (first entries))] difference))))))

(deftest a-state-outside-is-found
  (doseq [[what hidden] {"a counter"     (let [n (atom 0)] (fn [_] (swap! n inc)))
                         "a counter in a text" (let [n (atom 0)] (fn [_] (str "order-" (swap! n inc))))
                         "what was seen" (let [seen (atom #{})]
                                           (fn [id] (let [[old] (swap-vals! seen conj id)] (contains? old id))))}]
    (testing what
      (let [{:keys [mistake entries]} (found (fn [state {:keys [id]} _] [(assoc state id (hidden id)) :ok]) nil)]
        (is (= :outside-state mistake))
        (is (= 1 (count entries)))))))

(defrecord Order [id lines])
(deftype Line [article])

(deftest a-record-that-does-not-come-back-is-found
  (testing "because its writer and its reader make a map of it"
    (let [{:keys [mistake entries difference values]}
          (found (fn [state {:keys [id]} _] [(assoc-in state [:orders id] (->Order id [])) :ok])
                 {:writers {Order (fn [order] ['shop/order (into {} order)])}
                  :readers {'shop/order identity}})
          id (:id (first entries))]
      (is (= :record mistake))
      (is (= 1 (count entries)))
      (is (= [:state :orders id] difference))
      (is (= [(->Order id []) {:id id, :lines []}] values))))
  (testing "because a part of it cannot be written"
    (let [{:keys [mistake difference message]}
          (found (fn [state {:keys [id]} _] [(assoc state id (->Order id [(->Line "tea")])) :ok]) nil)]
      (is (= :unreadable mistake))
      (is (= [:state :lines 0] [(first difference) (nth difference 2) (nth difference 3)]))
      (is (str/includes? message "Line")))))

(defn- listing
  "A reducer that keeps the ids of all orders, in the order of the collection `open`."
  [open]
  (fn [state {:keys [id]} _]
    (let [state (assoc state :open (conj (:open state open) (if (map? open) [id true] id)))]
      [(assoc state :listed (vec (:open state))) :ok])))

(deftest dependence-on-the-order-of-maps-and-sets-is-found
  (doseq [[what open] {"a map"       {}
                       "a set"       #{}
                       "a large map" (zipmap (range 10 40) (range))}]
    (testing what
      (let [{:keys [mistake entries difference]} (found (listing open) nil)]
        (is (= :order mistake))
        (is (<= 2 (count entries) 3))
        (is (= [:state :listed] (take 2 difference)))))))

;; ---------------------------------------------------------------------------------------------------- further ones

(deftest what-a-snapshot-does-not-keep-is-found
  (let [{:keys [mistake entries]}
        (found (fn [state {:keys [id]} _]
                 [(vary-meta (assoc state id (:count (meta state) 0)) update :count (fnil inc 0)) :ok])
               nil)]
    (is (= :lost mistake))
    (is (= 2 (count entries)))))

(deftest a-value-changed-in-place-is-found
  (let [{:keys [mistake]} (found (fn [state _ _] (let [^bytes b (:bytes state)]
                                                   (aset b 0 (unchecked-byte (inc (aget b 0))))
                                                   [state :ok]))
                                 {:initial-state {:bytes (byte-array 1)}})]
    (is (= :outside-state mistake))))

(deftest a-difference-in-results-is-found
  (let [{:keys [difference]} (found (fn [state _ _] [state {:at (System/nanoTime)}]) nil)]
    (is (= [:result :at] difference))))

(deftest an-infinite-state-is-refused
  (is (= :unreadable (:mistake (found (fn [state _ _] [(assoc state :all (range)) :ok]) {:seeds 1, :entries [1]})))))

(deftest a-failure-is-repeated-by-its-seed
  (let [report (found (listing {}) nil)]
    (is (= report (found (listing {}) {:seed (:seed report)})))
    (is (= report (found (listing {}) {:seed (:seed report), :entries (:entries report)}))
        "also with the entries that it reported")))

(deftest a-clock-in-seconds-is-found-by-a-longer-check
  (let [{:keys [mistake entries]} (found (fn [state _ _] [(assoc state :at (quot (System/currentTimeMillis) 1000)) :ok])
                                         {:entries [:a], :seeds 1100})]
    (is (= :clock-or-random mistake))
    (is (= [:a] entries))))

;; --------------------------------------------------------------------------------------- reducers without a mistake

(defn- sound
  "Uses everything that a reducer may: its context, all kinds of values, exceptions."
  [state {:keys [op id]} {:keys [index time-ms seed]}]
  (case op
    :add    [(-> state
                 (assoc-in [:orders id] (->Order id (list index 1.5 2M 3/4 \a 'b "c" (byte-array [1 2]))))
                 (assoc-in [:sorted time-ms] #{id index})
                 (update :queue (fnil conj clojure.lang.PersistentQueue/EMPTY) (java.util.Date. (long time-ms)))
                 (assoc :lucky (.nextInt (Random. seed) 10)))
             (sort (keys (:orders state)))]
    :remove (throw (ex-info "There is no such order." {:object (Object.)}))
    :pay    [(update state :orders dissoc id) (fn [] :any-object)]))

(deftest a-sound-reducer-passes
  (is (= {:ok? true} (qt/check-reducer sound {:entries orders, :initial-state {:sorted (sorted-map)}, :seeds 50})))
  (testing "the example, with a generator of test.check"
    (let [entry (gen/hash-map :op (gen/elements [:hold :buy :settle :tick :other]), :seat (gen/choose 0 3)
                              :customer (gen/elements ["ann" "bob" nil]), :for-ms gen/small-integer
                              :payment gen/nat, :approved? gen/boolean)
          check #(qt/check-reducer office/apply-entry {:entries %, :initial-state office/initial-state})]
      (is (= {:ok? true} (check entry))
          "of single entries")
      (is (= {:ok? true} (check (gen/vector entry)))
          "of sequences"))))

(deftest entries-can-be-given-as-they-are
  (is (= {:ok? true}
         (qt/check-reducer (fn [n entry _] [(+ n entry) n]) {:entries [1 2 3], :initial-state 0, :seeds 10})))
  (is (= {:ok? true}
         (qt/check-reducer (fn [n entry _] [(+ n entry) n]) {:entries (range 10000), :initial-state 0, :seeds 1})))
  (is (= {:ok? true} (qt/check-reducer (fn [n _ _] [n n]) {:entries []}))))

(deftest wrong-arguments-are-refused-with-a-way-out
  (doseq [[pattern opts] {#"needs :entries"     {}
                          #"must be a sequence" {:entries 5}
                          #"`take`"             {:entries (range)}
                          #"perhaps you mean"   {:entries [], :seedz 5}
                          #"positive integer"   {:entries [], :seeds 0}}]
    (is (thrown-with-msg? clojure.lang.ExceptionInfo pattern (qt/check-reducer (fn [s _ _] [s s]) opts))))
  (is (thrown-with-msg? clojure.lang.ExceptionInfo #"cannot be read back"
                        (qt/check-reducer (fn [s _ _] [s s]) {:entries [inc]}))))
