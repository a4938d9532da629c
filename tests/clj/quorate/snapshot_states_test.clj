(ns quorate.snapshot-states-test
  "A snapshot gives back a state on which a reducer behaves as before, or it is refused with the path of the reason."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is testing]]
            [quorate.clusters :refer [failure]]
            [quorate.fluree.nodes :refer [in-directory]]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.impl.codec.typed :as typed]
            [quorate.impl.machine.capture :as capture]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.logged :as logged]
            [quorate.states :as states])
  (:import (clojure.lang MapEntry PersistentHashMap PersistentTreeMap)
           (java.io ByteArrayInputStream ByteArrayOutputStream)
           (java.util ArrayList Collection Collections Currency Date HashMap HashSet LinkedHashMap LinkedHashSet Map
                      WeakHashMap)
           (quorate.impl StateCopy)))

(set! *warn-on-reflection* true)

(defn- typed
  ([] (typed states/config))
  ([config] (codec/machine-types config)))

(defn- plain
  "The types of a `:state-machine` without `:typed-snapshots?`."
  ([] (plain states/config))
  ([config] (assoc (typed config) :keep-types? false)))

(defn- snapshot!
  "Writes `state` to `file` as a reducer's machine does. Returns the data of its refusal, or nil."
  [types state file]
  (failure ((:finish! (capture/capture! (atom nil) types (constantly state) #(codec/begin-file! types % file))))))

(defn- unchecked
  "The snapshot of `state` as bytes, whether or not it loads."
  ^bytes [types state]
  (let [out (ByteArrayOutputStream.)]
    (snapshots/write! types state out)
    (.toByteArray out)))

(defn- text [types state]
  (let [bytes (unchecked types state)]
    [(aget bytes 0) (String. bytes 1 (dec (alength bytes)) "UTF-8")]))

(defn- back [types state]
  (codec/through-snapshot types state Long/MAX_VALUE))

(defn- array-list [& items]
  (ArrayList. ^Collection items))

(defn- digest [state]
  (digests/state-hash state (:writers states/config)))

(deftest generated-states-come-back-as-they-were-or-are-refused-with-a-path
  (in-directory [root]
    (let [types    (typed)
          file     (io/file root "state")
          outcomes (for [seed (states/seeds 1000)
                         :let [state   (states/state seed)
                               refusal (snapshot! types state file)]]
                     (testing (str "QUORATE_STATE_SEED=" seed)
                       (is (= (select-keys refusal [:error :path])
                              (select-keys (ex-data (files/refusal types state)) [:error :path])))
                       (if refusal
                         (do (is (= [:raft/unreadable :value] [(:error refusal) (first (:path refusal))]))
                             (is (some? (snapshot! (plain) state file)) "the plain encoding cannot hold it either")
                             :refused)
                         (let [loaded (files/read-state types file)]
                           (is (= (digest state) (digest loaded)))
                           (is (= (states/observed state) (states/observed loaded)))
                           (is (nil? (snapshots/flaw #(io/input-stream file))))
                           :kept))))
          {:keys [kept refused], :or {kept 0, refused 0}} (frequencies outcomes)]
      (is (<= refused (inc (quot kept 10)))))))

;; A Float and a Double were written as the same key, and that snapshot replaced one that could be loaded.
(deftest without-types-exactly-the-snapshots-that-would-not-load-are-refused
  (in-directory [root]
    (doseq [seed (states/seeds 1000)
            :let [types   (plain)
                  file    (io/file root "state")
                  state   (states/state seed)
                  refusal (snapshot! types state file)
                  loaded  (delay (snapshots/read-value types (ByteArrayInputStream. (unchecked types state))))]]
      (testing (str "QUORATE_STATE_SEED=" seed)
        (is (= (some? refusal) (some? (failure @loaded))))
        (if refusal
          (is (= [:raft/unreadable :value] [(:error refusal) (first (:path refusal))]))
          (do (is (= (digest state) (digest (files/read-state types file))))
              (testing "the bytes are those of an entry, as in every release"
                (is (= (seq (codec/encode types state)) (seq (unchecked types state)))))))))))

(deftest the-generator-covers-every-tag
  (let [found (set (for [seed (range 2000), part (states/parts (states/state seed)), :when (some? part)]
                     (:tag (typed/type-of part))))]
    (is (= '#{quorate/array-map quorate/hash-map quorate/sorted-map quorate/sorted-set}
           (set (remove found (keys typed/by-tag))))
        "the writer has these itself")))

(deftest the-text-of-a-snapshot-is-stored-data
  (let [state [(int 1) (float 0.5) (biginteger 2) (MapEntry/create :a (short 3)) (map inc [1]) '(1)
               (assoc PersistentHashMap/EMPTY 1 2) (doto (HashMap.) (.put 1 (array-list (byte 4))))
               (sorted-set 1)]]
    (is (= [1 "[1 0.5 2N [:a 3] (2) (1) {1 2} {1 [4]} #quorate/sorted-set #{1}]"] (text (plain) state)))
    (is (= [6 (str "[#quorate/int 1 #quorate/float 0.5 #quorate/big-integer 2N"
                   " #quorate/map-entry [:a #quorate/short 3] #quorate/seq [2] (1) #quorate/hash-map {1 2}"
                   " #quorate/java-hash-map {1 #quorate/java-array-list [#quorate/byte 4]} #quorate/sorted-set #{1}]")]
           (text (typed) state)))))

(deftest entries-do-not-know-the-tags-of-snapshots
  (is (= (tagged-literal 'quorate/int 1)
         (codec/decode (typed) (.getBytes (str (char codec/format-edn) "#quorate/int 1")))))
  (is (= Long (class (codec/decode (typed) (codec/encode (typed) (int 1)))))))

(deftest an-entry-whose-keys-would-become-equal-is-refused
  (doseq [entry [(hash-set (float 0.1) (double (float 0.1))) (hash-set [1] (array-list 1))]]
    (is (= :raft/unreadable (:error (failure (codec/encode entry)))))))

(deftest the-deepest-state-that-can-be-written-loads
  (doseq [wrap [vector array-list #(sorted-map 1 %)]
          :let [nested #(nth (iterate wrap (int 1)) %)]]
    (is (= (nested 576) (back (typed) (nested 576))))
    (is (= (digest (nested 576)) (digest (back (typed) (nested 576)))))
    (is (re-find #"nested at most 576" (:message (failure (back (typed) (nested 577))))))))

;; States had the limit of entries, so one such entry made all snapshots and backups fail.
(deftest a-state-has-room-for-the-deepest-entry
  (in-directory [root]
    (let [entry (nth (iterate vector 1) 512)
          state {:orders {"a" [(codec/decode (codec/encode entry))]}}
          file  (io/file root "state")]
      (is (= :raft/unreadable (:error (failure (codec/encode [entry])))))
      (is (identical? state (StateCopy/of state)))
      (doseq [types [(typed) (plain)]]
        (is (nil? (snapshot! types state file)))
        (is (= state (files/read-state types file)))
        (is (nil? (snapshots/flaw #(io/input-stream file))))))))

;; ---------------------------------------------------------------------------------------- sequenced collections

(def ^:private customers (mapv #(str "customer-" %) (range 20)))

(defn- waiting ^LinkedHashMap []
  (let [line (LinkedHashMap.)]
    (run! #(.put line % true) customers)
    line))

;; They came back as Clojure's hash maps and sets.
(deftest unmodifiable-sequenced-collections-keep-their-order-under-the-tags-of-0-6-0
  (let [m (Collections/unmodifiableSequencedMap (waiting))
        s (Collections/unmodifiableSequencedSet (LinkedHashSet. ^Collection customers))]
    (doseq [[state kind tag] [[m LinkedHashMap "#quorate/java-linked-hash-map "]
                              [(.reversed m) LinkedHashMap "#quorate/java-linked-hash-map "]
                              [s LinkedHashSet "#quorate/java-linked-hash-set "]
                              [(.reversed s) LinkedHashSet "#quorate/java-linked-hash-set "]]
            :let             [loaded (back (typed) state)]]
      (is (= [kind (str state) (digest state)] [(class loaded) (str loaded) (digest loaded)]))
      (is (str/starts-with? (second (text (typed) state)) tag))
      (is (re-find #"lose its order" (:message (failure (back (plain) state))))))))

;; A copy would add elements at the other end, or stop evicting them.
(deftest other-sequenced-views-are-refused
  (doseq [view [(.reversed (waiting))
                (.sequencedKeySet (waiting))
                (.reversed (LinkedHashSet. ^Collection customers))
                (Collections/newSequencedSetFromMap (LinkedHashMap.))]
          :let [{:keys [error path message]} (failure (back (typed) {:line view}))]]
    (is (= [:raft/unreadable [:line]] [error path]))
    (is (re-find #"lose its order.*copy it into a LinkedHashMap" message))))

;; ----------------------------------------------------------------------------------------------------- checking

(deftest equal-keys-are-found-however-far-apart-they-are
  (let [floats (map #(float (+ 0.5 %)) (range 30000))]
    (are [path state] (= [:raft/unreadable path] ((juxt :error :path) (failure (back (plain) state))))
      [:a]       {:a (conj (set floats) 29999.5)}
      [:a 40000] {:a (conj (vec (range 40000)) (assoc (zipmap floats (range)) 7.5 0))}
      [:balance] (states/->Account (vec (range 40000)) (doto (HashMap. ^Map (zipmap floats (range))) (.put 0.5 0))))
    (doseq [opening ["[#{" "[{" "[#quorate/sorted-map {"]
            :let    [text (str (char snapshots/plain-format) opening (str/join " " (range 100000)) " 0 -1}]")]]
      (is (= [0] (:path (failure (snapshots/check! (plain) #(io/input-stream (.getBytes text)))))) opening))
    (testing "keys that only have the same hash are not"
      (let [colliding (into #{"Aa" "BB"} floats)]
        (is (= (count colliding) (count (back (plain) colliding))))))))

;; Whether a hash set keeps the two apart depends on the order of insertion, which a snapshot does not have.
(deftest floats-and-the-doubles-of-their-values-stay-apart
  (let [others (map #(float (/ % 2)) (range 2 40))
        twins  (apply disj (conj (set others) (float 0.5) 0.5) others)
        state  [twins (apply dissoc (assoc (zipmap others others) (float 0.5) :float, 0.5 :double) others)]
        loaded (back (typed) state)]
    (is (= [2 2] (map count state) (map count loaded)))
    (is (= [Float Double] (map (comp class (first loaded)) [(float 0.5) 0.5])))
    (is (= [:float :double] (map (second loaded) [(float 0.5) 0.5])))))

(deftest a-check-in-small-batches-agrees-with-loading
  (doseq [types-of [plain typed]
          seed     (states/seeds 50)
          :let    [types (types-of)
                   parts (filterv #(nil? (failure (unchecked types %)))
                                  (map (comp :value states/state) (range (* 100 seed) (+ (* 100 seed) 70))))
                   state (try ((nth [vec set #(zipmap (range) %) #(zipmap % (range)) #(HashSet. ^Collection %)]
                                    (mod seed 5))
                               parts)
                              ;; Comparing a map to a sorted one throws if its keys are of another type, or nil.
                              (catch ClassCastException _ parts)
                              (catch NullPointerException _ parts))
                   bytes (unchecked types state)
                   open  #(ByteArrayInputStream. bytes)]]
    (is (= (some? (failure (snapshots/read-value types (open))))
           (some? (failure (binding [snapshots/*buffer-bytes* 16] (snapshots/check! types open)))))
        (str "QUORATE_STATE_SEED=" seed))))

(deftest a-value-that-its-reader-rejects-is-refused-with-its-path
  (let [config {:writers {Currency (fn [_] ['test/currency "none"])}, :readers (:readers states/config)}
        state  {:rates (conj (vec (range 40000)) (Currency/getInstance "EUR"))}]
    (doseq [found [(failure (back (plain config) state))
                   (failure (back (typed config) state))
                   (failure (throw (files/refusal (typed config) state)))]]
      (is (= [:raft/unreadable [:rates 40000]] ((juxt :error :path) found)))
      (is (re-find #"reader of the tag #test/currency failed" (:message found))))))

(deftest keys-that-a-writer-makes-equal-are-refused
  (let [config {:writers {Currency (fn [_] ['test/currency "EUR"])}, :readers (:readers states/config)}
        state  {:held (set (map #(Currency/getInstance ^String %) ["EUR" "USD"]))}]
    (is (= [:held] (:path (failure (back (typed config) state)))))))

(deftest a-record-that-its-reader-rejects-is-refused
  (let [config {:readers {'quorate.states.Account (fn [_] (throw (IllegalStateException. "no")))}}]
    (is (= [0] (:path (failure (back (typed config) [(states/->Account 1 2)])))))))

(deftest a-dry-run-ends-at-its-limit
  (is (nil? (files/refusal (typed) {:ids (range)} 100000)))
  (is (= [:f] (:path (ex-data (files/refusal (typed) (array-map :f inc, :ids (range)) 100000))))))

;; ------------------------------------------------------------------------------------------------- users' types

(deftest a-reader-that-insists-on-the-types-of-entries-gets-them
  (let [config {:writers {Currency (fn [^Currency c] ['test/currency (array-list (.getNumericCode c) (str c))])}
                :readers {'test/currency (fn [form]
                                           (cast Long (first form))
                                           (Currency/getInstance ^String (peek form)))}}
        euro   (Currency/getInstance "EUR")]
    (is (= [euro] (back (typed config) [euro])))))

(def ^:private order-book
  "The manual's recipe."
  {:writers {PersistentTreeMap (fn [^PersistentTreeMap m]
                                 [(condp = (.comparator m)
                                    > 'book/descending
                                    (.comparator ^PersistentTreeMap (sorted-map)) 'book/ascending)
                                  (into {} m)])}
   :readers {'book/descending #(into (sorted-map-by >) %)
             'book/ascending  #(into (sorted-map) %)}})

(deftest a-sorted-map-with-a-comparator-needs-a-writer
  (let [book {:bids (sorted-map-by > 99.5M [(int 1)] 100M [2]), :asks (sorted-map 102M [3] 101M [4])}]
    (is (= [:bids] (:path (ex-data (files/refusal (typed nil) book)))))
    (doseq [types-of [plain typed]
            :let    [loaded (back (types-of order-book) book)]]
      (is (= [101M 100M 99.5M] (keys (assoc (:bids loaded) 101M []))))
      (is (= [100M 101M 102M] (keys (assoc (:asks loaded) 100M []))))
      (is (= (digest book) (digest loaded))))
    (is (= (states/observed book) (states/observed (back (typed order-book) book))))
    (is (= [:other] (:path (ex-data (files/refusal (typed order-book) {:other (sorted-map-by < 1 2)})))))))

(deftest a-collection-that-loses-its-class-is-kept-with-one-warning
  (logged/with-warnings
    (fn [warnings]
      (dotimes [_ 2]
        (is (= [{:a 1}] (back (typed) [(doto (WeakHashMap.) (.put :a 1))]))))
      (is (= 1 (count (filter #(re-find #"java.util.WeakHashMap.*:writers" %) @warnings)))))))

;; ------------------------------------------------------------------------------------------------------- copying

(deftest an-immutable-state-is-not-copied-even-if-it-has-lazy-sequences
  (let [state {:a [(map inc [1 2]) (cons 1 '(2)) (range 3) (concat [1] [2]) (rseq [1 2]) (repeat 2 :x)]}]
    (is (identical? state (StateCopy/of state))))
  (let [date (Date. 1)
        copy (StateCopy/of (concat [1 2] [date 3]))]
    (is (= [1 2 date 3] copy))
    (is (not (identical? date (nth copy 2))))))
