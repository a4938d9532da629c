(ns quorate.side-by-side-test
  "The arithmetic, the tables and the delayed link of `make bench-side-by-side`."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]])
  (:import (java.net InetAddress ServerSocket Socket)
           (java.util Arrays Random)))

;; The benchmarks are not on the class path of the tests.
(doseq [file ["harness" "side_by_side/figures" "side_by_side/link" "side_by_side/plot" "side_by_side/size_plot"
              "side_by_side/publish"]
        :let [namespace (symbol (str "bench." (str/escape file {\/ \., \_ \-})))]]
  (load-file (str "benches/clojure/bench/" file ".clj"))
  (dosync (alter @#'clojure.core/*loaded-libs* conj namespace)))

(alias 'harness 'bench.harness)
(alias 'figures 'bench.side-by-side.figures)
(alias 'link 'bench.side-by-side.link)
(alias 'plot 'bench.side-by-side.plot)
(alias 'size-plot 'bench.side-by-side.size-plot)
(alias 'publish 'bench.side-by-side.publish)

(defn- row [system variant round rate & {:as others}]
  (merge {:system system, :variant variant, :round round, :ops_per_s rate, :p99_us 2500, :more {:server_mib 100}}
         others))

(defn- lines [text]
  (set (str/split-lines text)))

(deftest ratios-are-formed-within-a-round
  (let [rows (concat (map #(row "quorate" "get-64" %1 %2) [1 2 3] [100 400 900])
                     (map #(row "etcd" "get-64" %1 %2) [2 1] [50 20]))]
    (is (= ["| Linearizable gets ÷ etcd, 64 in flight | 6.50 (5–8) |"]
           (drop 2 (str/split-lines (figures/ratio-table rows))))
        "a round without the other system has no ratio")))

(deftest round-trips-are-counted-in-lone-puts
  (is (= [{:title "Round trips per job and worker, 20 ms away", :value 4.0}]
         (figures/ratios [(row "quorate" "far-jobs-8" 1 80, :n 8) (row "quorate" "far-put-1" 1 39, :p50_us 25000)]))))

(deftest the-headline-marks-the-winner-of-each-line
  (let [table (lines (figures/headline [(row "quorate" "put-64" 1 21000.4, :more {:server_mib 340})
                                        (row "valkey" "put-64" 1 22000, :more {:server_mib 42})
                                        (row "quorate" "jobs-8" 1 900)
                                        (row "nats" "jobs-8" 1 800)]))]
    (is (table "| Puts, 64 in flight | 21,000 (2.50) |  |  |  | **22,000** (2.50) |"))
    (is (table "| Jobs, 8 workers | **900** (2.50) |  |  | 800 (2.50) |  |"))
    (is (table "| A server's largest memory, without mapped files | 340 MiB |  |  | 100 MiB | **42** MiB |"))))

(deftest the-headline-and-its-chart-show-the-memory-of-the-case-that-takes-most
  (let [rows (for [[variant mib] {"put-64" 300, "get-64" 400, "small-put-64" 500}]
               (row "quorate" variant 1 900, :more {:server_mib mib}))]
    (is (str/includes? (figures/headline rows) "without mapped files | **400** MiB |"))
    (is (= ["400"] (map second (re-seq #">(\d+)<tspan[^>]*>MiB<" (plot/svg rows)))))))

(deftest new-entry-is-compared-for-each-load
  (let [rows [(row "quorate clojure" "bytes" 1 900, :n 1) (row "quorate clojure" "bytes" 1 66000, :n 64)
              (row "quorate clojure" "edn" 1 800, :n 1) (row "quorate clojure" "edn" 1 30000, :n 64)
              (row "MicroRaft" "bytes" 1 1000, :n 1) (row "MicroRaft" "bytes" 1 60000, :n 64)]
        has? (fn [text start] (some #(str/starts-with? % start) (lines text)))]
    (is (has? (figures/new-entry-headline rows) "| `new-entry`, bytes | 900 / **66,000** | **1,000** / 60,000 |"))
    (is (has? (figures/new-entry-headline rows) "| `new-entry`, EDN maps | 800 / 30,000 | not measured |"))
    (is (has? (figures/new-entry-ratios rows) "| MicroRaft, with bytes | 0.90 | 1.10 |"))
    (is (has? (figures/new-entry-ratios rows) "| MicroRaft, with EDN maps | 0.80 | 0.50 |"))))

(deftest each-size-has-a-line-and-a-point-for-each-engine
  (let [rows (for [[size sled fjall] [[10000 500 400] [1000000 100 300]]
                   [system rate]     {"quorate" sled, "fjall" fjall}]
               (row system "put-1024" 1 rate, :more {:keys size, :server_mib 7}))]
    (is (= ["| 10,000 | 500 | 400 |  |  | 7 | 7 |" "| 1,000,000 | 100 | 300 |  |  | 7 | 7 |"]
           (drop 2 (str/split-lines (figures/sizes-table rows)))))
    (is (= ["0,0 360,176" "0,44 360,88"] (map second (re-seq #"points=\"([^\"]+)" (size-plot/svg rows)))))))

(deftest an-incomplete-or-disturbed-run-is-not-published
  (let [rows   (for [system ["quorate" "etcd"], round [1 2]] (row system "put-1" round 5, :more {:keys 10}))
        wanted [{:system "etcd", :variant "put-1", :keys 10}]
        with   #(cons (assoc-in (first rows) [:more %1] %2) (rest rows))]
    (is (empty? (publish/flaws rows wanted)))
    (is (= ["etcd put-1 10 is missing"] (publish/flaws (take 2 rows) wanted)))
    (is (= ["etcd put-1 10 has 1 of 2 rounds"] (publish/flaws (take 3 rows) wanted)))
    (is (= ["quorate put-1 10 had a change of leader"] (publish/flaws (with :leader_changed true) wanted)))
    (is (= ["quorate put-1 10 lost too much CPU time to the hypervisor"] (publish/flaws (with :stolen 0.3) wanted)))))

(deftest the-docs-have-a-place-for-each-table
  (doseq [[file sections] publish/places
          section         sections
          :let [replaced #(publish/replace-section %1 section %2)
                before   (slurp file)]]
    (is (str/includes? (replaced before "a new table") "\na new table\n"))
    (is (= (replaced before "the last") (replaced (replaced before "the first") "the last")))))

(deftest the-link-delays-data-and-keeps-it-intact
  (harness/scoped
   #(with-open [listener (ServerSocket. 0 1 (InetAddress/getLoopbackAddress))
                client   (Socket. (InetAddress/getLoopbackAddress) (int (link/open! (.getLocalPort listener) 200)))
                server   (.accept listener)]
      (let [sent  (doto (byte-array 300000) (->> (.nextBytes (Random. 1))))
            echo  (future (io/copy (.getInputStream server) (.getOutputStream server)))
            began (System/nanoTime)]
        (.write (.getOutputStream client) ^bytes sent)
        (let [echoed (.readNBytes (.getInputStream client) (count sent))]
          (is (<= 200e6 (- (System/nanoTime) began)))
          (is (Arrays/equals ^bytes sent echoed)))
        (.close client)
        (is (nil? (deref echo 60000 :open)) "a close reaches the server")))))
