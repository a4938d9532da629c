(ns quorate.snapshot-capture-test
  "A snapshot has exactly the state of its index, even a mutable one, and never a state that lost elements."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.fluree.nodes :as nodes :refer [in-directory with-single]]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.records :as records]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.raft :as raft])
  (:import (java.util ArrayList Collections Date HashMap HashSet Hashtable List Map)
           (java.util.concurrent ConcurrentHashMap)
           (java.util.concurrent.atomic AtomicLong)
           (quorate.impl Span StateCopy)))

(set! *warn-on-reflection* true)

(defrecord Box [content])

(def ^:private counter-types
  {:writers {AtomicLong (fn [^AtomicLong n] ['test/counter (.get n)])}
   :readers {'test/counter #(AtomicLong. (long %))}})

(defn- counting-map
  "`[state increment! count-of]` for the state `(view m)`."
  [^Map m view count-of]
  (.put m :n 0)
  [(fn [] (view m)) (fn [] (.put m :n (inc (long (.get m :n))))) count-of])

(def ^:private mutable-states
  "Functions that return `[state increment! count-of]`; `count-of` also takes the state of a snapshot."
  {"a concurrent map"  #(counting-map (ConcurrentHashMap.) identity :n)
   "nested"            #(counting-map (HashMap.) (fn [m] {:a [(->Box m)]}) (comp :n :content first :a))
   "a lazy sequence"   #(counting-map (HashMap.) (fn [^Map m] (lazy-seq [(.get m :n)])) first)
   "a view of values"  #(counting-map (HashMap.) vals first)
   "an unknown class"  #(counting-map (Hashtable.) identity :n)
   "a read-only view"  #(counting-map (HashMap.) (fn [m] [(Collections/unmodifiableMap m)]) (comp :n first))
   "a list"            #(let [items (ArrayList.)] [(fn [] {:items items}) (fn [] (.add items 1)) (comp count :items)])
   "an array"          #(let [bytes (byte-array 1)]
                          [(fn [] [bytes]) (fn [] (aset bytes 0 (byte (inc (aget bytes 0))))) ffirst])
   "a custom type"     #(let [n (AtomicLong.)]
                          [(fn [] {:n n}) (fn [] (.incrementAndGet n)) (fn [s] (.get ^AtomicLong (:n s)))])})

(defn- step! [m index]
  (let [^bytes body (codec/encode :add)]
    (machine/step! m (records/->Entry index 1 0 0 true 1 1 index (Span. body 0 (alength body))))))

(defn- snapshot-failure [m file]
  (let [ended (promise)]
    (machine/begin-snapshot! m (str file) #(deliver ended %))
    (deref ended 60000 ::never)))

;; The value was encoded on another thread while entries were applied, so a restart applied those twice.
(deftest a-readme-style-snapshot-of-a-mutable-value-has-exactly-its-index
  (in-directory [root]
    (doseq [[what fresh] mutable-states
            :let [[state increment! count-of] (fresh)
                  [writing applied written installed] (repeatedly promise)
                  directory (io/file root what)
                  config    (assoc counter-types
                                   :state-machine    (fn [_ _] (increment!) true)
                                   :snapshot-reify   state
                                   ;; With a value that cannot be copied, the entry waits for this function.
                                   :snapshot-write   (fn [_ value]
                                                       (deliver writing true)
                                                       (deref applied 300 nil)
                                                       (deliver written (count-of value)))
                                   :snapshot-install (fn [value index] (deliver installed [index (count-of value)])))]]
      (testing what
        (with-single [node directory config]
          (raft/submit!! node :add {:timeout-ms 30000})
          (let [snapshot (raft/snapshot! node {:timeout-ms 30000})]
            (is (deref writing 30000 nil))
            (deliver applied (raft/submit!! node :add {:timeout-ms 30000}))
            (is (= [1 1] [@snapshot @written]))))
        (with-open [_ (raft/start (nodes/config directory config))]
          (is (= [1 1] (deref installed 30000 nil))))))))

(deftest a-write-that-hangs-stops-applying-only-briefly
  (in-directory [root]
    (doseq [[value timeout-ms] [[{:at (Date.), :bytes (byte-array 1), :map (HashMap.)} 600000] [(Hashtable.) 600001]]
            :let [[writing released] (repeatedly promise)]]
      (with-single [node (io/file root (str timeout-ms))
                    {:snapshot-reify      (fn [] value)
                     :snapshot-write      (fn [_ _] (deliver writing true) @released)
                     :snapshot-install    (fn [_ _])
                     :snapshot-timeout-ms timeout-ms}]
        (raft/submit!! node [:write 1 1] {:timeout-ms 30000})
        (raft/snapshot! node)
        (is (deref writing 30000 nil))
        (try
          (is (true? (raft/submit!! node [:write 2 2] {:timeout-ms 30000})))
          (finally (deliver released true)))))))

(deftest a-snapshot-of-a-mutating-reducer-has-exactly-its-index
  (in-directory [root]
    (doseq [[what fresh] mutable-states
            :let [[state increment! count-of] (fresh)
                  types    (codec/machine-types counter-types)
                  file     (str (io/file root what))
                  m        (machine/reducer-machine "n" (fn [_ _ _] (increment!) [(state) nil]) nil types (fn [_ _]))
                  deferred (atom nil)]]
      (step! m 1)
      (with-redefs [machine/apart! (fn [_ f] (reset! deferred f))]
        (machine/begin-snapshot! m file #(is (nil? %))))
      (step! m 2)
      (@deferred)
      (is (= 1 (count-of (codec/read-file types file))) what))))

(deftest a-copy-shares-what-is-immutable-and-keeps-classes-and-order
  (let [immutable {:a [1 2.0 "s" 'x (list 1) #{:b} (sorted-map 1 2) (->Box (java.time.Instant/now)) (List/of 1 2)]}
        mutable   (array-map :z (doto (HashMap.) (.put 1 (ArrayList. [2]))), :y (HashSet. [1]), :x (->Box (Date.))
                             :w (conj clojure.lang.PersistentQueue/EMPTY (Date.)), :v (sorted-map 1 (Date.)))
        copy      (StateCopy/of (assoc mutable :shared immutable))]
    (is (identical? immutable (:shared copy)))
    (is (= (seq mutable) (butlast copy)))
    (is (= (map class (vals mutable)) (map class (butlast (vals copy)))))
    (is (not-any? #(identical? (mutable %) (copy %)) (keys mutable))))
  (let [cycle (ArrayList.)]
    (.add cycle cycle)
    (is (identical? StateCopy/IMPOSSIBLE (StateCopy/of cycle)))))

(defn- nested-lazily []
  (reduce (fn [items i] (concat items [i])) () (range 50000)))

(def ^:private explanation #"deeply nested lazy sequence.*into, mapv or doall")

;; The first attempt only said "java.lang.StackOverflowError". The second one stored a sequence of one element.
(deftest a-deeply-nested-lazy-sequence-fails-every-snapshot-with-an-explanation
  (in-directory [root]
    (testing "a reducer"
      (let [m    (machine/reducer-machine "n" (fn [s _ _] [s nil]) {:items (nested-lazily)})
            good (io/file root "good")]
        (dotimes [_ 2]
          (is (re-find explanation (str (ex-message (snapshot-failure m (io/file root "bad")))))))
        (codec/write-file! {:items []} good)
        (machine/replace! m (str good) 1)
        (is (nil? (snapshot-failure m good)) "until its state is replaced")))
    (testing "a digest"
      (let [m (machine/reducer-machine "n" (fn [s _ _] [s nil]) (nested-lazily))
            t (machine/failure-of #(digests/state-hash (machine/current m) nil))]
        (is (re-find explanation (machine/said t)))
        (machine/digest-failed! m t)
        (is (re-find explanation (str (ex-message (snapshot-failure m (io/file root "bad"))))))))
    (testing "a state machine"
      ;; Its thread has a stack that only endless nesting overflows.
      (let [items ((fn endless [] (lazy-seq (seq (endless)))))]
        (with-single [node (io/file root "node") {:snapshot-reify   (fn [] items)
                                                  :snapshot-write   (fn [file value] (spit file (pr-str value)))
                                                  :snapshot-install (fn [_ _])}]
          (raft/submit!! node [:write 1 1] {:timeout-ms 30000})
          (dotimes [_ 2]
            (is (re-find explanation (str (machine/failure-of #(deref (raft/snapshot! node)))))))
          (is (re-find explanation (str (:problem (raft/status node))))))))))

(deftest a-stack-overflow-is-explained-even-if-it-has-a-message
  (let [failing (lazy-seq (throw (StackOverflowError. "Delayed StackOverflowError")))]
    (is (re-find explanation (machine/said (machine/failure-of #(digests/state-hash failing nil)))))))

(deftest an-exception-without-a-message-is-explained
  (in-directory [root]
    (let [failing #(lazy-seq (throw (java.util.NoSuchElementException.)))]
      (doseq [t [(snapshot-failure (machine/reducer-machine "n" nil (failing)) (io/file root "bad"))
                 (machine/failure-of #(digests/state-hash (failing) nil))]]
        (is (re-find #"NoSuchElementException at quorate.*Check the snapshot functions" (machine/said t)))))))

(deftype Fifo [items]
  clojure.lang.ISeq
  (seq [this] (when (seq items) this))
  (first [_] (first items))
  (next [_] (when (next items) (Fifo. (subvec items 1)))))

(deftest writers-get-the-users-own-values
  (in-directory [root]
    (let [types (codec/machine-types {:writers {Fifo (fn [^Fifo x] ['test/fifo (.-items x)])
                                                Box  (fn [_] ['test/box nil])}
                                      :readers {'test/fifo ->Fifo, 'test/box ->Box}})
          file  (io/file root "state")]
      (doseq [state [(->Fifo [1 2]) (->Box (map inc (cycle [1])))]]
        (is (nil? (snapshot-failure (machine/reducer-machine "n" nil [state] types (fn [_ _])) file)))
        (is (= (class state) (class (first (codec/read-file types (str file))))))))))

(deftest an-overflow-without-a-lazy-sequence-does-not-stop-later-snapshots
  (in-directory [root]
    (let [deep?  (atom true)
          writer (fn writer [n] (if @deep? (conj (writer n) nil) ['test/counter 0]))
          types  (codec/machine-types (assoc-in counter-types [:writers AtomicLong] writer))
          m      (machine/reducer-machine "n" nil (AtomicLong.) types (fn [_ _]))]
      (is (some? (snapshot-failure m (io/file root "state"))))
      (reset! deep? false)
      (is (nil? (snapshot-failure m (io/file root "state")))))))
