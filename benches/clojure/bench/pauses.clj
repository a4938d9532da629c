(ns bench.pauses
  "Repeated full garbage collections on the leader, each of seconds, with an election timeout of 500 ms. Three JVMs have
  large live heaps and SerialGC; the leader calls `System.gc` in a loop, while another node writes one entry after
  another.

  Variants: `state in the JVM` (a reducer), `state in the engine` (the key-value store). `more` has
  - the elections (changes of term),
  - the number of collections and the longest,
  - the writes acknowledged during collections on the leader, and the longest time without one,
  - the pauses of the writer's own JVM, which writes nothing then,
  - the gaps between the leader's appends, measured by its followers: the upper bound of the 99th percentile's bucket,
    and the longest."
  (:require [bench.cluster :as cluster]
            [bench.harness :as harness]
            [bench.process :as process]))

(set! *warn-on-reflection* true)

(def ^:private between-ms "Pause between two collections." 700)
(def ^:private config {:timeout-ms 500, :heartbeat-ms 50})
(def ^:private variants {"state in the JVM" :registers, "state in the engine" :kv})

(defn- within
  "How many of the sorted `times` are during one of `pauses`."
  [times pauses]
  (count (filter (fn [t] (some (fn [[from to]] (< from t to)) pauses)) times)))

(defn- gap-p99
  "The 99th percentile between the cumulative counts `before` and `after`, as the upper bound of its bucket; nil beyond
  the last one."
  [before after]
  (let [grown (map (fn [[bound n] [_ n0]] [bound (- n n0)]) after before)
        total (second (last grown))]
    (ffirst (filter (fn [[_ n]] (>= n (* 0.99 total))) grown))))

(defn- timeline [start times pauses]
  (let [second-of (fn [t] (quot (- t start) 1000))]
    {:label "writes a second; ms of a collection"
     :series {"writes/s" (sort (frequencies (map second-of times)))
              "pause ms" (mapv (fn [[from to]] [(/ (- from start) 1000.0) (- to from)]) pauses)}}))

(defn- longest-silence
  "The longest time without an acknowledgement, in ms."
  [times]
  (reduce max 0 (map - (rest times) times)))

(defn- observe! [[a b c :as _members] kind seconds]
  (let [gaps   (fn [] (mapv #(process/ask! % {:op :gaps}) [b c]))
        before (gaps)
        facts  (process/ask! b {:op :facts})
        start  (System/currentTimeMillis)]
    (process/send! a {:op :collect, :seconds seconds, :between-ms between-ms})
    (let [times  (process/ask! b {:op :write, :kind kind, :seconds seconds})
          pauses (process/answer! a)
          after  (gaps)
          facts' (process/ask! b {:op :facts})]
      (when (empty? pauses) (throw (ex-info "The leader's JVM made no full collection." {})))
      {:seconds seconds, :ops_per_s (harness/rounded (/ (count times) (double seconds)))
       :more {:elections (- (:term facts') (:term facts)), :same_leader (= (:leader facts) (:leader facts'))
              :pauses (count pauses), :pause_max_ms (reduce max (map (fn [[f t]] (- t f)) pauses))
              :pause_sum_ms (reduce + (map (fn [[f t]] (- t f)) pauses))
              :writes_during_pauses (within times pauses), :writes (count times), :longest_silence_ms (longest-silence times)
              :writer_collecting_ms (- (long (:collecting_ms facts')) (long (:collecting_ms facts)))
              :gap_p99_ms (let [found (map #(gap-p99 (:counts %1) (:counts %2)) before after)]
                            (when (every? some? found) (reduce max found)))
              :gap_max_ms (harness/rounded (reduce max (map :max-ms after)))
              :collector "SerialGC, System.gc in a loop on the leader"
              :timeline (timeline start times pauses)}})))

(defn- run-variant! [variant seconds mib]
  (let [heap  (+ 400 (long (* 1.25 mib)))
        node  (cluster/jvm (variants variant) ["-XX:+UseSerialGC" (str "-Xmx" heap "m") (str "-Xms" heap "m")])
        nodes (cluster/start! (repeat 3 (assoc node :config config)))]
    (run! #(process/send! % {:op :fill, :mib mib}) nodes)
    (run! process/answer! nodes)
    (harness/row! (assoc (observe! (cluster/lead! nodes) (variants variant) seconds)
                         :system "quorate clojure", :variant variant, :n 1, :round 1))))

(def defaults {:only (keys variants), :seconds 120, :mib 1200})

(def quick {:seconds 20})

(defn measure! [{:keys [only seconds mib]}]
  (binding [process/*answer-seconds* (+ 180 seconds)]
    (doseq [variant only]
      (harness/attempt! variant #(run-variant! variant seconds mib)))))
