(ns bench.queues
  "Compares `quorate.queues` with `kv/put!!` on one server with fsync, and measures a log's readers. With `--log`, it
  instead appends `--entries` to a log, and measures its size, the memory usage and the readers."
  (:require [bench.harness :as harness]
            [bench.loops :as loops]
            [bench.process :as process]
            [bench.rates :as rates]
            [quorate.kv :as kv]
            [quorate.queues :as q])
  (:import (java.io File)))

(set! *warn-on-reflection* true)

(def defaults {:seconds 2, :rounds 4, :threads 64, :entries 1000000, :log false})

(def quick {:seconds 1, :rounds 1, :threads 4, :entries 100000})

(defn- fill! [n write! target]
  (loops/fill! n 8192 #(write! target {:n %} {:timeout-ms 600000})))

(defn- consume [reader n]
  (transduce (take n) (constantly nil) nil reader))

(defn- read-all! [log reader-name n]
  (with-open [reader (q/reader log reader-name)]
    (harness/row! {:system "q/reader", :variant (str n " entries")
                   :ops_per_s (/ n (harness/seconds #(consume reader n)))})))

(defn- memory! [variant]
  (System/gc)
  (let [runtime (Runtime/getRuntime)]
    (harness/row! {:system "memory", :variant variant, :value (:memory_mib (process/memory :self)), :unit "MiB"
                   :more {:live_heap_mib (quot (- (.totalMemory runtime) (.freeMemory runtime)) 1048576)}})))

(defn- large-log! [store dir {:keys [entries]}]
  (let [log (q/log store :large)]
    (harness/row! {:system "q/append!", :variant (str entries " entries")
                   :ops_per_s (/ entries (fill! entries q/append! log))
                   :more {:disk_mib (quot (reduce + (map #(.length ^File %) (file-seq dir))) 1048576)}})
    (memory! "after appending")
    (with-open [end (q/reader log :end {:from :now})]
      (let [news (future (consume end 10000))]
        (read-all! log :start (min 1000000 entries))
        (fill! 10000 q/append! log)
        @news))
    (memory! "after reading")))

(defn- operations! [store {:keys [entries] :as options}]
  (let [[queue work] (map #(q/queue store %) [:queue :work])
        [log many]   (map #(q/log store %) [:log :many])
        compare!     (fn [variant operation]
                       (rates/compare-blocking! options variant ["quorate.queues" (fn [_] (operation))]
                                                ["kv/put!!" #(kv/put!! store [:put %] {:n 1})]))]
    (compare! "put" #(q/put!! queue {:n 1}))
    (compare! "append" #(q/append!! log {:n 1}))
    (fill! entries q/put! work)
    (compare! "take" #(q/take!! work))
    (compare! "take and done" #(q/done!! (q/take!! work)))
    (fill! entries q/append! many)
    ;; Register the second reader now, because entries that all readers have consumed are trimmed.
    (.close (q/reader many :second))
    (run! #(read-all! many % entries) [:first :second])))

(defn measure! [options]
  (let [dir   (harness/temporary-directory)
        store (rates/open-store dir)]
    (if (:log options) (large-log! store dir options) (operations! store options))))
