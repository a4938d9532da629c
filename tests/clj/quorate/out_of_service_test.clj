(ns quorate.out-of-service-test
  "A server whose state is known to be wrong stops answering, and one that only spells its state differently goes on."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [quorate.clusters :as clusters :refer [error-of eventually failure]]
            [quorate.impl.codec :as codec]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.machine.missing-readers :as missing-readers]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.test :as qt])
  (:import (java.util Currency)
           (quorate.impl Span UnknownRecord)))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 60000})
(def ^:private linearizable (assoc patient :consistency :linearizable))

(def ^:private euro (Currency/getInstance "EUR"))

(def ^:private currencies
  {:readers {'my/currency #(Currency/getInstance ^String %)}
   :writers {Currency (fn [currency] ['my/currency (str currency)])}})

(defn- with-wrong-server
  "Calls `(f a c errors)` once c, whose reducer ignores withdrawals, has told its `:error-fn` that it differs."
  [config f]
  (let [errors    (atom #{})
        config-of (fn [server]
                    (merge {:initial-state {:balance 0}
                            :reducer       (fn [state n _]
                                             [(update state :balance + (if (= "c" server) (max 0 n) n)) :ok])
                            :error-fn      #(swap! errors conj [server (:where %)])}
                           config))]
    (with-open [cluster (clusters/start 3 config-of)]
      (run! #(raft/submit!! (qt/node cluster "a") % patient) [100 -100])
      (eventually #(contains? @errors ["c" :diverged]))
      (f (qt/node cluster "a") (qt/node cluster "c") errors))))

;; It served linearizable reads from its wrong state, and confirmed entries that the majority refused.
(deftest a-diverged-server-stops-answering-until-it-is-rebuilt
  (with-wrong-server {}
    (fn [a c errors]
      (eventually #(= #{["c" :diverged] ["c" :out-of-service]} @errors))
      (is (str/includes? (:out-of-service (raft/status c)) "rebuild!"))
      (is (= :raft/unavailable (error-of (raft/state c linearizable)) (error-of (raft/submit!! c -60))))
      (is (= :raft/unavailable (error-of @c) (error-of (raft/state c))))
      (is (= [{:balance 100} {:balance 0}] [(raft/state c {:consistency :local}) (raft/state a linearizable)]))
      (is (str/includes? (ex-message (ex-cause (is (thrown? Exception @(raft/rebuild! c {:from :x})))))
                         "Cannot rebuild from \"x\""))
      @(raft/rebuild! c {:from "a"})
      (eventually #(not (:out-of-service (raft/status c))))
      (is (= {:balance 0} (raft/state c linearizable) @c)))))

(deftest a-state-with-writers-is-no-exception
  (with-wrong-server (assoc currencies :initial-state {:balance 0, :currency euro})
    (fn [_ c errors]
      (eventually #(contains? @errors ["c" :out-of-service]))
      (is (= :raft/unavailable (error-of (raft/submit!! c 0)))))))

(deftest a-state-machine-is-compared-by-what-its-readme-style-functions-return
  (let [config-of (fn [server]
                    (let [state (java.util.ArrayList.)]
                      {:state-machine    (fn [n _] (.add state (if (= "c" server) 0 n)))
                       :snapshot-reify   (fn [] state)
                       :snapshot-write   (fn [_ _])
                       :snapshot-install (fn [_ _])
                       :snapshot-xfer    (fn [_ _])}))]
    (with-open [cluster (clusters/start 3 config-of)]
      (raft/submit!! (qt/node cluster "a") 1 patient)
      (is (eventually #(= :raft/unavailable (error-of (raft/sync (qt/node cluster "c") patient)))))
      (is (raft/sync (qt/node cluster "b") patient)))))

(defrecord Basket [items])
(defrecord Cart [items coupon])

;; The digest covered class names and nil fields, so following the manual raised an alarm that nothing could clear.
(deftest a-renamed-and-extended-record-raises-no-alarm
  (let [config (atom {:initial-state {}, :reducer (fn [carts [id cart] _] [(assoc carts id cart) :ok])})]
    (with-open [cluster (clusters/start 3 (fn [_] @config))]
      (swap! config assoc :machine-version 2, :readers {(symbol (.getName Basket)) map->Cart})
      (raft/sync (qt/restart! cluster "c") patient)
      (let [nodes (map #(qt/node cluster %) (qt/servers cluster))]
        (raft/submit!! (first nodes) [1 (->Basket [:tea])] patient)
        (is (eventually (fn [] (every? #(= [1 []] ((juxt :agreed-index :diverged) (raft/status %))) nodes))))
        (is (= [Basket Basket Cart] (map #(class (@% 1)) nodes)))))))

(deftest a-record-counts-as-its-fields-only-with-a-version
  (let [same? (fn [version & states] (apply = (map #(:hash (digests/digest {} version [%])) states)))]
    (is (same? 1 (->Basket [:tea]) (->Cart [:tea] nil) {:items [:tea]} (UnknownRecord. 'no.such.Cart {:items [:tea]})))
    (are [version a b] (not (same? version a b))
      0 (->Basket [:tea])   (->Cart [:tea] nil)
      1 (->Basket [:tea])   (->Cart [:tea] false)
      1 {:items nil}        {}
      1 (->Basket {:a nil}) (->Basket {}))))

(defrecord Cached [value cache])

(deftest a-digest-says-whether-it-depends-on-the-users-functions
  (are [uses-code? config state] (= uses-code? (:uses-code? (digests/digest config 1 state)))
    false currencies            {:since (java.time.LocalDate/of 2024 1 1)}
    true  currencies            {:currency euro}
    true  {:state-machine list} 7
    true  {:writers {Cached (fn [cached] ['my/cached (:value cached)])}} {:cached (->Cached 1 2)}))

(deftype Tags [names])

(deftest a-strict-digest-covers-what-a-writer-keeps-in-whatever-order-it-writes
  (let [config  {:writers {Cached (fn [cached] ['my/cached (:value cached)])
                           Tags   (fn [^Tags tags] ['my/tags (.getBytes (pr-str (vec (.-names tags))))])}
                 :readers {'my/tags #(Tags. (set (read-string (String. ^bytes %))))}}
        hash-of #(digests/hash-if-any config 1 %)]
    (is (= (hash-of [(->Cached 1 2)]) (hash-of [(->Cached 1 nil)])))
    (is (= (hash-of (Tags. [:a :b])) (hash-of (Tags. [:b :a]))))
    (is (apply distinct? nil (map hash-of [(->Cached 1 2) (->Cached 2 2) (Tags. [:a]) (Tags. [:b])])))))

(defn- totals [state {:keys [^Currency currency amount]} _ctx]
  [(update state (.getCurrencyCode currency) (fnil + 0) amount) :ok])

;; The entry failed on that server alone, which went on with another state.
(deftest a-server-without-a-reader-that-most-have-stops-until-it-has-it
  (let [readers (atom #{"a" "b"})]
    (with-open [cluster (clusters/start 3 #(merge {:reducer totals, :initial-state {}} (when (@readers %) currencies)))]
      (let [[a c]  (map #(qt/node cluster %) ["a" "c"])
            client (qt/client cluster {:servers ["c" "b"]})
            http   (api/serve c)]
        (eventually #(= 200 (api/status http "GET /_ready")))
        (is (= :ok (raft/submit!! a {:currency euro, :amount 5} (assoc patient :id "\"first\""))))
        (eventually #(:out-of-service (raft/status c)))
        (let [{:keys [error message]} (failure (raft/sync c))]
          (is (= :raft/unavailable error))
          (is (str/includes? message "no reader for the tag #my/currency")))
        (let [{:keys [status text]} (api/call http "GET /_ready")]
          (is (= 503 status))
          (is (str/starts-with? text "This server is out of service.")))
        (eventually #(= "b" (:gateway (raft/status client))))
        (is (= 1 (raft/sync client patient)))
        (swap! readers conj "c")
        (is (= {"EUR" 5} (raft/state (qt/restart! cluster "c") linearizable)))))))

(deftest a-tag-that-few-servers-can-read-stops-none
  (with-open [cluster (clusters/start 3 #(merge {:reducer totals, :initial-state {}} (when (= "a" %) currencies)))]
    (let [[a b c] (map #(qt/node cluster %) (qt/servers cluster))]
      (raft/submit!! a {:currency euro, :amount 5} patient)
      (is (= :raft/state-machine (error-of (raft/submit!! b {:currency (tagged-literal 'no/such 1)} patient))))
      (is (= [{} {}] (map #(raft/state % linearizable) [b c]))))))

(deftest tags-are-found-only-where-they-are-tags
  (let [tag #(tagged-literal % 1)]
    (are [tags bytes] (= tags (let [^bytes body bytes] (missing-readers/tags-in (Span. body 0 (alength body)))))
      '[my/a my/b] (codec/encode [(tagged-literal 'my/a #{(tag 'my/b)}) (tag 'my/a)])
      '[my/a]      (codec/encode ["\"#my/b \\" \" :x#my/c (random-uuid) (sorted-set) ##Inf (tag 'my/a)])
      '[my/a]      (codec/encode-command (tag 'my/id) (tag 'my/a))
      '[my/a]      (codec/encode [(.repeat "\\\"x" 200000) (tag 'my/a)])
      []           (codec/encode (.getBytes "#my/a 1"))
      []           (byte-array [codec/format-command 100 0 0 0 1]))))
