(ns quorate.codec-test
  "An entry comes out of the log as the same value, or the call fails."
  (:require [clojure.data.priority-map :refer [priority-map]]
            [clojure.pprint :as pprint]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [clojure.test.check :as tc]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.jdk-values :as jdk-values])
  (:import (clojure.lang ExceptionInfo PersistentQueue)
           (java.io File)
           (java.time Instant LocalDate)
           (java.util Date UUID)
           (quorate.impl LazyMap UnknownRecord)))

(set! *warn-on-reflection* true)

(defrecord Point [x y])
(deftype Opaque [x])
(deftype Pretender [x] clojure.lang.IRecord)

(defn- there-and-back [value]
  (codec/decode (codec/encode value)))

(defn- refusal
  "The ex-data and message of the failure to encode `value`; nil if it can be encoded."
  [value]
  (try (codec/encode value) nil
       (catch ExceptionInfo e (assoc (ex-data e) :message (ex-message e)))))

;; ---------------------------------------------------------------------------------------------- what goes through

(def ^:private odd-scalars
  (gen/one-of
   [gen/any-printable-equatable
    (gen/fmap #(Date. (long %)) (gen/choose -100000000000000 300000000000000))
    (gen/fmap #(Instant/ofEpochSecond % 123456789) (gen/choose -100000000000 100000000000))
    gen/uuid
    jdk-values/sampled
    (gen/fmap #(bigdec (/ % 128)) gen/size-bounded-bigint)
    (gen/fmap (fn [[unscaled scale]] (BigDecimal. (biginteger unscaled) (int scale)))
              (gen/tuple gen/size-bounded-bigint (gen/choose -400 400)))
    gen/ratio
    (gen/fmap char (gen/choose 0 65535))
    (gen/fmap #(apply str (map char %)) (gen/vector (gen/choose 0 65535)))
    (gen/elements [##Inf ##-Inf 0.0 -0.0 Double/MIN_VALUE Double/MAX_VALUE Long/MIN_VALUE Long/MAX_VALUE nil false true])
    (gen/fmap (fn [[x y]] (->Point x y)) (gen/tuple gen/small-integer gen/string))
    (gen/fmap (fn [[n v]] (tagged-literal (symbol "app" (str "t" n)) v)) (gen/tuple gen/nat gen/small-integer))]))

(def ^:private any-key
  "Without sorted collections: as keys these cannot be compared with every other key, not even by `=`."
  (gen/recursive-gen
   (fn [inner]
     (gen/one-of [(gen/vector inner) (gen/list inner) (gen/set inner) (gen/map inner inner)]))
   odd-scalars))

(def ^:private any-value
  (gen/recursive-gen
   (fn [inner]
     (gen/one-of [(gen/vector inner) (gen/list inner) (gen/set any-key) (gen/map any-key inner)
                  (gen/fmap #(into PersistentQueue/EMPTY %) (gen/vector inner))
                  (gen/fmap #(into (sorted-map) %) (gen/map gen/string inner))
                  (gen/fmap #(into (sorted-set) %) (gen/vector gen/small-integer))
                  (gen/fmap #(map identity %) (gen/vector inner))]))
   any-key))

(deftest the-numbers-of-the-store-come-before-an-appended-value
  (let [bytes (byte-array (concat [4, 2 0 0 0, 7 0 0 0 0 0 0 0, 0 1 0 0 0 0 0 0, 5 0 0 0 0 0 0 0]
                                  (codec/encode {:a 1})))]
    (is (= {:a 1} (codec/decode bytes)))
    (is (= [2 7 256 5] (codec/numbers bytes)))
    (is (= [2 7 256 5] (codec/numbers (doto bytes (aset 4 (unchecked-byte 0xc0))))) "without the engine's flags")
    (is (nil? (codec/numbers (codec/encode "a text that is longer than the numbers of the store"))))))

(deftest whatever-is-generated-comes-back-equal
  (let [result (tc/quick-check 2000 (prop/for-all [value any-value] (= value (there-and-back value))) :max-size 40)]
    (is (true? (:pass? result)) (pr-str (:seed result) (get-in result [:shrunk :smallest])))))

(deftest every-char-comes-back
  (doseq [n (range 65536)
          :let [c (char n)]]
    (when-not (= [c] (there-and-back [c]))
      (is (= [c] (there-and-back [c])) (str "char " n)))
    (let [s (str "a" c "b")]
      (when-not (= s (there-and-back s))
        (is (= s (there-and-back s)) (str "string with char " n))))))

(deftest entries-keep-their-types
  (doseq [value [nil false true 1 1N 1.0 1.5M 2/3 \newline "" "λ" 'a 'a/b :k :k/l :1 (symbol "a'") '/ :a.b/c
                 #inst "2024-02-29T12:00:00.001" #uuid "00000000-0000-0000-0000-000000000001"
                 (Instant/parse "2024-02-29T12:00:00.123456789Z") (->Point 1 2)
                 (sorted-map 1 2) (sorted-set 3 1 2) (conj PersistentQueue/EMPTY 1) (tagged-literal 'my/tag {:a 1})]
          :let [back (there-and-back value)]]
    (is (= value back))
    (is (= (class value) (class back)))))

(deftest numbers-of-java-keep-their-value
  (is (= 7 (there-and-back (int 7)) (there-and-back (short 7)) (there-and-back (byte 7)) (there-and-back (biginteger 7))))
  (is (= (float 0.1) (there-and-back (float 0.1))))
  (is (Double/isNaN (there-and-back ##NaN))))

(deftest collections-of-java-go-as-clojure-s
  (is (= [1 [2]] (there-and-back (java.util.LinkedList. [1 (java.util.LinkedList. [2])]))))
  (is (= {:a 1} (there-and-back (java.util.HashMap. {:a 1}))))
  (is (= #{:a} (there-and-back (java.util.HashSet. [:a])))))

(deftest byte-arrays-travel-as-they-are
  (let [all (byte-array (range -128 128))]
    (is (= (seq all) (seq ^bytes (there-and-back all))))
    (is (= 257 (alength (codec/encode all))) "one format byte, no more")
    (is (= (seq all) (seq ^bytes (:b (there-and-back {:b all})))) "inside a value, too")))

(defn- elsewhere
  "The result of `f` on a new thread that inherits no bindings, with `loader` as its class loader."
  [^ClassLoader loader f]
  (let [result (promise)]
    (doto (Thread. ^Runnable (fn [] (deliver result (try (f) (catch Throwable t t)))))
      (.setContextClassLoader loader)
      (.start))
    (deref result 10000 ::never)))

(deftest a-record-comes-back-as-one-on-every-thread
  (let [value {:p [(->Point 1 (->Point 2 3))]}
        bytes (codec/encode value)]
    (doseq [loader [nil (ClassLoader/getPlatformClassLoader) (ClassLoader/getSystemClassLoader)
                    (clojure.lang.DynamicClassLoader. (ClassLoader/getSystemClassLoader))]]
      (is (= value (elsewhere loader #(codec/decode bytes))))
      (is (= (seq bytes) (seq (elsewhere loader #(codec/encode value))))))))

(deftest a-record-that-is-defined-anew-comes-back-as-the-new-one
  (binding [*ns* (create-ns 'quorate.codec-test.anew)]
    (refer-clojure)
    (let [old   (eval '(do (defrecord Cart [items]) (->Cart [:tea])))
          bytes (codec/encode old)
          _     (is (= old (codec/decode bytes)))
          new   (eval '(do (defrecord Cart [items price]) (->Cart [:tea] nil)))]
      (is (not= (class old) (class new)))
      (is (= new (codec/decode bytes) (there-and-back old)))
      (is (= new (elsewhere (.getContextClassLoader (Thread/currentThread)) #(codec/decode bytes)))))))

(deftest what-only-looks-like-a-record-is-refused
  (let [{:keys [error path] :as data} (refusal {:a [(Pretender. 1)]})]
    (is (= [:raft/unreadable [:a 0] Pretender] [error path (:class data)])))
  (is (tagged-literal? (codec/decode (.getBytes (str (char 1) "#quorate.codec_test.Pretender{:x 1}") "UTF-8")))))

(defn- text-bytes ^bytes [text]
  (.getBytes (str (char codec/format-edn) text) "UTF-8"))

(deftest a-state-machine-keeps-a-record-without-a-class-and-cannot-look-into-it
  (let [types (codec/machine-types nil)
        text  "{:cart #no.such.Cart{:items [1 2N]}, :mine #no.such.Tag {:a 1}, :text \"#no.such.Cart {\"}"]
    (doseq [text [text (.replace text "2N" "2")]
            :let [{:keys [cart mine] :as value} (codec/decode types (text-bytes text))]]
      (is (instance? UnknownRecord cart))
      (is (= (tagged-literal 'no.such.Tag {:a 1}) mine) "what the user wrote as a tagged literal is one")
      (is (= (seq (text-bytes text)) (seq (codec/encode types value))) "written again it is the same")
      (is (= value (codec/decode types (text-bytes text))))
      (is (= #{cart} (conj #{cart} (:cart (codec/decode types (text-bytes text))))))
      (is (re-find #"^#no.such.Cart\{:items" (pr-str cart)))
      (is (str/includes? (with-out-str (pprint/pprint value)) (pr-str cart)))
      (is (and (map? cart) (record? cart)))
      (doseq [look [:items #(get % :items 0) #(assoc % :items 1) #(dissoc % :items) #(conj % [:a 1]) seq count keys vals
                    #(into {} %)
                    #(merge {} %) #(reduce-kv (fn [n _ _] n) 0 %) #(contains? % :items) #(find % :items)
                    #(update % :items inc) #(let [{:keys [items]} %] items)]]
        (is (thrown-with-msg? NoClassDefFoundError #"no.such.Cart" (look cart)))))
    (let [file (File/createTempFile "quorate" ".snapshot")]
      (try
        (let [state (codec/decode types (text-bytes text))]
          (codec/write-file! types state file)
          (is (= state (codec/read-file types file)) "in a snapshot, too"))
        (finally (.delete file))))))

(deftest a-node-can-be-taught-types
  (let [types  (codec/types {:readers {'my/date #(LocalDate/parse %), 'my/list vec, 'gone.Rec map->Point}
                             :writers {LocalDate            (fn [d] ['my/date (str d)])
                                       java.util.AbstractList (fn [l] ['my/list (apply list l)])
                                       StringBuilder        (fn [_] ['my/nothing 1])
                                       Thread               (fn [_] 5)
                                       Opaque               (fn [o] ['my/date o])}})
        back   (fn [value] (codec/decode types (codec/encode types value)))
        said   (fn [value] (try
                             (codec/encode types value)
                             (catch ExceptionInfo e [(:error (ex-data e)) (:path (ex-data e)) (ex-message e)])))
        date   (LocalDate/of 2024 2 29)]
    (is (= {date [date]} (back {date [date]})))
    (is (= [1 2] (back (java.util.ArrayList. [1 2]))) "a class stands for those that extend it")
    (is (= (->Point 1 2) (codec/decode types (text-bytes "#gone.Rec{:x 1, :y 2}")))
        "a record of a class that has another name")
    (is (tagged-literal? (codec/decode (codec/encode types date))) "other nodes do not know it")
    (doseq [[value message] [[(StringBuilder.) #"#my/nothing, which no function in :readers reads"]
                             [(Thread/currentThread) #"must return \[tag form\]"]
                             [(Opaque. 1) #"nested at most 512 deep"]]
            :let [[error path sentence] (said [value])]]
      (is (= [:raft/unreadable 0] [error (first path)]))
      (is (re-find message sentence)))
    (let [types (codec/types {:readers {'my/date #(LocalDate/parse %)}
                              :writers {LocalDate (fn [_] ['my/date "soon"])}})]
      (is (thrown-with-msg? ExceptionInfo #"cannot be read back" (codec/encode types date))
          "the reader does not take what the writer gives"))))

(deftest a-record-whose-class-is-unknown-stays-a-tagged-literal
  (let [foreign (codec/decode (.getBytes (str (char codec/format-edn) "#no.such.Rec {:a 1}") "UTF-8"))]
    (is (= (tagged-literal 'no.such.Rec {:a 1}) foreign))
    (is (= foreign (there-and-back foreign)) "and goes on as it came")))

(deftest a-tag-cannot-make-anything-but-a-record
  (is (= (tagged-literal 'java.util.Date {}) (codec/decode (.getBytes (str (char 1) "#java.util.Date {}") "UTF-8")))))

(deftest the-printer-s-variables-do-not-matter
  (let [value {:a/b (range 100), :a/c {:d {:e {:f {:g "text\n"}}}}, :m (with-meta [1] {:meta true}), :p (->Point 1 2)}
        plain (seq (codec/encode value))]
    (binding [*print-length* 3, *print-level* 2, *print-namespace-maps* true, *print-meta* true, *print-dup* true,
              *print-readably* false, *read-eval* false]
      (is (= plain (seq (codec/encode value)))))))

;; ---------------------------------------------------------------------------------------------- what does not

(deftest what-cannot-be-read-back-is-refused-by-name-and-place
  (doseq [[value path said] [[{:a [1 inc]} [:a 1] "a function"]
                             [[#"x+"] [0] "a regular expression"]
                             [{:k {:state (atom 1)}} [:k :state] "an atom"]
                             [(Object.) [] "java.lang.Object"]
                             [(list 1 (Opaque. 2)) [1] "Opaque"]
                             [#{(Thread/currentThread)} [:quorate/element] "Thread"]
                             [{(Object.) 1} [:quorate/key] "Object"]
                             [[(int-array 2)] [0] "[I"]
                             [[(eduction (map inc) [1])] [0] "Eduction"]
                             [[(java.sql.Timestamp. 1)] [0] "Timestamp"]
                             [#'clojure.core/inc [] "Var"]
                             [[String] [0] "a class (java.lang.String)"]
                             [[(delay 1)] [0] "Delay"]
                             [(tagged-literal 'inst "2024") [] "inst"]
                             [[(tagged-literal 'quorate/bytes "x")] [0] "quorate/bytes"]
                             [{:p (->Point 1 inc)} [:p :y] "a function"]]
          :let [{:keys [error message] :as data} (refusal value)]]
    (is (= :raft/unreadable error) (str (class value)))
    (is (= path (:path data)) message)
    (is (some-> message (str/includes? said)) message)
    (is (class? (:class data)))))

(deftest names-that-print-as-something-else-are-refused
  (doseq [token [(keyword "a b") (keyword "a]") (keyword "") (keyword "a" "") (keyword "" "a") (keyword "a;b") (keyword "a\"")
                 (keyword "a" "1") (keyword "a\n") (keyword "\ud800") (keyword "a,b") (keyword ":a")
                 (symbol "nil") (symbol "true") (symbol "1a") (symbol "+1") (symbol ":a") (symbol "") (symbol "a b") (symbol "#a")
                 (symbol "a/b" "c") (symbol "##NaN") (symbol "^a") (symbol "~a") (symbol "-1")]]
    (is (= [:raft/unreadable [:x]] ((juxt :error :path) (refusal {:x token}))) (pr-str (str token))))
  (doseq [token [:a-b :a.b/c-d :1 :+ :- :a:b :a/b.c (keyword "a" "b/c") 'a.b 'x* '+ '- '-a '.b :é 'λ/µ :a' (symbol "%1")]]
    (is (= token (there-and-back token)))))

(deftest equal-keys-that-java-keeps-apart-are-refused
  (is (= :raft/unreadable (:error (refusal (doto (java.util.HashSet.) (.add 1) (.add (int 1)))))))
  (is (= :raft/unreadable (:error (refusal (hash-set Double/NaN (Double/valueOf "NaN")))))))

;; It used to be converted to base64 first, which could exhaust the heap.
(deftest a-large-array-within-a-value-is-refused-before-it-is-copied
  (let [^com.sun.management.ThreadMXBean threads (java.lang.management.ManagementFactory/getThreadMXBean)
        value  {:image (byte-array 20000000)}
        before (.getCurrentThreadAllocatedBytes threads)]
    (is (= :raft/too-large (:error (refusal value))))
    (is (< (- (.getCurrentThreadAllocatedBytes threads) before) 10000000))))

(deftest sorted-keys-that-no-reader-can-compare-are-refused
  (is (= :raft/unreadable (:error (refusal (assoc {{0 0} 0} (sorted-map "" 0) 0)))))
  (let [comparable {(sorted-map "a" 0) 0, {"b" 0} 0}]
    (is (= comparable (there-and-back comparable)))))

(deftest the-infinite-and-the-bottomless-end-at-a-limit
  (is (= :raft/too-large (:error (refusal (range)))))
  (is (= :raft/too-large (:error (refusal {:a (repeat "x")}))))
  (is (= :raft/too-large (:error (refusal (apply str (repeat 9000000 \a))))))
  (is (= :raft/too-large (:error (refusal (byte-array abi/entry-bytes-max)))))
  (is (some? (codec/encode (byte-array (dec abi/entry-bytes-max)))))
  (is (= :raft/too-large (:error (refusal (apply str (repeat 5000000 \λ))))) "the limit counts bytes, not characters")
  (testing "a value that contains itself, or is nested without end"
    (is (= :raft/unreadable (:error (refusal (nth (iterate vector 1) 600)))))
    (is (= :raft/unreadable (:error (refusal (let [a (java.util.ArrayList.)] (.add a a) a)))))
    (let [deep (nth (iterate vector 1) 512)]
      (is (= deep (there-and-back deep))))))

(deftest bytes-that-no-encoder-made-are-an-error
  (doseq [raw [[] [0] [3 1 2] [1] (cons 1 (.getBytes "{:a")) (cons 1 (.getBytes "1 2")) (cons 1 (.getBytes "#=(inc 1)"))]]
    (is (= :raft/corrupt (try (codec/decode (byte-array raw)) nil (catch ExceptionInfo e (:error (ex-data e)))))
        (pr-str raw))))

(deftest errors-do-not-quote-unreadable-text
  (doseq [^String text ["1secret" "{:secret 1 :secret 2}" "#{\"secret\" \"secret\"}" ":secret/" "\\secret" "[secret"
                        "#uuid \"secret\"" "#inst \"secret\"" "#quorate/bytes \"secret!\"" "##secret"]
          :let [^Throwable e (try (codec/decode (byte-array (cons 1 (.getBytes text)))) (catch ExceptionInfo e e))]]
    (is (not (re-find #"secret" (pr-str (Throwable->map e)))) text)))

;; ---------------------------------------------------------------------------------------------- snapshots

(defn- via-file [value]
  (let [file (File/createTempFile "quorate" ".snapshot")]
    (try (codec/write-file! value file)
         (codec/read-file file)
         (finally (.delete file)))))

(deftest a-snapshot-streams-and-keeps-the-order-of-sorted-collections
  (let [state {:big (vec (range 200000)), :order (into (sorted-map) (map (juxt str identity)) (range 100)), :id (UUID/randomUUID)}
        back  (via-file state)]
    (is (= state back))
    (is (sorted? (:order back)))
    (is (= 5000000 (count (via-file (apply str (repeat 5000000 \λ))))) "no limit but the disk's"))
  (testing "what would make replicas differ is refused"
    (is (thrown-with-msg? ExceptionInfo #"comparator" (via-file {:a (sorted-map-by > 1 2)})))
    (doseq [kind [(priority-map :a 2 :b 1) (java.util.LinkedHashMap. {:a 1}) (java.util.TreeSet. [2 1])]]
      (is (thrown-with-msg? ExceptionInfo #"at \[:a 0\]; it would lose its order" (via-file {:a [kind]}))))
    (is (= {:a {:b 1}} (via-file {:a (java.util.HashMap. {:b 1})}) (via-file {:a (LazyMap. identity {:b 1})})))
    (is (thrown-with-msg? ExceptionInfo #"read back" (via-file (hash-set Double/NaN (Double/valueOf "NaN")))))))

(comment
  (clojure.test/run-tests))
