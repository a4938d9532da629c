(ns quorate.cursors-test
  "Watches that resume from a cursor, and HTTP pollers, across splits."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually failure]]
            [quorate.connect.support :as support :refer [awaited]]
            [quorate.impl.kv.cursors :as cursors]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.api :as api :refer [data]]
            [quorate.test :as qt])
  (:import (java.io ByteArrayOutputStream)
           (java.nio ByteBuffer ByteOrder)
           (java.util Arrays Base64 Random)
           (java.util.concurrent LinkedBlockingQueue TimeUnit)
           (java.util.zip CRC32)))

(set! *warn-on-reflection* true)

(def ^:private first-split {:force? true, :replicas 1})

(defn- cursor [store prefix]
  (kv/cursor!! store prefix {:prefix? true}))

(defn- batches
  "Watches from the cursor `from` until `(enough? events)` holds at a cursor. Returns those events and that cursor."
  [store prefix from enough?]
  (let [queue (LinkedBlockingQueue.)
        watch (kv/watch! store prefix {:prefix? true, :cursor from} #(.add queue %))]
    (try
      (loop [events []]
        (let [event (or (.poll queue support/wait-ms TimeUnit/MILLISECONDS)
                        (throw (ex-info "No event arrived." {:last (take-last 3 events)})))]
          (cond (not= :cursor (:type event)) (recur (conj events event))
                (enough? events)             [events (:cursor event)]
                :else                        (recur events))))
      (finally (kv/unwatch! store watch)))))

(defn- ended? [events]
  (some #(or (= :compacted (:type %)) (= "end" (:value %))) events))

(defn- by-key [changes]
  (update-vals (group-by :key changes) #(mapv :value %)))

(defn- until-end
  "The values of each key that `(step turn position)`, a pair of changes and the next position, yields until each of
  `ks` has its last one, and the positions."
  [ks start step]
  (loop [turn 0, changes [], positions [start]]
    (if (or (= (count ks) (count (filter #(= "end" (:value %)) changes))) (some #(= :compacted (:type %)) changes))
      [(by-key changes) positions]
      (let [[more position] (step turn (peek positions))]
        (recur (inc turn) (into changes more) (conj positions position))))))

(defn- poll
  "A step of a poller that passes `next` back as it is, to each of `servers` in turn."
  [servers prefix turn after]
  (let [line                             (str "GET /_changes?keys=text&wait=1&prefix=" prefix "&after=" after)
        {:keys [changes compacted next]} (or (data (nth (cycle servers) turn) line) (throw (ex-info line {})))]
    [(if compacted [{:type :compacted}] (map #(assoc % :value (read-string (:edn %))) changes)) next]))

(deftest pollers-and-resumed-watches-see-each-change-once-while-their-prefix-is-split
  (with-open [cluster (clusters/start 2 support/config)]
    (let [[a b]    (map #(qt/node cluster %) ["a" "b"])
          stores   [a (qt/client cluster) b]
          servers  (mapv api/serve [a b])
          ks       ["k/1" "k/3" "k/5" "k/7"]
          first-of (fn [prefix] (:next (data (first servers) (str "GET /_changes?keys=text&prefix=" prefix))))
          [start revision narrow] [(cursor a "k/") (first-of "k/") (first-of "k/7")]
          resume   (fn [turn from] (batches (nth (cycle stores) turn) "k/" from seq))
          readers  {:poller  (future (until-end ks revision (partial poll servers "k/")))
                    :resumed (future (until-end ks start resume))}
          narrowly (future (until-end ["k/7"] narrow (partial poll servers "k/7")))
          lasting  (mapv (fn [store] (let [seen (atom [])]
                                       (kv/watch! store "k/" {:prefix? true, :cursor start}
                                                  #(when-not (= :cursor (:type %)) (swap! seen conj %)))
                                       seen))
                         stores)
          over     (promise)
          writers  (mapv (fn [k store]
                           (future (loop [n 0]
                                     (kv/put!! store k n)
                                     (if (deref over 20 false)
                                       (do (kv/put!! store k "end") [k (conj (vec (range (inc n))) "end")])
                                       (recur (inc n))))))
                         ks (cycle stores))]
      (try
        (kv/split!! a "k/4" first-split)
        (run! #(kv/split!! b %) ["k/6" "k/2"])
        (finally (deliver over true)))
      (let [written (into {} (map awaited) writers)]
        (doseq [[reader result] readers]
          (is (= written (first (awaited result))) reader))
        (doseq [seen lasting]
          (is (eventually #(= written (by-key @seen)))))
        (testing "next is a number until the prefix spans partitions"
          (is (= [true false] (dedupe (map int? (second (awaited (:poller readers)))))))
          (let [[seen positions] (awaited narrowly)]
            (is (= (select-keys written ["k/7"]) seen))
            (is (every? int? positions))))
        (testing "positions from before the first split still work"
          (is (= written (first (until-end ks revision (partial poll servers "k/")))))
          (is (= written (first (until-end ks start (fn [_ from] (batches (second stores) "k/" from seq)))))))
        (testing "a cursor outlasts a move"
          (let [from  (cursor a "k/")
                where (first (:servers (last (kv/partitions a))))]
            (kv/move!! a (:partition (last (kv/partitions a))) [(if (= "a" where) "b" "a")])
            (kv/put!! a "k/7" "end")
            (is (= [["k/7" "end"]] (map (juxt :key :value) (first (batches b "k/" from ended?)))))))))))

(deftest a-restricted-token-follows-its-prefix-through-automatic-splits-on-fjall
  (with-open [cluster (qt/cluster 1 (assoc support/config :storage :fjall, :replicas 1, :split-bytes 40000))]
    (let [store   (qt/node cluster "a")
          http    (api/with-token (api/serve store :admin-token api/admin) {:read_edn [(pr-str "k/")]})
          client  (qt/client cluster {:token (:token http)})
          ks      (map #(format "k/%02d" %) (range 50))
          start   (cursor client "k/")
          readers {:poller  (let [from (:next (data http "GET /_changes?keys=text&prefix=k/"))]
                              (future (until-end ks from (partial poll [http] "k/"))))
                   :resumed (future (until-end ks start (fn [_ from] (batches client "k/" from seq))))}
          write!  (fn [value] (kv/txn!! store {:then (for [k (concat ["j" "l"] ks)] [:put k value])}) value)
          values  (loop [values [(write! (.repeat "v" 1000))]]
                    (if (or (next (kv/partitions store)) (< 600 (count values)))
                      (conj values (write! "end"))
                      (do (Thread/sleep 200)
                          (recur (conj values (write! (str (count values) (first values))))))))
          written (zipmap ks (repeat values))]
      (is (str/starts-with? (str (:from (second (kv/partitions store)))) "k/"))
      (doseq [[reader result] readers]
        (is (true? (= written (first (awaited result)))) reader))
      (testing "a cursor gives no access"
        (let [all (cursor store "")]
          (is (= 403 (api/status http (str "GET /_changes?keys=text&prefix=&after=" all))))
          (is (= :raft/denied (error-of (kv/watch! client "j" {:cursor (kv/cursor!! store "j")} prn)))))))))

(deftest a-backlog-arrives-in-whole-transactions-from-every-partition
  (with-open [cluster (qt/cluster 1 (assoc support/config :replicas 1, :split-at ["k/m"]))]
    (let [store  (qt/node cluster "a")
          http   (api/serve store)
          from   (:cursor (kv/scan!! store "k/" {:cursor? true}))
          groups (partition 300 (map #(format "k/a%04d" %) (range 1500)))
          all    (conj (vec (apply concat groups)) "k/z")
          line   "GET /_changes?keys=text&prefix=k/&after="]
      (run! (fn [ks] (kv/txn!! store {:then (mapv #(vector :put % 1) ks)})) groups)
      (kv/put!! store "k/z" 1)
      (let [one (data http (str line from))
            two (data http (str line "\"" (:next one) "\""))]
        (is (= (conj (subvec all 0 1200) "k/z") (map :key (:changes one))) "the busy partition starves no other")
        (is (= (subvec all 1200 1500) (map :key (:changes two))))
        (is (= [] (:changes (data http (str line (:next two)))))))
      (testing "a watch that falls behind loses nothing"
        (with-redefs [cursors/watch-limit {:changes 10, :bytes 1000}]
          (doseq [store [store (qt/client cluster)]]
            (is (= all (sort (map :key (first (batches store "k/" from #(<= (count all) (count %)))))))))))
      (testing "an event stream gets its cursor with the last event"
        (let [text (api/text http "GET /_changes?keys=text&prefix=k/"
                             :headers {"Accept" "text/event-stream", "Last-Event-ID" from})
              ids  (map second (re-seq #"\nid: (\S+)" text))]
          (is (= 1 (count ids)))
          (is (str/includes? (last (str/split text #"\n\n")) "id: "))
          (is (= 300 (count (:changes (data http (str line (first ids)))))))))
      (testing "a listing is continued by its cursor, not by a page's revision"
        (let [{:keys [after revision]} (data http "GET /_keys?keys=text&prefix=k/&watch=true")]
          (kv/delete!! store "k/z")
          (is (= [["delete" "k/z"]] (map (juxt :type :key) (:changes (data http (str line after "&wait=20"))))))
          (is (re-find #"split key \"k/m\".*watch=true" (api/text http (str line revision))))))
      (testing "a client's cursor follows every acknowledged write"
        (let [client (qt/client cluster)
              _      (run! #(kv/put!! store % 3) ["k/b" "k/y"])
              from   (cursor client "k/")]
          (kv/put!! store "k/y" "end")
          (is (= ["end"] (map :value (first (batches store "k/" from ended?)))))))
      (testing "an idle watch renews its cursor, and one key can be watched, too"
        (let [from (kv/cursor!! store "k/z"), seen (atom [])]
          (kv/watch! store "k/z" {:cursor from} #(swap! seen conj %))
          (kv/put!! store "k/zz" 1)
          (is (eventually #(seq @seen)))
          (kv/put!! store "k/z" 2)
          (is (eventually #(= [2] (keep :value @seen))))
          (is (= :cursor (:type (first @seen)))))))))

(deftest a-cursor-that-cannot-be-continued-is-reported
  (with-open [cluster (qt/cluster 1 support/config)
              other   (qt/cluster 1 support/config)]
    (let [store   (qt/node cluster "a")
          old     (cursor store "k/")
          foreign (cursor (qt/node other "a") "k/")
          _       (kv/put!! store "k/1" 1)
          _       @(raft/snapshot! store)
          ;; The history is in memory.
          store   (qt/restart! cluster "a")
          http    (api/serve store)
          line    "GET /_changes?keys=text&prefix=k/&after="]
      (doseq [from [old foreign]]
        (doseq [store [store (qt/client cluster)]]
          (let [[events next] (batches store "k/" from seq)]
            (is (= [{:type :compacted, :oldest 0}] events))
            (kv/put!! store "k/2" "end")
            (is (= ["k/2"] (map :key (first (batches store "k/" next seq)))))))
        (let [{:keys [changes compacted next]} (data http (str line from))]
          (is (= [[] true] [changes compacted]))
          (is (false? (:compacted (data http (str line next)))))))
      (let [good (:next (data http (str line "now")))]
        (doseq [[k opts] [["k" {:prefix? true}] ["k/" nil] [["k/"] {:prefix? true}]]]
          (is (re-find #"another key or prefix"
                       (:message (failure (kv/watch! store k (assoc opts :cursor good) prn))))))
        (is (= :raft/invalid (error-of (kv/watch! store "k/" {:prefix? true, :cursor good, :from-revision 1} prn))))
        (doseq [bad [(subs good 0 9) (str good "A") (str "x" (subs good 1)) "c!"]]
          (is (re-find #"cursor is damaged" (api/text http (str line bad))) bad))
        (is (= 400 (api/status http (str "GET /_changes?prefix=k/&after=" good))) "raw keys are others")))))

(defn- encoded [^bytes octets]
  (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) octets))

(defn- forged
  "The cursor with `body` and a valid checksum for the raw prefix k/."
  [^bytes body]
  (let [crc (doto (CRC32.) (.update (.getBytes "\u0002k/\u0002k0" "UTF-8")) (.update body))]
    (-> (ByteBuffer/allocate (+ 4 (alength body))) (.order ByteOrder/LITTLE_ENDIAN) (.put body)
        (.putInt (unchecked-int (.getValue crc))) .array encoded)))

(defn- mutated
  "`octets` with a few bytes replaced, dropped or inserted."
  ^bytes [^Random random ^bytes octets]
  (let [out (ByteArrayOutputStream.), any #(int (if (.nextBoolean random) (.nextInt random 4) (.nextInt random 256)))]
    (doseq [octet octets]
      (case (.nextInt random 40)
        0 nil
        1 (doto out (.write (int octet)) (.write (int (any))))
        (2 3) (.write out (int (any)))
        (.write out (int octet))))
    (.toByteArray out)))

(deftest the-parser-rejects-all-damage-and-survives-forgeries
  (with-open [cluster (qt/cluster 1 (assoc support/config :replicas 1))]
    (let [store   (kv/raw (qt/node cluster "a"))
          _       (kv/split!! store "k/secret")
          good    (cursor store "k/")
          octets  (.decode (Base64/getUrlDecoder) ^String good)
          body    (Arrays/copyOf octets (- (alength octets) 4))
          random  (Random. 74)
          outcome #(error-of (kv/unwatch! store (kv/watch! store "k/" {:prefix? true, :cursor %} identity)))]
      (is (re-matches #"c[\w-]{20,40}" good))
      (is (not (re-find #"k/|secret" (String. octets "ISO-8859-1"))))
      (is (= [good nil] [(forged body) (outcome good)]))
      (let [damaged (remove #{good} (repeatedly 2000 #(encoded (mutated random octets))))
            text    (repeatedly 500 (fn [] (str/join (repeatedly (.nextInt random 30) #(char (.nextInt random 300))))))]
        (is (= #{:raft/invalid} (set (map outcome (concat damaged text [(str/join (repeat 1000000 "c"))]))))))
      (is (= #{nil :raft/invalid} (set (repeatedly 300 #(outcome (forged (mutated random body)))))))
      (testing "a cursor that leaves a partition out would skip its changes"
        (is (= :raft/invalid (outcome (forged (byte-array (concat (take 9 body) [1 2 0]))))))))))
