(ns bench.snapshots
  "Measures a reducer's snapshots and entries in the CPU time of one thread, which other work on the machine affects
  least. `clojure.edn` parses a snapshot as release 0.5.0 did."
  (:require [bench.harness :as harness]
            [clojure.edn :as edn]
            [clojure.java.io :as io]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.records :as records]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.capture :as capture])
  (:import (java.io BufferedInputStream FileInputStream InputStreamReader PushbackReader)
           (java.lang.management ManagementFactory)
           (java.nio.charset StandardCharsets)
           (java.time Instant)
           (java.util Currency)
           (quorate.impl Span)))

(set! *warn-on-reflection* true)

(def defaults {:keys 1000000, :rounds 3, :entries 500000})

(def quick {:keys 20000, :rounds 1, :entries 20000})

(defn- cpu-seconds [f]
  (let [bean   (ManagementFactory/getThreadMXBean)
        before (.getCurrentThreadCpuTime bean)]
    (f)
    (/ (- (.getCurrentThreadCpuTime bean) before) 1e9)))

(defn- live-mib []
  (System/gc)
  (/ (.getUsed (.getHeapMemoryUsage (ManagementFactory/getMemoryMXBean))) 1048576.0))

(defn- user [^long i]
  {:id i, :name (str "Name " i), :tags [:a :b]})

(defn- account [^long i]
  (assoc (user i) :balance (BigDecimal/valueOf (* 37 i) 2), :at (Instant/ofEpochMilli (+ 1700000000000 (* 1001 i)))))

(defn- state-of [value-of n]
  (into {} (map (fn [i] [(str "user-" i) (value-of i)])) (range n)))

(defn- snapshot! [types state file]
  ((:finish! (capture/capture! (atom nil) types (constantly state) #(codec/begin-file! types % file)))))

(defn- by-clojure [file]
  (with-open [in (BufferedInputStream. (FileInputStream. (io/file file)) 65536)]
    (.read in)
    (edn/read {:readers {'quorate/instant #(Instant/parse %)}}
              (PushbackReader. (InputStreamReader. in StandardCharsets/UTF_8)))))

(defn- parsing! [variant value-of {n :keys, :keys [rounds]}]
  (let [types   (codec/machine-types nil)
        file    (io/file (harness/temporary-directory) "state")
        systems [["quorate" #(codec/read-file types file)] ["clojure.edn" #(by-clojure file)]]]
    ;; A smaller state warms up both parsers, and shows that they agree.
    (let [state (state-of value-of (quot n 5))]
      (snapshot! types state file)
      (doseq [[system parse] systems]
        (when-not (= state (parse))
          (throw (ex-info (str system " read another state.") {})))))
    (snapshot! types (state-of value-of n) file)
    (doseq [[round [system parse]] (harness/turns rounds systems)]
      (System/gc)
      (let [seconds (cpu-seconds parse)]
        (harness/row! {:system system, :variant variant, :n n, :bytes (.length file), :round round, :seconds seconds
                       :ops_per_s (/ n seconds), :versus [{:system "clojure.edn"}]})))))

(defn- writing!
  "A value with a reader makes a snapshot check its text. That value comes last, and its reader measures the heap."
  [{n :keys}]
  (let [file  (io/file (harness/temporary-directory) "state")
        peak  (atom 0)
        types (codec/machine-types {:writers {Currency (fn [currency] ['bench/currency (str currency)])}
                                    :readers {'bench/currency (fn [^String code]
                                                                (swap! peak max (live-mib))
                                                                (Currency/getInstance code))}})
        empty (live-mib)
        plain (state-of account n)
        state (assoc plain (last (keys plain)) (Currency/getInstance "EUR"))
        full  (live-mib)]
    (doseq [[variant state] [["write" plain] ["write and check" state]]]
      (harness/row! {:system "quorate", :variant variant, :n n, :seconds (cpu-seconds #(snapshot! types state file))}))
    (harness/row! {:system "quorate", :variant "heap for the check", :n (count state), :unit "of the state"
                   :value (/ (- @peak full) (- full empty)), :more {:state_mib (- full empty)}})))

(defn- entries!
  "Encodes, decodes and applies entries. The engine's work, which is the same for both kinds, would hide a difference."
  [{:keys [rounds entries]}]
  (let [reducer (fn [state entry _] [(assoc state (:account entry) (:amount entry)) :ok])
        kinds   [["entry" identity] ["entry with a BigDecimal" #(BigDecimal/valueOf (long %) 2)]]
        rate    (fn [amount]
                  (let [m      (machine/reducer-machine "bench" reducer {})
                        values (mapv (fn [i] {:op :deposit, :account (str "user-" i), :amount (amount (* 37 i))})
                                     (range 1000))]
                    (/ entries
                       (cpu-seconds
                        #(dotimes [i entries]
                           (let [^bytes body (codec/encode (values (rem i 1000)))]
                             (machine/step! m (records/->Entry i 1 0 0 true 1 1 i (Span. body 0 (alength body))))))))))]
    (doseq [_ (range 3), [_ amount] kinds]
      (rate amount))
    (doseq [[round [variant amount]] (harness/turns rounds kinds)]
      (harness/row! {:system "quorate", :variant variant, :round round, :ops_per_s (rate amount)
                     :versus [{:variant "entry"}]}))))

(defn measure! [options]
  (entries! options)
  (parsing! "parse" user options)
  (parsing! "parse with BigDecimals and Instants" account options)
  (writing! options))
