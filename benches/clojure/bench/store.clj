(ns bench.store
  "Measures one embedded server as its store grows and shrinks.
  Sizes are multiples of `--unit`, a million keys. A load advances in steps of a tenth of that."
  (:require [bench.harness :as harness]
            [bench.process :as process :refer [ask!]]
            [bench.store.process :as workers :refer [baseline]]
            [clojure.java.io :as io]))

(set! *warn-on-reflection* true)

(def defaults
  {:systems ["fjall" "sled" baseline], :only ["get" "load" "growth" "delete" "restart"]
   :unit 1000000, :get-ms 1000, :settle 20, :reclaim 180, :prepare false})

(def quick {:unit 5000, :get-ms 50, :settle 1, :reclaim 3})

(defn- row!
  "A row that is compared with the variant `before` of the same system, or else with release 0.3.0."
  [system variant figures & [before]]
  (harness/row! (assoc figures :system system, :variant variant
                       :versus [(if before {:variant before} {:system baseline})])))

(def ^:private parts
  "Each system's parts, with the steps of the shared load that they need."
  {"fjall"  {"get" 0, "load" 20, "delete" 20, "restart" 61, "growth" 100}
   "sled"   {"get" 0, "load" 20, "delete" 20}
   baseline {"get" 0, "load" 20, "restart" 0}})

(defn- put-step [unit step]
  {:op :put, :from (quot (* unit (dec step)) 10), :to (quot (* unit step) 10)})

(defn- start-writing!
  "Returns while the worker is in the middle of `step`."
  [worker unit step]
  (process/send! worker (put-step unit step))
  (Thread/sleep (long (quot unit 5000))))

(defn- hot-get!
  "Restarts first, so that the key comes from the store and not from a write buffer."
  [system dir {:keys [unit get-ms]}]
  (doto (workers/open! system dir) (ask! (put-step (quot unit 2) 1)) (ask! {:op :close}) process/kill!)
  (let [worker (workers/open! system dir)
        rates  (drop 3 (mapv (fn [_] (long (:result (ask! worker {:op :get, :ms get-ms})))) (range 6)))]
    (process/kill! worker)
    (row! system "local gets of a hot key" {:ops_per_s (second (sort rates))})))

(defn- settled-size!
  "Waits until the size of state and snapshots is at most `below` and steady for `quiet` seconds, or for `limit`."
  [worker below quiet limit]
  (loop [second 0, changed 0, steady 0.0]
    (let [mib              (workers/disk-mib worker ["group-0/state" "group-0/snapshots"])
          [changed steady] (if (< (abs (- mib steady)) 0.5) [changed steady] [second mib])
          settled?         (and (<= mib below) (<= quiet (- second changed)))]
      (if (or settled? (<= limit second))
        {:mib mib, :seconds (when settled? changed)}
        (do (Thread/sleep 1000)
            (recur (inc second) (long changed) (double steady)))))))

(defn- delete! [worker n {:keys [settle reclaim]}]
  (let [before  (:mib (settled-size! worker ##Inf (quot settle 4) reclaim))
        deleted (ask! worker {:op :delete})
        ;; Until then, an unchanged size may only mean that reclaiming has yet to start.
        after   (settled-size! worker (/ before 4) settle reclaim)
        left    (:result (ask! worker {:op :count}))]
    (when-not (and (= n (+ left (:result deleted))) (< 0.08 (/ left n) 0.12))
      (throw (ex-info (str "Deleting " (:result deleted) " of " n " keys left " left ".") {})))
    (let [variant (str "state and snapshots with " n " keys")]
      (row! (:name worker) variant {:value before, :unit "MiB"})
      (row! (:name worker) (str variant ", after deleting 90%")
            {:value (:mib after), :unit "MiB", :more {:delete_s (:seconds deleted), :settled_s (:seconds after)}}
            variant))))

(defn- seconds [samples]
  (reduce + (map :seconds samples)))

(defn- growth!
  "The early window starts at half a unit: JIT compilation slows the first puts, which would flatter the ratio."
  [system samples unit]
  (doseq [[step from] [[10 5] [100 90]]
          :let [{:keys [memory_mib most_mib]} (samples (dec step))]
          [what figures] {"puts"   {:ops_per_s (/ unit (seconds (subvec samples from (+ from 10))))}
                          "memory" {:value memory_mib, :unit "MiB", :more {:most_mib most_mib}}}
          :let [at #(str what " at " (quot (* unit %) 10) " keys")]]
    (row! system (at step) figures (at 10))))

(defn- load!
  "Runs the shared load and the `wanted` parts that use it. Leaves a crash image in `image` if it gets that far."
  [worker image wanted {:keys [unit] :as options}]
  (let [steps   (apply max (vals wanted))
        step!   (fn [samples step]
                  (if (= step (wanted "restart"))
                    (doto worker (start-writing! unit step) (workers/copy-stopped! image))
                    (process/send! worker (put-step unit step)))
                  (let [samples (conj samples (merge {:seconds (:seconds (process/answer! worker))}
                                                     (process/memory worker)))]
                    (when (zero? (mod step 5))
                      (println (:name worker) "has" (:to (put-step unit step)) "keys after"
                               (harness/rounded (seconds samples)) "s, RSS" (:memory_mib (peek samples)) "MiB"))
                    (when (= step (wanted "load"))
                      (row! (:name worker) (str "load " (* 2 unit) " keys")
                            {:seconds (seconds samples), :more {:disk_mib (workers/disk-mib worker ["."])}}))
                    samples))
        samples (reduce step! [] (range 1 (inc steps)))]
    (when (wanted "growth") (growth! (:name worker) samples unit))
    (when (wanted "delete") (delete! worker (:to (put-step unit steps)) options))
    (process/kill! worker)
    (harness/delete-tree! (:dir worker))))

(defn- prepared!
  "The directory of a 0.3.0 server that was killed under writes with six units of keys. Built once, with most keys in
  sorted order and few snapshots."
  [unit]
  (let [kept    (io/file (or (System/getenv "BASELINE_DATA") "target/bench/baseline") (str (* 6 unit) "-keys"))
        partial (io/file (str kept ".part"))
        sorted  (- (* 6 unit) (quot unit 20))]
    (when-not (.exists kept)
      (println "Preparing" (str kept))
      (harness/delete-tree! partial)
      (doto (workers/open! baseline partial :heap "1g" :config {:snapshot-threshold 100000000})
        (ask! {:op :put-sorted, :from 0, :to sorted})
        (ask! {:op :snapshot})
        (ask! {:op :put, :from sorted, :to (* 6 unit)})
        (start-writing! unit 61)
        process/kill!)
      (when-not (.renameTo partial kept)
        (throw (ex-info (str "Cannot rename " partial " to " kept ".") {}))))
    kept))

(defn- recover!
  "Opens a crashed store, and checks a sample of its `n` acknowledged keys and the latest ones."
  [system dir n]
  (doto (workers/open! system dir)
    (ask! {:op :check, :from 0, :to n, :step 1000})
    (ask! {:op :check, :from (max 0 (- n 2000)), :to n, :step 1})))

(defn- restart-times [system image unit]
  (if (= baseline system)
    (do (workers/copy! (prepared! unit) image)
        (:startup (recover! system image (* 6 unit))))
    (let [copied (doto (recover! system image (* 6 unit))
                   (ask! (put-step unit 61))
                   (start-writing! unit 62)
                   process/kill!)]
      (max-key :process-s (:startup copied) (:startup (recover! system image (:to (put-step unit 61))))))))

(defn- measure-system! [system {:keys [only unit] :as options}]
  (let [wanted (select-keys (parts system) only)
        dir    (harness/temporary-directory)
        image  (io/file dir "crashed")]
    (when (wanted "get")
      (hot-get! system (io/file dir "get") options))
    (when (some pos? (vals wanted))
      (load! (workers/open! system (io/file dir "load")) image wanted options))
    (when (wanted "restart")
      (let [{:keys [process-s open-s]} (restart-times system image unit)
            variant                    (str "restart after a crash with " (* 6 unit) " keys")]
        (row! system variant {:seconds process-s})
        (row! system (str variant ", without starting the JVM") {:seconds open-s})))))

(defn measure! [{:keys [systems unit prepare] :as options}]
  (binding [process/*answer-seconds* 7200]
    (if prepare
      (row! baseline "prepare the directory for `restart`" {:seconds (harness/seconds #(prepared! unit))})
      (doseq [system systems]
        (harness/attempt! system #(measure-system! system options))))))
