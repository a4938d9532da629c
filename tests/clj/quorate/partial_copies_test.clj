(ns quorate.partial-copies-test
  "Backups and exports of a store that uses every feature, with extreme values, come back equal. Cut at any point, they
  are refused."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli.support :as cli]
            [quorate.clusters :as clusters :refer [error-of]]
            [quorate.data :as d]
            [quorate.impl.codec.write-options :as write-options]
            [quorate.kv :as kv]
            [quorate.load-stub :as stub]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.spi :as spi]
            [quorate.tools.terminal :as terminal])
  (:import (java.io ByteArrayInputStream ByteArrayOutputStream Closeable)
           (java.net URI)
           (java.nio.file Files)
           (java.time Duration Instant LocalDate LocalDateTime LocalTime MonthDay OffsetDateTime OffsetTime Period Year
                      YearMonth ZoneId ZoneOffset ZonedDateTime)
           (java.util Arrays Date)
           (java.util.zip GZIPOutputStream)))

(set! *warn-on-reflection* true)

(def ^:private small {:log-bytes 1048576})

(defn- open ^Closeable [root folder]
  (kv/open (merge small api/patient {:this-server "a", :servers ["a"], :log-directory (io/file root folder)
                                     :log-level :error, :session-ms 600000, :history-retention-ms 3600000})))

(defn- orders [store]
  (raft/start-group store "orders" (assoc small :initial-state [], :reducer (fn [all x _] [(conj all x) :ok]))))

(defn- nested [depth]
  (nth (iterate vector 0) depth))

(defrecord Point [x y])

(def ^:private binary (byte-array (range -128 128)))

(def ^:private values
  [nil false "" "\u0000\u001b\r\n\u2028\ud834\udd1e\"\\" \space \u0001 (char 0xd800) 'a/b :a/b (->Point 1 2)
   (tagged-literal 'my/tag [1]) Long/MIN_VALUE Long/MAX_VALUE (.pow (biginteger 2) 16384) -1/3 1.50M 1E+999999M -0.0
   ##NaN ##-Inf Double/MIN_VALUE Double/MAX_VALUE (random-uuid) (Date. 0) (Date. Long/MAX_VALUE) Instant/MIN Instant/MAX
   (byte-array 0) binary [binary] (sorted-map 2 1) (sorted-set 2 1) (conj clojure.lang.PersistentQueue/EMPTY 1) '(1)
   (nested 512) (zipmap (range 100) (range)) LocalDate/MAX LocalTime/MAX LocalDateTime/MIN OffsetDateTime/MAX
   OffsetTime/MAX (ZonedDateTime/parse "2030-10-27T02:30+01:00[Europe/Berlin]") (Duration/ofSeconds Long/MAX_VALUE)
   (Period/ofDays -1) (Year/of 999999999) (YearMonth/of 2030 1) (MonthDay/of 2 29) (ZoneId/of "Europe/Berlin")
   ZoneOffset/MAX java.time.DayOfWeek/MONDAY java.time.Month/MAY (URI. "urn:a")])

(def ^:private lifetimes
  "The extremes of each option that sets one. An ephemeral key belongs in no copy."
  {:ttl-ms       [9000000 Long/MAX_VALUE]
   :expires-at   [(Instant/parse "9999-12-31T23:59:59.999999Z") Instant/MAX (Date. Long/MAX_VALUE)]
   :while-alive? []})

(defn- listing
  "The program's own keys, with their values as text and their expiries in full hours."
  [store view]
  (into [] (comp (remove #(re-find #"^(?:\[:quorate[./]|\"_tokens)" (spi/write-edn store (:key %))))
                 (map (fn [{k :key, :keys [value]}]
                        (let [{:keys [ttl-ms expires-at]} (kv/ttl!! view k)]
                          [(spi/write-edn store k) (if (bytes? value) (Arrays/hashCode ^bytes value)
                                                       (spi/write-edn store value))
                           (some-> ttl-ms long (quot 3600000)) expires-at]))))
        (kv/entries view nil)))

(def ^:private features
  "For each, a function that uses it, one that reads what it has left, and whether exports have that too."
  {:values    [(fn [store] (kv/txn!! store {:then (map-indexed (fn [i x] [:put [:value i] x]) values)}))
               #(listing % %) :exported]
   :keys      [(fn [store]
                 (doseq [k [nil "" "_a" (.repeat "k" 65000) (nested 31) (keyword "a b") -1.5 binary (Date. 0)]]
                   (kv/put!! store k 1)))
               #(kv/count-keys!! % (.repeat "k" 100)) :exported]
   :raw-keys  [(fn [store]
                 (doseq [[k v] {binary binary, "metrics" (byte-array 0), ".." binary, (.repeat "k" 65535) binary
                                "large" (byte-array (- (* 8 1024 1024) 100))}]
                   (kv/put!! (kv/raw store) k v)))
               #(listing % (kv/raw %)) :exported]
   :lifetimes [(fn [store]
                 (doseq [[option extremes] lifetimes, [i x] (map-indexed vector extremes)]
                   (kv/put!! store [option i] 1 {option x})))
               #(:expires-at (kv/ttl!! % [:expires-at 1])) :exported]
   :counters  [#(kv/add!! % :counter Long/MAX_VALUE) #(:value (kv/get!! % :counter)) :exported]
   :data      [(fn [store] (reset! (d/atom store :atom 0) #{1}) (reset! (d/map store :map) {nil 1, [2] nil}))
               (fn [store] [@(d/atom store :atom 0) (into {} @(d/map store :map))]) :exported]
   :declared  [#(kv/txn!! % {:then [[:declare [:value]]]})
               #(:succeeded? (kv/txn!! % {:if [[:at-most [:value] :count 1000]]}))]
   :queues    [(fn [store]
                 (let [queue (q/queue store :mail {:attempts 7})]
                   (q/put!! queue :dead)
                   (q/dead!! (q/take!! queue) "bounced")
                   (q/put!! queue :never {:id "late", :at Instant/MAX})
                   (dotimes [i 2] (q/put!! queue i {:key :ada}))
                   (q/schedule!! queue :yearly 1 {:cron "0 3 29 2 *"})
                   (q/pause!! queue)))
               (fn [store]
                 (let [queue (q/queue store :mail)]
                   [(q/options queue) (select-keys (q/stats queue) [:ready :delayed :blocked :dead :paused?])
                    (mapv :value (q/dead-letters queue)) (q/schedules queue)]))]
   :logs      [(fn [store]
                 (let [log (q/log store :events {:keep {:count 10}})]
                   (run! #(q/append!! log %) [1 2 3])
                   (with-open [^Closeable reader (q/reader log :audit {:auto-commit? false, :offsets? true})]
                     (q/seen!! reader (first reader)))))
               (fn [store]
                 (let [log (q/log store :events)]
                   [(q/options log) (map (comp #(update % 0 count) (juxt :entries :missed))
                                         [@(spi/log-page! log nil 10 0)])
                    (keys (q/readers log))]))]
   :locks     [#(deref (spi/enqueue-lock! % :nightly {:ttl-ms 9000000, :permits 1, :note "cron"} 60000))
               #(l/info % :nightly)]
   :tokens    [#(kv/put!! (kv/raw %) "_tokens" (byte-array 1)) #(vec (:value (kv/get!! (kv/raw %) "_tokens")))]
   :groups    [#(with-open [^Closeable group (orders %)] (raft/submit!! group (nested 500)))
               #(raft/state (orders %) {:consistency :linearizable})]})

(defn- observed [store exported-only?]
  (into {} (for [[feature [_ read exported]] features :when (or exported (not exported-only?))]
             [feature (read store)])))

(defn- differences [expected found]
  (for [[feature x] found :when (not= (expected feature) x)
        :let [shown #(let [text (pr-str %)] (subs text 0 (min 600 (count text))))]]
    [feature (shown (if (vector? x) (remove (set x) (expected feature)) (expected feature)))
     (shown (if (vector? x) (remove (set (expected feature)) x) x))]))

(deftest the-store-has-every-lifetime-and-every-type
  (is (= (set (map :key (filter :lifetime? write-options/all))) (set (keys lifetimes))))
  (clusters/with-directory
   #(with-open [store (open % "old")]
      (let [text (str/join " " (map (partial spi/write-edn store) values))]
        (is (= [] (remove (fn [tag] (str/includes? text (str "#" tag " "))) (keys spi/edn-readers))))))))

(deftest every-copy-comes-back-equal
  (clusters/with-directory
   (fn [root]
     (let [[file & exports] (map #(io/file root %) ["backup" "live" "past" "from-backup"])
           expected         (with-open [store (open root "old")]
                              (run! #((first %) store) (vals features))
                              ;; The cursor of the longest key.
                              (let [url      (:url (api/serve store :limits {:header-bytes-max 131072}))
                                    expected (observed store false)
                                    revision (:revision (kv/put!! (kv/raw store) "_tokens" (byte-array 1)))]
                                (cli/output url "backup" file)
                                (doseq [[export words] (map vector exports [[] ["--at" revision] ["--from" file]])]
                                  (apply cli/output url "export" "--output" export words))
                                expected))]
       (backup/restore! file (io/file root "restored"))
       (with-open [store (open root "restored")]
         (is (= [] (differences expected (observed store false)))))
       (doseq [export exports]
         (with-open [store (open root (str (random-uuid)))]
           (cli/output (:url (api/serve store)) "import" export)
           (is (= [] (differences expected (observed store true))) (str export))))))))

(defn- accepted-cuts
  "Those of the `lengths` at which the beginning of `whole`, in `file`, is `(accepted?)`."
  [^bytes whole file lengths accepted?]
  (filterv (fn [length]
             (io/copy (Arrays/copyOf whole (int length)) file)
             (accepted?))
           lengths))

(defn- piping [file f]
  (let [before System/in]
    (System/setIn (ByteArrayInputStream. (Files/readAllBytes (.toPath (io/file file)))))
    (try (f) (finally (System/setIn before)))))

(defn- gzipped [^bytes plain]
  (let [out (ByteArrayOutputStream.)]
    (with-open [packing (GZIPOutputStream. out)] (.write packing plain))
    (.toByteArray out)))

(defn- with-small-store [f]
  (clusters/with-directory
   (fn [root]
     (with-redefs [terminal/terminal? (constantly false)]
       (with-open [store (open root "old")]
         (run! #(kv/put!! (kv/raw store) % (.getBytes "v")) ["a" "b" "c"])
         (f root store (:url (api/serve store)) (io/file root "cut")))))))

(deftest a-cut-backup-is-refused
  (with-small-store
    (fn [root store url cut]
      (raft/submit!! (orders store) 1)
      (backup/save! store cut)
      (let [plain (Files/readAllBytes (.toPath (io/file cut)))
            fresh #(io/file root (str (random-uuid)))]
        (doseq [[^bytes whole step] [[plain 1] [(gzipped plain) 11]]
                [reader accepted?]  {:verify  #(try (every? :ok? (backup/verify cut))
                                                    (catch clojure.lang.ExceptionInfo _ false))
                                     :restore #(nil? (error-of (backup/restore! cut (fresh))))
                                     :export  #(= 0 (first (cli/run url "export" "--from" cut)))}]
          (is (= [(alength whole)] (accepted-cuts whole cut (range (alength whole) -1 (- (long step))) accepted?))
              (str reader)))))))

(deftest a-cut-export-is-refused
  (with-small-store
    (fn [_ store url cut]
      (let [text     (second (cli/run url "export"))
            whole    (.getBytes ^String text)
            ;; The last line end says nothing.
            complete [(dec (alength whole)) (alength whole)]
            lines    (str/split-lines text)
            imports? #(= 0 (first (apply cli/run url "import" %&)))]
        (doseq [[reader accepted?] {:file    #(imports? cut)
                                    :pipe    #(piping cut imports?)
                                    :dry-run #(imports? cut "--dry-run")
                                    :http    #(pos? (long (:written (api/data {:url url} "POST /_keys"
                                                                              :body (slurp cut))
                                                                    0)))}]
          (kv/delete-range!! (kv/raw store) "")
          (is (= [] (accepted-cuts whole cut (range (first complete)) accepted?)) (str reader))
          (is (zero? (long (kv/count-keys!! (kv/raw store) ""))) (str reader))
          (is (= complete (accepted-cuts whole cut complete accepted?)) (str reader)))
        (is (= [1 0] (for [part [(pop lines) lines]] (:invalid-lines (stub/run-load (str/join "\n" part) url)))))
        (testing "exports may follow each other, and lose keys on purpose"
          (doseq [[parts words pattern] [[[lines lines] [] #"^0 "]
                                         [[(pop lines) lines] [] #"(?s)^1 Line 5 .*truncated.*Nothing was imported"]
                                         [[(rest lines)] [] #"^1 .*lost its beginning"]
                                         [[lines] ["--skip" 2] #"^0 "]
                                         [[(assoc lines 1 "")] [] #"^0 "]
                                         [[(rest (pop lines))] [] #"^0 "]
                                         [[[(first lines) (peek lines)]] [] #"^1 The input has no keys"]]]
            (spit cut (str/join "\n" (apply concat parts)))
            (is (re-find pattern (apply cli/failure url "import" cut words)) (pr-str parts words))))))))
