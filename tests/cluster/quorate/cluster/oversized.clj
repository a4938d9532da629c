(ns quorate.cluster.oversized
  "A program that exceeds every limit on input, by far, in a small heap; see `quorate.cluster.input-limits-test`."
  (:require [clojure.string :as str]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.lang.management ManagementFactory)
           (java.util.concurrent ExecutionException)))

(set! *warn-on-reflection* true)

(def ^:private mebibyte 1048576)

(defn- times [^String text n] (.repeat text (int n)))
(defn- huge "Half of the heap, so that no copy fits." [] (times "x" (* 128 (long mebibyte))))
(defn- deep [] (nth (iterate vector 0) 100000))
(defn- endless-tree "Small in memory, but 2^30 leaves when written." [] (nth (iterate #(vector % %) "leaf") 30))
(defn- many-large [] (zipmap (range 1000) (repeat (times "x" mebibyte))))

(defn- status [{:keys [http]} line & options]
  (apply api/status http line options))

(def ^:private reducer {:initial-state nil, :reducer (fn [_ entry _] [entry nil])})

(defn- start-group [{:keys [store]} group & {:as config}]
  (raft/start-group store group (merge reducer config)))

(defn- for-values
  "Probes of every way to write the value `(make)`."
  [label make]
  (update-keys {:put      #(kv/put!! (:store %) :k (make))
                :guard    #(kv/txn!! (:store %) {:if [[:value :k (make)]]})
                :atom     #(reset! (d/atom (:store %) :atom 0) (make))
                :job      #(q/put!! (q/queue (:store %) :jobs) (make))
                :schedule #(q/schedule!! (q/queue (:store %) :jobs) :tick (make) {:every-ms 9000000})
                :log      #(q/append!! (q/log (:store %) :log) (make))
                :note     #(l/acquire!! (:store %) :lock {:note (make)})
                :entry    #(raft/submit!! (:group %) (make))}
               #(vector label %)))

(defn- for-keys [label make]
  (update-keys {:put   #(kv/put!! (:store %) (make) 1)
                :get   #(kv/get!! (:store %) (make))
                :scan  #(kv/scan!! (:store %) (make))
                :watch #(kv/watch! (:store %) (make) nil identity)
                :atom  #(d/atom (:store %) (make) 0)}
               #(vector label %)))

(defn- for-bodies
  "Probes of every route that parses the EDN `(make)`."
  [label make]
  (update-keys {:put #(status % "PUT /:k?keys=edn" :edn (make))
                :job #(status % "POST /_queues/jobs" :edn (make))
                :log #(status % "POST /_logs/log" :edn (make))
                :txn #(status % "POST /_txn?keys=edn" :body {:then [{:put ":k", :edn (make)}]})
                :key #(status % "POST /_keys?keys=edn" :body {:key (make), :value ""})}
               #(vector label %)))

(defn- pairs [] (str "[" (times "[1,2]," 1200000) "1]"))

(def probes
  "By the start of a row of docs/limits.md, functions that must be refused: with an error, or the status 400 or 413."
  {"Servers,"    {:many #(start-group % "g" :servers (mapv str (range 100000)))}
   "Server name" {:long #(let [server (times "x" mebibyte)]
                           (start-group % "g" :this-server server, :servers [server]))}
   "Group name"  {:long #(start-group % (times "x" mebibyte))}
   "Partitions"  {:many (fn [_] (qt/cluster 1 {:split-at (vec (range 100000))}))}
   "Split key"   {:long #(kv/split!! (:store %) (huge)), :tree #(kv/split!! (:store %) (endless-tree))}

   "Machine version" {:large #(start-group % "g" :machine-version Long/MAX_VALUE)}

   "Key " (merge (for-keys :long huge) (for-keys :deep deep) (for-keys :tree endless-tree)
                 {:endless #(kv/put!! (:store %) (range) 1)
                  :bytes   #(kv/put!! (:store %) (byte-array (* 128 (long mebibyte))) 1)
                  :raw     #(kv/put!! (kv/raw (:store %)) (huge) (byte-array 1))})

   "Entry," (merge (for-values :text huge) (for-values :tree endless-tree) (for-values :endless range)
                   (for-values :bytes #(byte-array (* 128 (long mebibyte))))
                   (for-values :inner-bytes #(hash-map :a (byte-array (* 128 (long mebibyte)))))
                   {:txn    #(kv/txn!! (:store %) {:then (for [[k v] (many-large)] [:put k v])})
                    :swap   #(swap! (d/map (:store %) :map) into (many-large))
                    :dosync #(let [m (d/map (:store %) :map)] (d/dosync (swap! m into (many-large))))
                    :http   #(status % "PUT /k" :body (times "x" (inc (* 8 (long mebibyte)))))})

   "Nesting of collections in an entry"
   (merge (for-values :deep deep)
          (into {} (for [depth [600 3000 200000]] (for-bodies depth #(str (times "[" depth) (times "]" depth))))))

   "Conditions of a" (into {} (for [[part item] {:if [:exists 1], :then [:get 1], :else [:get 1]}]
                                [part #(kv/txn!! (:store %) {part (repeat item)})]))

   "Entries written" {:many #(swap! (d/map (:store %) :map) into (zipmap (range 200000) (range)))}
   "Lock name |"     {:long #(l/acquire!! (:store %) (huge)), :tree #(l/acquire!! (:store %) (endless-tree))}

   "Queue name and" {:name #(q/put!! (q/queue (:store %) (huge)) 1)
                     :id   #(q/put!! (q/queue (:store %) :jobs) 1 {:id (huge)})
                     :key  #(q/put!! (q/queue (:store %) :jobs) 1 {:key (endless-tree)})}

   "Concurrency" {:large #(q/queue (:store %) :jobs {:concurrency Long/MAX_VALUE})}
   "Cron"        {:long #(q/schedule!! (q/queue (:store %) :jobs) :tick 1
                                       {:cron (str (times "1," 4000000) "1 * * * *")})}

   "Conditions of `/_txn`"
   {:many #(status % "POST /_txn" :body (str "{\"then\":[" (times "{\"get\":\"a\"}," 600000) "{}]}"))}

   "JSON jobs" {:deep   #(status % "POST /_queues/jobs?format=json" :body (times "[" 4000000))
                :number #(status % "POST /_queues/jobs?format=json" :body (times "7" 4000000))}

   "Number in EDN" (into {} (for [before ["" "1/" "#_" "\\\" " ";\"\n"]]
                              (for-bodies before #(str "[" before (times "7" 2000000) "]"))))

   "Values in" (merge (for-bodies :pairs pairs)
                      (for-bodies :nested #(str "[" (times (str (times "[" 50) (times "]" 50)) 80000) "]"))
                      (into {} (for [line ["POST /_queues/jobs?format=json" "POST /_logs/log?format=json" "POST /_txn"
                                           "PUT /_queues/jobs/schedules/s?every=9000&format=json" "POST /_tokens"
                                           "PATCH /_queues/jobs/options"]]
                                 [line #(status % line :body (pairs))])))

   "Lock name or" {:name #(status % (str "POST /_locks/" (times "x" 4000)))
                   :note #(status % (str "POST /_locks/a?note=" (times "x" 4000)))}})

(def clamped
  "Like [[probes]], for input that is cut down to its limit."
  {"Request timeout" {:long #(kv/get!! (:store %) :k {:timeout-ms Long/MAX_VALUE})}
   "Page of a scan"  {:large #(kv/scan!! (:store %) nil {:limit Integer/MAX_VALUE})}
   "Jobs per page"   {:large #(q/jobs (q/queue (:store %) :jobs) {:limit Integer/MAX_VALUE})}
   "Last error"      {:long #(let [queue (doto (q/queue (:store %) :failing) (q/put!! 1))]
                               (q/dead!! (q/take!! queue) (huge)))}})

(defn- outcome [probe context]
  (try (let [result (probe context)
             result (if (future? result) @result result)]
         (cond (#{400 413} result) :refused, (int? result) result, :else :accepted))
       (catch Throwable thrown
         (let [thrown (if (instance? ExecutionException thrown) (ex-cause thrown) thrown)
               error  (when (instance? ExceptionInfo thrown) (:error (ex-data thrown)))]
           (if (and (#{:raft/too-large :raft/unreadable :raft/invalid :raft/config} error)
                    (not (instance? VirtualMachineError (ex-cause thrown))))
             :refused
             (str/join (take 200 (str (or error (class thrown)) " " (ex-message thrown)))))))))

(defn- cpu-ms ^long []
  (quot (.getProcessCpuTime ^com.sun.management.OperatingSystemMXBean (ManagementFactory/getOperatingSystemMXBean))
        1000000))

(def ^:private patience-ms 60000)

(defn -main
  "Prints `[row probe outcome cpu-ms]` for each probe, and then `:done`. One that hangs ends the program."
  [& _]
  (try
    (api/with-server [store http {:session-ms 600000, :log-level :error}]
      (let [context {:store store, :http http, :group (start-group {:store store} "reducer")}]
        (doseq [[row by-label] (concat probes clamped), [label probe] by-label
                :let [began  (cpu-ms)
                      result (deref (future (outcome probe context)) patience-ms :hung)]]
          (prn [row label result (- (cpu-ms) began)])
          (when (= :hung result)
            (.halt (Runtime/getRuntime) 1)))
        (kv/put!! store :still-writable 1)
        (prn :done)))
    (catch Throwable thrown
      (.printStackTrace thrown)))
  (System/exit 0))
