(ns quorate.jdk-types-test
  "java.time values and URIs as values and keys."
  (:require [clojure.test :refer [deftest is testing]]
            [clojure.test.check :as tc]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.clusters :as clusters]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.machine.digests :as digests]
            [quorate.jdk-values :as values]
            [quorate.raft :as raft])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.net URI)
           (java.time LocalDate ZonedDateTime)
           (java.time.temporal Temporal)))

(set! *warn-on-reflection* true)

(def ^:private day (LocalDate/of 2030 1 31))

(defn- holds [trials property]
  (let [result (tc/quick-check trials property :seed 1)]
    (is (true? (:result result)) (pr-str (select-keys (:shrunk result) [:smallest :result])))))

(defn- key-hex [x] (split-keys/hex (keys/encode 1 x)))
(defn- order [a b] (Integer/signum (compare a b)))
(defn- text [types x] (subs (String. (codec/encode types x) "UTF-8") 1))
(defn- parse [types text] (codec/decode types (.getBytes (str "\u0001" text) "UTF-8")))

(defn- failure [f]
  (try (f) nil (catch ExceptionInfo e (assoc (ex-data e) :message (ex-message e)))))

(deftest every-codec-path-returns-an-equal-value
  (holds 2000 (prop/for-all [x values/any]
                (let [copies [(codec/decode (codec/encode x))
                              ;; A ratio forces the slow reader.
                              (second (codec/decode (codec/encode [1/2 x])))
                              (codec/through-snapshot (codec/machine-types nil) x 10000)]]
                  (and (apply = x (keys/decode (keys/encode 1 x)) copies)
                       (apply = (map #(digests/state-hash % nil) (cons x copies))))))))

(deftest keys-sort-chronologically
  (doseq [generator values/comparable]
    (holds 150 (prop/for-all [a generator, b generator] (= (order a b) (order (key-hex a) (key-hex b))))))
  (let [rank (fn [^ZonedDateTime t] [(.toInstant t) (str (.getZone t))])]
    (holds 500 (prop/for-all [a values/zoned, b values/zoned]
                 (= (order (rank a) (rank b)) (order (key-hex a) (key-hex b)))))))

(deftest equal-uris-are-one-key
  (let [uris values/uris]
    (is (< (count (set uris)) (count (set (map str uris)))))
    (is (= (count (set uris)) (count (set (map key-hex uris)))))
    (is (= [] (remove #(= % (keys/decode (keys/encode 1 %))) uris)))))

(def ^:private stored-forms
  "As written by 0.4.0: the value, the key and the state hash."
  [["local-date \"2030-01-31\"" "012801108255b900" -5121590318684283334]
   ["local-time \"09:30\"" "01280210861f1aced9f00000" -6345446328795899617]
   ["local-date-time \"2030-01-31T09:30\"" "01280310847103eb18108000" -8462453771643403327]
   ["offset-time \"09:30+01:00\"" "01280410861bd49e21500010820e1000" -3183166831998178183]
   ["offset-date-time \"2030-01-31T09:30+01:00\"" "01280510847103dd08108010820e1000" 6745881868372100027]
   ["zoned-date-time \"2020-01-31T09:30Z[UTC]\"" "01280610845e33f3981080205554430000" 7705453126566032259]
   ["duration \"PT-0.5S\"" "012807107ffe10841dcd650000" -1166242018339910014]
   ["period \"P1Y2M3D\"" "01280810810110810210810300" -7474962339017606495]
   ["year \"2030\"" "012809108207ee00" -638324716932251355]
   ["year-month \"+10000-01\"" "01280a1082271010810100" -1584712571054071574]
   ["month-day \"--02-29\"" "01280b10810210811d00" -5512630023635070508]
   ["month \"MAY\"" "01280c10810500" -7731814592946006509]
   ["day-of-week \"MONDAY\"" "01280d10810100" -1363255616598302997]
   ["zone-offset \"+01:00\"" "01280e107ef1ef00" 471624338964780219]
   ["zone-id \"UTC\"" "01280f205554430000" 6639038375112188240]
   ["uri \"HTTP://A/b\"" "01281020687474703a2f2f612f620000" -5673606877010041640]])

(deftest the-stored-forms-never-change
  (doseq [[form hex digest] stored-forms
          :let [x (parse (codec/types nil) (str "#quorate/" form))]]
    (is (= [(str "#quorate/" form) hex digest] [(text (codec/types nil) x) (key-hex x) (digests/state-hash x nil)]))))

(deftest users-writers-take-precedence
  (doseq [c    [LocalDate Temporal]
          :let [writers {c (fn [d] ['my/date (str d)])}
                types   (codec/types {:readers {'my/date #(LocalDate/parse %)}, :writers writers})]]
    (is (= "#my/date \"2030-01-31\"" (text types day)))
    (is (= [day day] (parse types "[#my/date \"2030-01-31\" #quorate/local-date \"2030-01-31\"]")))
    (is (= 1200882685674188902 (digests/state-hash day writers)) "as in 0.3.0")))

(deftest recordings-of-earlier-releases-still-match
  (let [rules    {:types (codec/machine-types nil)}
        by-class (hash "clojure.lang.PersistentVector")]
    (is (digests/same-result? rules by-class [day]))
    (is (not (digests/same-result? rules by-class [1])))
    (is (not (digests/same-result? rules (digests/result-hash rules [day]) [LocalDate/MIN])))))

(deftest refusals-name-the-way-out
  (doseq [x [(Object.) (java.sql.Timestamp. 1) (java.time.Clock/systemUTC) (Exception.)]]
    (is (re-find #":writers" (:message (failure #(codec/encode {:x x}))))))
  (is (re-find #":writers apply only to values" (:message (failure #(key-hex (Object.))))))
  (testing "a relative URI that would read back with a scheme"
    (let [uri (.relativize (URI. "/a/") (URI. "/a/b:c"))]
      (is (= :raft/unreadable (:error (failure #(codec/encode uri))) (:error (failure #(key-hex uri)))))))
  (is (= [:raft/undecodable 'quorate/zone-id]
         ((juxt :error :tag) (failure #(parse (codec/types nil) "#quorate/zone-id \"Mars/Olympus\""))))))

(deftest damaged-keys-fail-with-an-error-code
  (holds 500 (prop/for-all [number (gen/choose 0 17)
                            parts  (gen/vector (gen/one-of [gen/large-integer gen/string]) 0 4)]
                (let [stored (byte-array (concat [1 0x28 number] (drop 2 (keys/encode 1 parts))))]
                  (contains? #{nil :raft/corrupt :raft/undecodable} (:error (failure #(keys/decode stored))))))))

(deftest a-reducer-keeps-them-from-its-first-entry-and-across-a-snapshot
  (clusters/with-directory
    (fn [directory]
      (let [all    (gen/generate (gen/vector values/any 100) 30 1)
            config {:this-server "a", :servers ["a"], :log-directory directory, :log-bytes clusters/log-bytes
                    :log-level :error, :default-command-timeout 60000, :reducer (fn [_ entry _] [entry entry])}]
        (with-open [^Closeable node (raft/start config)]
          (is (= all (raft/submit!! node all))))
        (with-open [^Closeable node (raft/start config)]
          (is (= all (raft/state node {:consistency :linearizable})))
          (is (pos? (:snapshot-index (raft/status node)))))))))
