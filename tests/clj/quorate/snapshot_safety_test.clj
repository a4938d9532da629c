(ns quorate.snapshot-safety-test
  "A server never replaces its log by a snapshot that is wrong or cannot be loaded, and opens one that an earlier
  release left."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [failure]]
            [quorate.fluree.nodes :as nodes :refer [in-directory]]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.capture :as capture]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.raft :as raft])
  (:import (com.sun.management ThreadMXBean)
           (java.io Closeable File)
           (java.lang.management ManagementFactory)
           (java.time Instant)
           (java.util ArrayList Currency Hashtable)
           (java.util.concurrent ExecutionException)
           (quorate.java Codec Quorate ReplicatedState ReplicatedState$Apply ReplicatedState$Step)))

(set! *warn-on-reflection* true)

(defn- start ^Closeable [directory more]
  (raft/start (-> (nodes/config directory {:default-command-timeout 30000}) (dissoc :state-machine) (merge more))))

(defmacro ^:private as-0-5-0
  "Evaluates `body`, whose reducers write their snapshots as that release did: without types, and unchecked."
  [& body]
  `(with-redefs [codec/machine-types (comp #(assoc % :keep-types? false) codec/machine-types)
                 snapshots/check!    (fn [_# _#])]
     ~@body))

(defn- submit-all! [node entries]
  (run! #(raft/submit!! node %) entries))

(defn- snapshot-failure [node]
  (try @(raft/snapshot! node) nil
       (catch ExecutionException e (ex-message (ex-cause e)))
       (catch clojure.lang.ExceptionInfo e (ex-message e))))

(defn- current [node]
  (raft/state node {:consistency :linearizable}))

(def ^:private tally
  {:initial-state {:votes {}}
   :reducer       (fn [state ^String rating _] [(update-in state [:votes (Float/valueOf rating)] (fnil inc 0)) :ok])})

(def ^:private ratings (mapv #(str % ".1") (range 10)))

;; ----------------------------------------------------------------------------------------------------- equal keys

;; The Floats came back as Doubles, so the second snapshot had each key twice, and the third start failed.
(deftest floats-survive-restarts
  (in-directory [root]
    (dotimes [_ 2]
      (with-open [node (start root tally)]
        (submit-all! node ratings)))
    (with-open [node (start root tally)]
      (is (= 20 (:snapshot-index (raft/status node))) "closing took a snapshot")
      (is (= {[Float 2] 10} (frequencies (map (juxt (comp class key) val) (:votes (current node)))))))))

(deftest types-survive-a-restore-and-a-recovery
  (in-directory [root]
    (let [[old new file] (map #(io/file root %) ["old" "new" "backup"])]
      (with-open [node (start old tally)]
        (submit-all! node ratings)
        (backup/save! node file))
      (is (every? :ok? (backup/verify file)))
      (backup/restore! file new)
      (doseq [before! [(fn []) #(backup/recover! new {:revision 5000000000000000}) (fn [])]]
        (before!)
        (with-open [node (start new tally)]
          (raft/submit!! node "1.1")
          (is (= {Float 10} (frequencies (map class (keys (:votes (current node))))))))))))

(deftest a-snapshot-with-equal-keys-fails-verification-and-opens-with-a-merge-function
  (in-directory [root]
    (let [[data file] (map #(io/file root %) ["data" "backup"])
          complaints  #(map (juxt :part :found) (remove :ok? (backup/verify %)))
          paths       (atom [])
          add         (fn [path a b] (swap! paths conj path) (+ a b))]
      (as-0-5-0
       (doseq [backup? [false true]]
         (with-open [node (start data tally)]
           (submit-all! node ratings)
           (when backup?
             (backup/save! node file)))))
      (doseq [path [data file]
              :let [[[part found] & more] (complaints path)]]
        (is (= ["contents" nil] [part more]))
        (is (re-find #"equal keys.*:merge-duplicates-fn" found)))
      (with-open [node (start data (assoc tally :merge-duplicates-fn add))]
        (is (= (repeat 10 2) (vals (:votes (current node)))))
        (is (= (set (map #(vector :votes %) (keys (:votes (current node))))) (set @paths)))
        (submit-all! node ["99"])
        (is (nil? (snapshot-failure node))))
      (is (empty? (complaints data)))
      (with-open [node (start data tally)]
        (is (= 21 (reduce + (vals (:votes (current node))))))))))

(deftest equal-keys-are-merged-in-every-kind-of-collection
  (in-directory [root]
    (let [file    (doto (io/file root "state")
                    (spit "\u0001[#{1 2 1} {:a 1, :a 2, :a 4} #quorate/sorted-map {1 1, 1 2}]"))
          read-by #(files/read-state (codec/machine-types {:merge-duplicates-fn %}) file)]
      (is (= [#{1 2} {:a 7} {1 3}] (read-by (fn [_ a b] (+ a b)))))
      (is (re-find #"equal keys.*:merge-duplicates-fn" (:message (failure (read-by nil)))))
      (is (re-find #":merge-duplicates-fn threw.*Arithmetic" (:message (failure (read-by (fn [_ a _] (/ a 0))))))))))

(deftest verification-needs-neither-classes-nor-readers
  (let [flaw (fn [^String text] (snapshots/flaw #(io/input-stream (.getBytes text "UTF-8"))))]
    (doseq [text ["\u0001#{#my/id 1 #my/id 1}" "\u0001#quorate/sorted-map {#my/id 1 1, 2 2}"
                  "\u0006#quorate/java-tree-set #{#my/id 1 #my/id 2}" "\u0001#{#my.Rec{:a 1} #my.Rec{:a 2}}"
                  "QKV1" "\u0001\u0000\u0000" ""]]
      (is (nil? (flaw text)) text))
    (doseq [text ["\u0001#{#my.Rec{:a 1} #my.Rec{:a 1}}" "\u0001#my/state {1 1, 1 2}" "\u0001{:a"
                  "\u0001#quorate/sorted-set #{1 1}"]]
      (is (some? (flaw text)) text))))

(deftest verification-covers-groups
  (in-directory [root]
    (dotimes [_ 2]
      (as-0-5-0
       (with-open [node  (start root tally)
                   group (raft/start-group node :ratings tally)]
         (submit-all! group ratings)
         @(raft/snapshot! group))))
    (is (= ["ratings/contents"] (map :part (remove :ok? (backup/verify root)))))))

;; ------------------------------------------------------------------------------------------------- state machines

(deftest a-state-machine-gets-its-types-back-only-if-it-asks
  (doseq [[typed? expected] [[false [true Long]] [true [false Integer]]]
          :let [installed (promise)
                readme    {:state-machine    (fn [_ _] true)
                           :snapshot-reify   #(doto (ArrayList.) (.add (Integer/valueOf 1)))
                           :snapshot-write   (fn [_ _])
                           :snapshot-install (fn [value _] (deliver installed value))
                           :typed-snapshots? typed?}]]
    (in-directory [root]
      (with-open [node (start root readme)]
        (raft/submit!! node :entry {:timeout-ms 30000})
        @(raft/snapshot! node {:timeout-ms 30000}))
      (with-open [_ (start root readme)]
        (is (= expected ((juxt vector? (comp class first)) (deref installed 30000 nil))))))))

;; ----------------------------------------------------------------------------------------------------------- Java

(defn- java-tally ^ReplicatedState [^File directory]
  (-> (Quorate/state {} (reify ReplicatedState$Apply
                          (apply [_ votes rating]
                            (ReplicatedState$Step. (update votes (Float/valueOf ^String rating) (fnil inc 0)) nil))))
      (.codecs (Codec/text) (Codec/edn))
      (doto (.directory (.toPath directory)))
      .open))

(deftest a-java-state-keeps-the-types-of-its-keys
  (in-directory [root]
    (let [failures (vec (repeatedly 2 #(with-open [state (java-tally root)]
                                         (run! (fn [rating] @(.submit state rating)) ratings)
                                         (snapshot-failure (.unwrap state)))))]
      (is (= [nil nil] failures) "a Float that came back as a Double would now be there twice"))
    (with-open [state (java-tally root)]
      (is (= 20 (reduce + (vals (.current state))))))))

;; ------------------------------------------------------------------------------------------------- lazy sequences

(defn- shares []
  (map #(/ 100 %) '(1 2 0 4 5)))

;; The retry saved (100 50).
(deftest a-lazy-sequence-that-throws-fails-every-snapshot
  (in-directory [root]
    (with-open [node (start root {:reducer (fn [_ _ _] [(shares) :ok])})]
      (raft/submit!! node :entry)
      (dotimes [_ 2]
        (is (re-find #"Divide by zero.*keeps its log" (str (snapshot-failure node))))))))

(deftest the-damage-is-noticed-whoever-realizes-the-sequence
  (let [types    (codec/machine-types {:writers {Currency (fn [_] ['test/shares (vec (shares))])}
                                       :readers {'test/shares identity}})
        capture! (fn [damage state]
                   (failure ((:finish! (capture/capture! damage types (constantly state)
                                                         #(do (codec/through-snapshot types % 1000) (fn [])))))))
        prepared (Exception. "made elsewhere")
        throwing #(map (fn [_] (throw prepared)) '(1))]
    (doseq [[who state] {"the copy"   (throwing)
                         "the writer" [(Hashtable.) (throwing)]
                         ":writers"   (Currency/getInstance "EUR")}
            :let [damage (atom nil)]]
      (is (= [:raft/snapshot :raft/snapshot] (map :error [(capture! damage state) (capture! damage {})])) who))
    (doseq [[who t] {"a digest"  (machine/failure-of #(digests/state-hash (shares) nil))
                     "a dry run" (files/refusal types (throwing))}
            :let [damage (doto (atom nil) (capture/note-failure! t))]]
      (is (= :raft/snapshot (:error (capture! damage {}))) who))
    (testing "but other failures end with their cause, even in a program that calls from a lazy sequence"
      (let [damage (atom nil)]
        (is (= [:raft/unreadable] (map #(:error (capture! damage %)) [{:f inc}])))
        (capture/note-failure! damage (machine/failure-of #(digests/state-hash inc nil)))
        (is (nil? (capture! damage {})))))))

;; --------------------------------------------------------------------------------------------------------- memory

(def ^:private in-a-small-heap
  "The state takes 60 of 96 MiB. It has each kind of value that makes a snapshot check its text."
  '(let [types (codec/machine-types {:writers {java.util.Currency (fn [c] ['test/currency (str c)])}
                                     :readers {'test/currency #(java.util.Currency/getInstance ^String %)}})
         text  #(str % (.repeat "x" 2000))
         state {:odd    [(java.util.Currency/getInstance "EUR") ##NaN #{(float 0.5)}]
                :keys   (set (map text (range 10000)))
                :values (into (sorted-map) (map (juxt - text)) (range 10000))
                :items  (doall (map text (range 10000)))}]
     (doseq [keep-types? [false true]
             :let        [types (assoc types :keep-types? keep-types?)]]
       ((:finish! (capture/capture! (atom nil) types (constantly state) #(codec/begin-file! types % file)))))
     (print (files/refusal types state) (count state))
     (flush)))

;; One such value made every snapshot load a second copy of the state.
(deftest a-snapshot-needs-no-second-copy-of-the-state
  (in-directory [root]
    (let [setup   `(do (require '~'[quorate.impl.codec :as codec] '~'[quorate.impl.machine.capture :as capture]
                                '~'[quorate.impl.machine.snapshot-files :as files])
                       (def ~'file ~(str (io/file root "state")))
                       nil)
          command (clusters/java-command "-Xmx96m" "-cp" (System/getProperty "java.class.path") "clojure.main"
                                         "-e" (pr-str setup) "-e" (pr-str in-a-small-heap))
          process (.start (.redirectErrorStream (ProcessBuilder. command) true))
          output  (slurp (.getInputStream process))]
      (is (= [0 true] [(.waitFor process) (.endsWith output "nil 4")]) output))))

(defn- allocated [f]
  (let [^ThreadMXBean bean (ManagementFactory/getThreadMXBean)
        before             (.getCurrentThreadAllocatedBytes bean)]
    (f)
    (- (.getCurrentThreadAllocatedBytes bean) before)))

;; clojure.edn parsed snapshots, and all of any entry with a BigDecimal. Its garbage shows that without a clock.
(deftest snapshots-and-entries-are-not-parsed-by-clojure-edn
  (in-directory [root]
    (let [state (into {} (for [i (range 5000)]
                           [(str "user-" i) {:id i, :balance (BigDecimal/valueOf i 2), :at (Instant/ofEpochMilli i)}]))
          types (codec/machine-types nil)
          ^File file (io/file root "state")
          entry (codec/encode state)]
      (codec/write-file! types state file)
      (is (= state (codec/read-file types file) (codec/decode entry)))
      (let [by-clojure (allocated #(edn/read-string {:default tagged-literal} (subs (slurp file) 1)))]
        (is (< (* 3 (allocated #(codec/read-file types file))) by-clojure))
        (is (< (* 3 (allocated #(codec/decode entry))) by-clojure))))))
