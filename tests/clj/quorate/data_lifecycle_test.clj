(ns quorate.data-lifecycle-test
  "Listing, closing and deleting structures, and combinations of their options, on a single store."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.data :as d]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.node :as node]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.test :as qt])
  (:import (java.io ByteArrayInputStream ByteArrayOutputStream Closeable ObjectInputStream ObjectOutputStream)
           (java.lang.ref WeakReference)
           (java.time Instant)
           (java.util ArrayList)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store* nil)

(def ^:private readable? (atom true))

(defn- with-store [f]
  (with-open [cluster (qt/cluster 1 {:default-command-timeout 60000, :session-ms 60000, :log-level :error
                                     :writers {java.io.File (fn [file] ['my/file (str file)])}
                                     :readers {'my/file #(if @readable?
                                                           (java.io.File. (str %))
                                                           (throw (Exception. "The format has changed.")))}})]
    (binding [*store* (qt/node cluster "a")]
      (f))))

(use-fixtures :once with-store)

(defn- close! [^Closeable x] (.close x))

(defn- open? [k] (boolean (some #(= k (:name %)) (d/opened *store*))))

(defn- revision [k] (:mod-revision (kv/get!! *store* k)))

;; ----------------------------------------------------------------------------------------------------- lifetimes

(deftest closed-and-deleted-structures-cost-nothing
  (with-store
    (fn []
      (let [rt      (node/store-runtime *store*)
            sources (vec (for [[open value] [[d/atom 1] [d/map {1 2}] [d/set #{1}]]]
                           (with-open [^Closeable r (open *store* :order)]
                             (add-watch r :w (fn [& _]))
                             (reset! r value)
                             (is (= (coll? value) (:declared? (d/info *store* :order))))
                             (d/delete!! r)
                             (WeakReference. (second (ref/inside r))))))]
        (is (thrown? IllegalStateException (d/atom *store* :invalid 0 {:validator pos?})))
        (is (= [] (d/opened *store*) (d/names *store*) (kv/declared!! *store*)))
        (is (empty? @(:kv-watches rt)))
        (is (eventually #(empty? (:timers (:background rt)))))
        ;; The node's threads may still refer to the last thing that they handled.
        (swap! (d/atom *store* :other 0) inc)
        (is (eventually (fn [] (System/gc) (not-any? #(.get ^WeakReference %) sources))))))))

(deftest the-last-user-frees-a-structure
  (let [[a b] (vec (repeatedly 2 #(d/atom *store* :shared 0)))
        feed  (d/changes a)]
    (run! close! [a a])
    (close! b)
    (is (open? :shared))
    (kv/put!! *store* :shared 1)
    (is (= [0 1] (deref (future (first feed)) 60000 :late)))
    (d/delete!! a)
    (is (open? :shared))
    (close! feed)
    (is (not (open? :shared)))))

(deftest a-closed-reference-still-works
  (doseq [[i use] (map-indexed vector [deref #(deref % 60000 :late) #(swap! % identity) #(d/add!! % 0)
                                       #(deref (d/send % identity)) #(d/dosync *store* (swap! % identity))
                                       #(d/wait-for % pos? 60000 :late)])]
    (let [a (doto (d/atom *store* [:closed i]) close!)]
      (kv/put!! *store* [:closed i] 7)
      (is (= 7 (use a)) i)))
  (testing "even if it is closed during an update"
    (let [a (d/atom *store* :closing)]
      (is (= 8 (swap! a (fn [n] (when-not n (close! a) (kv/put!! *store* :closing 7)) (inc (or n 0)))))))))

(deftest a-few-closed-structures-linger-until-they-are-deleted-or-swept
  (with-redefs [handle/sweep-ms 3600000, handle/lingering-max 3]
    (with-store
      (fn []
        (let [names  #(map :name (d/opened *store*))
              sweep! #(#'handle/sweep! (cache/of (node/store-runtime *store*)) true)]
          (doseq [k [0 1 2 0 3]]
            (close! (d/atom *store* k 1)))
          (is (= [0 2 3] (names)))
          (kv/delete!! *store* 2)
          (is (eventually #(= [0 3] (names))))
          (sweep!)
          (close! (d/atom *store* 3))
          (sweep!)
          (is (= [3] (names))))
        (let [closed (doto (d/atom *store* :empty) close!)
              source (second (ref/inside closed))]
          (is (= nil (deref closed 60000 :late) (d/wait-for closed nil? 60000 :late)))
          (is (identical? source (second (ref/inside closed)))))))))

(deftest ^{:members-only "reloads from the local replica"} closed-references-are-readable-without-a-quorum
  (with-redefs [handle/sweep-ms 3600000]
    (with-open [cluster (clusters/start 2 {:default-command-timeout 60000, :log-level :error})]
      (let [store (qt/node cluster "a")
            freed (doto (d/map store :freed) close!)]
        (doto (d/map store :recent) (swap! assoc :k 1) close!)
        (kv/put!! store [:freed :k] 2)
        (kv/get!! store [:freed :k])
        (qt/partition! cluster "a")
        (dotimes [_ 2]
          (with-open [^Closeable m (d/map store :recent)]
            (is (= {:k 1} @m))))
        (is (= {:k 2} @freed))
        (qt/heal! cluster)))))

(deftest refused-opens-share-one-garbage-collection
  (let [collections (atom 0)]
    (with-redefs [handle/sweep-ms 3600000, handle/sources-max 1, handle/collect-garbage! #(swap! collections inc)]
      (with-store
        #(with-open [^Closeable _ (d/atom *store* :only)]
           (dotimes [i 3]
             (is (= :raft/overloaded (:error (failure (d/atom *store* i))))))
           (is (= 1 @collections)))))))

(deftest opening-races-with-closing
  (with-redefs [handle/lingering-max 0]
    (run! deref (mapv (fn [_] (future (dotimes [_ 30] (with-open [^Closeable a (d/atom *store* :raced 0)]
                                                        (swap! a inc)))))
                      (range 4))))
  (is (= 120 (:value (kv/get!! *store* :raced))))
  (is (not (open? :raced))))

(deftest dropped-references-are-freed-unless-watched
  (with-store
    (fn []
      (let [seen (promise)]
        (with-redefs [handle/sweep-ms 20]
          (add-watch (d/atom *store* :watched) :w (fn [_ _ _ new] (deliver seen new)))
          (d/changes (d/map *store* :dropped {:validator map?}))
          (is (eventually #(do (System/gc) (not (open? :dropped))))))
        (kv/put!! *store* :watched 1)
        (is (= 1 (deref seen 60000 :late))))
      (testing "only reachable ones count towards the limit"
        (with-redefs [handle/sources-max 10]
          (dotimes [i 20] (d/atom *store* [:dropped i]))
          (let [kept (mapv #(d/atom *store* [:kept %]) (range 9))]
            (is (= :raft/overloaded (:error (failure (d/atom *store* :one-more)))))
            (run! close! kept)
            (is (nil? @(d/atom *store* :one-more)))))))))

(deftest structures-are-listed-and-reading-creates-nothing
  (with-store
    (fn []
      (let [m (d/map *store* :read)]
        (is (= [nil {} {} false] [@(d/atom *store* :read) (reset! m {}) (swap! m #(into {} %))
                                  (compare-and-set! m {1 1} {2 2})]))
        (is (nil? @(d/atom *store* :read kv/absent {:ttl-ms 600000})))
        (is (nil? (d/info *store* :read)))
        (is (empty? (d/names *store*))))
      (d/atom *store* :config 1)
      (swap! (d/set *store* "big") into (range 600))
      (swap! (d/set *store* "big\u0000ger") conj 1)
      (swap! (d/map *store* [:shop 1]) assoc :a 1 :b 2)
      (doto (d/map *store* :emptied) (reset! {1 1}) (reset! {}))
      (locks/acquire!! *store* :lock)
      (is (= [:config "big" "big\u0000ger" :shop :emptied] (d/names *store*)))
      (is (= (map #(vector "big" %) (range 600)) (d/names *store* "big")))
      (is (= [[:shop 1]] (d/names *store* :shop)))
      (is (= [[true 0 false] [false 600 false] [false 0 true] [true 0 false]]
             (map #((juxt :atom? :keys :declared?) (d/info *store* %)) [:config "big" :emptied [:shop 1 :a]]))))))

(deftest deletion-covers-uncached-entries-but-not-nested-or-later-ones
  (let [m          (d/map *store* :lagging)
        [c source] (ref/inside m)
        begun      (locking c (cache/begin-loading! c source) (cache/ready source))]
    (kv/txn!! *store* {:then [[:put [:lagging 1] 1] [:put [:lagging 1 :nested] 1]]})
    (let [deleted (d/delete! m)]
      (kv/put!! *store* [:lagging 2] 2)
      (cache/loaded! c source begun {} 0)
      (.complete ^java.util.concurrent.CompletableFuture begun true)
      (is (true? (deref deleted 60000 :late))))
    (is (= [[:lagging 1 :nested] [:lagging 2]] (map :key (:entries (kv/scan!! *store* [:lagging])))))))

(deftest a-member-leaves-with-its-last-reference
  (let [[one two] (mapv #(d/members *store* %) [1 2])
        note      #(:note (:value (kv/get!! *store* [:quorate/members "a"])))]
    (is (= 2 (note)))
    (close! two)
    (is (= 1 (note)))
    (close! one)
    (is (nil? (note)))))

(deftest closing-the-store-releases-every-waiter
  (with-store
    (fn []
      (let [hung    (promise)
            a       (doto (d/atom *store* :a 0) (add-watch :hangs (fn [& _] @hung)) (swap! inc))
            closed  (doto (d/atom *store* :closed 5) close!)
            leader  (locks/leader *store* :role)
            feed    (d/changes a)
            waiters (mapv #(future (:error (failure (%)) :ended))
                          [#(d/wait-for a neg? Long/MAX_VALUE nil) #(d/wait-for leader some? Long/MAX_VALUE nil)
                           #(d/await a) #(into [] feed)])]
        (is (every? #(= :waits (deref % 50 :waits)) waiters))
        (let [closing (future (kv/close *store*))]
          (is (= [:raft/shutdown :raft/shutdown :raft/shutdown :ended] (map #(deref % 30000 :waits) waiters)))
          (deliver hung true)
          @closing)
        (close! a)
        (is (= [1 5] [@a @closed]))))))

;; -------------------------------------------------------------------------------------------------- combinations

(deftest every-write-works-with-every-expiry-in-every-context
  (with-open [^Closeable grant (locks/acquire!! *store* :matrix)]
    (let [lost (doto (locks/acquire!! *store* :lost) (-> locks/release! deref))]
      (doseq [[opts expiry] {{} nil, {:ttl-ms 600000} :ttl-ms, {:while-alive? true} :ephemeral?
                             {:expires-at (.plusSeconds (Instant/now) 600)} :expires-at
                             {:ttl-ms 600000, :keep-ttl? true} :ttl-ms}
              [open write value] [[#(d/atom %1 (conj %2 :k) 0 %3) #(swap! % inc) 1]
                                  [#(d/atom %1 (conj %2 :k) 0 %3) #(some-> (d/add! % 1) deref) 1]
                                  [d/map #(swap! % assoc :k 1) {:k 1}]
                                  [d/map #(reset! % {:k 1}) {:k 1}]
                                  [d/set #(swap! % conj :k) #{:k}]]
              context [nil {} {:while grant}]
              :let    [k [:quorate/everywhere (random-uuid)]]]
        (with-open [^Closeable r (open *store* k opts)]
          (when (:while context)
            (is (= :locks/lost (:error (failure (d/dosync [*store* {:while lost}] (write r))))))
            (is (not= value @r)))
          (if context
            (is (true? (d/dosync [*store* context] (write r) (= value @r))))
            (write r))
          (is (= [value expiry] [@r (ffirst (kv/ttl!! *store* (conj k :k)))]) (pr-str opts (keys context))))))
    (is (re-find #"d/dosync" (:message (failure (d/map *store* :refused {:while grant})))))
    (is (re-find #"not both" (:message (failure (d/map *store* :refused {:ttl-ms 1, :expires-at (Instant/now)})))))))

(deftest keep-ttl-leaves-an-existing-expiry
  (kv/put!! *store* :window 1 {:ttl-ms 600000})
  (is (= 2 (d/add!! (d/atom *store* :window 0 {:ttl-ms 9000000, :keep-ttl? true}) 1)))
  (is (<= (:ttl-ms (kv/ttl!! *store* :window)) 700000)))

(defn- expires? [k] (contains? (kv/ttl!! *store* k) :ttl-ms))

;; An update through a reference without an expiry used to make a login session permanent.
(deftest an-update-keeps-the-expiry-and-a-replacement-does-not
  (let [k [:expiring :k]]
    (with-open [^Closeable a     (d/atom *store* k)
                ^Closeable m     (d/map *store* :expiring)
                ^Closeable named (d/map *store* :expiring {:keep-ttl? false})]
      (doseq [[kept? writes] {true  [#(swap! a inc) #(swap-vals! a inc) #(compare-and-set! a 1 2)
                                     #(some-> (d/add! a 1) deref) #(swap! m update :k inc) #(swap! m assoc :k 2)
                                     #(swap! m update-vals inc) #(compare-and-set! m {:k 1} {:k 2})]
                              false [#(reset! a 2) #(reset-vals! a 2) #(reset! m {:k 2}) #(swap! named update :k inc)
                                     #(do (reset! a 1) (swap! a inc))
                                     #(do (swap! m dissoc :k) (swap! m assoc :k 2))
                                     #(swap! m (fn [m] (-> m (dissoc :k) (assoc :k 1) (update :k inc))))]}
              [i write] (map-indexed vector writes)
              run       [#(%) #(d/transact *store* nil %)]]
        (kv/put!! *store* k 1 {:ttl-ms 600000})
        (run write)
        (is (= [2 kept?] [@a (expires? k)]) (str i)))
      (kv/put!! *store* k 1 {:ttl-ms 600000})
      (is (= [2 true] [@(d/send a inc) (expires? k)])))))

;; All values used to be encoded first, which could exhaust the heap.
(deftest an-update-is-refused-as-soon-as-it-is-too-large
  (with-open [^Closeable m (d/map *store* :oversized)]
    (let [page    (.repeat "x" (* 1024 1024))
          encoded (atom 0)
          value   #(lazy-seq (swap! encoded inc) [page])
          fill    #(into % (for [i (range 30)] [i (value)]))
          atoms   (mapv #(d/atom *store* [:oversized-atom %]) (range 30))]
      (doseq [write [#(swap! m fill) #(deref (d/send m fill)) #(d/dosync *store* (swap! m fill))
                     #(d/dosync *store* (run! (fn [a] (reset! a (value))) atoms))]]
        (reset! encoded 0)
        (is (= [:raft/too-large 8] [(:error (failure (write))) @encoded])))
      (run! close! atoms))))

(deftest reset-renews-unchanged-entries-that-expire
  (doseq [[open value] [[d/map {:k 1}] [d/set #{:k}]]
          opts         [{} {:ttl-ms 600000}]
          :let         [r (doto (open *store* :renewed opts) (reset! value))]
          write        [#(reset! r value) #(reset-vals! r @r) #(compare-and-set! r value value)]
          :let         [before (revision [:renewed :k])]]
    (write)
    (is (= (empty? opts) (= before (revision [:renewed :k]))))))

(deftest a-transaction-sees-its-writes-through-other-references
  (let [plain  (d/map *store* :views)
        sorted (d/map *store* :views {:sorted? true, :ttl-ms 600000})
        names  (d/set *store* :views)
        entry  (d/atom *store* [:views :n] 0)]
    (is (= [true 1111] (d/dosync *store*
                         (d/add! entry 1)
                         (swap! plain #(-> % (update :n + 10) (assoc :gone 1)))
                         (d/add! entry 100)
                         (swap! sorted update :n + 1000)
                         (let [seen? (contains? @names :gone)]
                           (swap! names disj :gone)
                           [seen? @entry]))))
    (is (= {:n 1111} @plain @sorted))
    (is (expires? [:views :n]))
    (d/dosync *store* (swap! sorted assoc :new 1) (swap! plain update :new inc))
    (is (expires? [:views :new]))))

(deftest additions-are-validated-and-do-not-overflow
  (let [stock (d/atom *store* :stock 1 {:validator nat-int?})
        large (d/atom *store* :large Long/MAX_VALUE {:ttl-ms 600000})]
    (is (thrown? IllegalStateException (d/dosync *store* (d/add! stock -2))))
    (is (= :data/no-number (:error (failure (d/add!! large 1)))))
    (is (= [1 Long/MAX_VALUE] [@stock @large]))))

;; -------------------------------------------------------------------------------------------------------- values

(deftest keys-are-found-in-any-equivalent-form
  (let [m (doto (d/map *store* :forms) (swap! into (zipmap (range 20) (range))))]
    (doseq [k [(float 1.5) (ArrayList. ["eu" "shop"]) [1 (list (float 0.1))]]]
      (swap! m assoc k 1)
      (when (is (= 1 (get @m k) (second (find @m k))))
        (is (= 2 (get (swap! m update k inc) k)))
        (reset! m (assoc (zipmap (range 20) (range)) k 2))
        (is (= 2 (get @m k)))
        (swap! m dissoc k {:not "a key"})
        (is (= 20 (count @m)))))))

(defn- serialized [x]
  (let [out (ByteArrayOutputStream.)]
    (doto (ObjectOutputStream. out) (.writeObject x) .close)
    (.readObject (ObjectInputStream. (ByteArrayInputStream. (.toByteArray out))))))

(deftest values-support-transients-and-serialization
  (doseq [[open value more] [[d/map {:a 1, :b 2} [:c 3]] [d/set #{:a :b} :c]]
          sorted            [false true]
          :let              [r (doto (open *store* :copied {:sorted? sorted}) (reset! value))]]
    (is (= value (serialized @r) (read-string (binding [*print-dup* true] (pr-str @r)))))
    (is (= [sorted (first @r)] [(sorted? (serialized @r)) (serialized (first @r))]))
    (is (= (conj value more) (swap! r #(persistent! (conj! (transient %) more))) @r))
    (is (thrown? IllegalAccessError (conj! (doto (transient @r) persistent!) more))))
  (testing "into stays blind, and update-vals writes only what changes"
    (let [m      (doto (d/map *store* :edited) (swap! into {:a 0, :b 1}))
          before (revision [:edited :a])]
      (is (false? (:declared? (d/info *store* :edited))))
      (is (= {:a 0, :b -1} (swap! m update-vals -) @m))
      (is (= before (revision [:edited :a]))))))

(deftest an-update-that-is-too-large-names-the-remedy
  (let [s (d/set *store* :huge)
        {:keys [error message]} (failure (swap! s into (range 65536)))]
    (is (= :raft/too-large error))
    (is (re-find #"65535.*d/delete!" message))
    (swap! s into (range 10001))
    (d/delete!! s)
    (is (nil? (d/info *store* :huge)))))

(deftest an-undecodable-entry-is-named-and-can-be-replaced
  (kv/txn!! *store* {:then [[:put [:files 1] "fine"] [:put [:files 2] (java.io.File. "x")]]})
  (reset! readable? false)
  (try
    (let [m (d/map *store* :files)]
      (is (= [:raft/undecodable [:files 2] 'my/file] ((juxt :error :key :tag) (failure (into {} @m)))))
      (is (= ["fine" #{1 2}] [(@m 1) (set (keys @m))]))
      (is (= {2 "new"} (reset! m {2 "new"}) @m)))
    (finally
      (reset! readable? true))))

;; ---------------------------------------------------------------------------------------------------- partitions

(deftest structures-in-partitions-are-listed-and-deleted
  (with-open [cluster (qt/cluster 1 {:replicas 1, :split-at [[:n]], :default-command-timeout 60000})]
    (let [store (qt/node cluster "a")
          maps  (mapv #(doto (d/map store %) (reset! {1 1})) [:left :right])]
      (reset! (peek maps) {})
      (is (= [:left :right] (d/names store)))
      (is (= {:atom? false, :keys 0, :declared? true} (d/info store :right)))
      (run! d/delete!! maps)
      (run! close! maps)
      (is (= [] (d/names store) (d/opened store)))
      (kv/txn!! store {:then [[:put [:right 2] 2]]})
      (is (= [{} {2 2}] (map deref maps))))))
