(ns quorate.misuse.clojure-api
  "The public functions, for `quorate.misuse.check`. Their options are those that they accept."
  (:require [clojure.core.async :as channels]
            [clojure.string :as str]
            [quorate.async :as async]
            [quorate.backup :as backup]
            [quorate.data :as d]
            [quorate.impl.config.options :as options]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.misuse.scenes :as scenes]
            [quorate.queues :as q]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private others
  "The functions that neither write, delete nor guard, or that only start or stop what their configuration describes."
  '{quorate.kv     [->Store map->Store absent attach open connect raw close get ttl declared scan entries scans
                    end-scan! count-keys cursor watch! watches unwatch! partitions check-split split-progress raw-get
                    raw-ttl raw-scan]
    quorate.data   [names info opened staleness wait-for await changes chan dosync]
    quorate.locks  [held? leader locks info locked? current-grant hold-count]
    quorate.queues [queue-name held? stats jobs job dead-letters schedules readers queues logs exists? options]
    quorate.async  [result]
    quorate.backup [taken-at disputed? survey survey-partition verify]
    quorate.raft   [->Node map->Node ->RaftCommand map->RaftCommand start connect start-group groups close running
                    outcome status metrics leader? sync state query machine-version await-machine-version history
                    state-at explain add-leader-watch remove-leader-watch summary]})

(defn- literal [valid] {:valid valid, :means :literal})

(def ^:private store :scene/store)
(def ^:private k (literal "k"))
(def ^:private v (literal scenes/value))
(def ^:private raw-key (literal (.getBytes "k")))
(def ^:private ignore (constantly nil))
(def ^:private a-function {:valid ignore, :wrong [[:nil nil] [:empty ""] [:other 1.5]]})
(def ^:private job-id (literal "j"))

(defn- file [valid] (assoc a-function :valid valid))

(defn- txn
  "Its guard fails, so a guard that is dropped shows."
  [k v]
  {:valid {:if [[:mod-revision k 1]], :then [[:delete k]], :else [[:put k v]]}
   :means {:nil :literal, :empty :literal}
   :parts {[:if] {:nil :literal, :empty :literal}, [:if 0] nil, [:if 0 1] :literal, [:if 0 2] nil
           [:then] {:nil :literal, :empty :literal}, [:then 0] nil, [:else 0 1] :literal, [:else 0 2] :literal}})

(def ^:private options-of-all
  "The options for which nil does not mean `:omitted`, or other wrong values have a meaning."
  {:if-revision {:valid 1, :means {:nil :literal}}
   :while       {}
   :note        {:means :literal}
   :reason      {:means :literal}})

(def ^:private job-options
  {:id  {:valid "new", :twice? true, :means {:nil :omitted, :empty :literal, :other :literal}}
   :key {:valid "key", :twice? true, :means {:nil :omitted, :empty :literal, :other :literal}}})

(defn- stored-options
  "The options that a queue or log stores. The `amounts` are maps."
  [amounts]
  (merge (update-vals {:attempts 3, :retry-ms 3, :retry-max-ms 60000, :retry-jitter 0.5, :concurrency 3, :paused? true}
                      #(hash-map :valid %, :means {:nil :resets}))
         {:dead {:valid "dead", :means :literal}}
         (zipmap amounts (repeat {:valid {:count 8}, :means {:nil :resets, :empty :resets}
                                  :parts {[:count] {:nil :resets}}}))))

(def ^:private rows
  "`[function arguments details]`. An argument is a parameter of the check, or just its valid value. The options follow,
  if the function has any. `:opts` has those of the valid call, `:options` their parameters, and `:whole` the parameter
  for the map itself. `:then` gets the result."
  [[#'kv/put! [store k v]]
   [#'kv/delete! [store k]]
   [#'kv/add! [store (literal "n") 1]]
   [#'kv/cas! [store k (literal "unexpected") v]]
   [#'kv/update! [store k a-function]]
   [#'kv/txn! [store (txn "k" 1)]]
   [#'kv/delete-range! [store {:valid [:e], :means {:nil :all, :empty :all, :other :literal}}]
    {:needs   [:scene/queue :scene/grant]
     :options {:from {:valid [:e 2], :parts {[0] nil, [1] {:empty :literal, :other :literal}}}
               :to   {:valid [:e 2], :parts {[0] nil, [1] {:nil :literal}}}}}]
   [#'kv/raw-put! [store raw-key v]]
   [#'kv/raw-delete! [store raw-key]]
   [#'kv/raw-txn! [store (txn (.getBytes "k") scenes/value)]]
   [#'kv/split! [store k] {:refused? true}]
   [#'kv/raw-split! [store k] {:refused? true}]
   [#'kv/cancel-split! [store]]
   [#'kv/move! [store 1 {:valid ["a"], :means {:nil :resets, :empty :resets}}] {:refused? :at-once}]
   [#'kv/compact! [store]]

   [#'d/atom [store k v]]
   [#'d/map [store (literal "m")]]
   [#'d/set [store (literal "s")]]
   [#'d/members [store (literal "note")]]
   [#'d/send [:scene/counter (assoc a-function :valid inc)]]
   [#'d/add! [:scene/counter 1]]
   [#'d/delete! [:scene/map]]
   [#'d/transact [store {:valid {}, :means {:nil :literal, :empty :literal}, :parts {[:while] nil}} a-function]]
   [#'reset! [:scene/map {:valid {"k" 1, "other" scenes/value}, :means {:empty :all}}]]
   [#'compare-and-set! [:scene/counter (literal 7) (literal 2)]]

   [#'locks/acquire! [store k]]
   [#'locks/release! [:scene/grant]]
   [#'locks/lead! [store k a-function]]
   [#'locks/lock [store k]]
   [#'locks/fenced-lock [store k]]

   [#'q/queue [store (literal "q")] {:needs [:scene/queue], :options (stored-options [:limit])}]
   [#'q/put! [:scene/queue v] {:options job-options}]
   [#'q/offer! [:scene/queue v] {:options job-options}]
   [#'q/take! [:scene/queue]]
   [#'q/done! [:scene/job]]
   [#'q/retry! [:scene/job]]
   [#'q/dead! [:scene/job (literal "why")]]
   [#'q/release! [:scene/job]]
   [#'q/work! [:scene/idle-queue a-function]]
   [#'q/pause! [:scene/queue]]
   [#'q/resume! [:scene/queue]]
   [#'q/cancel! [:scene/queue job-id]]
   [#'q/reschedule! [:scene/queue job-id] {:opts {:delay-ms 600000}}]
   [#'q/purge! [:scene/queue]]
   [#'q/retry-dead! [:scene/buried] {:whole (literal :scene/letter-id), :options {:id (literal :scene/letter-id)}}]
   [#'q/purge-dead! [:scene/buried]]
   [#'q/schedule! [:scene/scheduled (literal "s") v] {:opts {:cron "@yearly"}}]
   [#'q/run-schedule! [:scene/scheduled (literal "s")]]
   [#'q/unschedule! [:scene/scheduled (literal "s")]]
   [#'q/configure! [:scene/queue] {:opts {:attempts 3}, :options (stored-options [:limit])}]
   [#'q/delete! [:scene/queue]]

   [#'q/log [store (literal "l")] {:needs [:scene/log], :options (stored-options [:limit :keep])}]
   [#'q/configure! [:scene/log] {:opts {:limit {:count 7}}, :options (stored-options [:limit :keep])}]
   [#'q/append! [:scene/log v]]
   [#'q/reader [:scene/log (literal "r")]]
   [#'q/seen! [:scene/reader :scene/entry]]
   [#'q/skip! [:scene/reader]]
   [#'q/forget! [:scene/read-log (literal "r")]]

   [#'async/jobs [:scene/idle-queue] {:then channels/close!}]
   [#'async/entries [:scene/log (literal "r")] {:then channels/close!}]
   [#'async/seen! [:scene/async-entry]]

   [#'backup/save! [store (file :scene/new-file)]]
   [#'backup/restore! [(file :scene/backup) (file :scene/new-file)]]
   [#'backup/recover! [(file :scene/new-file)] {:refused? true}]
   [#'backup/confirm-copy! [(file :scene/new-file)] {:refused? true}]
   [#'backup/recover-partition! [store 1] {:refused? :at-once}]

   [#'raft/new-entry [store (literal :entry) (assoc a-function :means {:nil :literal}) 30000] {:refused? true}]
   [#'raft/submit [store (literal :entry)] {:refused? true, :options {:id {:means :literal}}}]
   [#'raft/lead! [store a-function]]
   [#'raft/add-server! [store "a" ""] {:refused? :at-once}]
   [#'raft/remove-server! [store "a"] {:refused? true}]
   [#'raft/transfer-leader! [store "a"]]
   [#'raft/snapshot! [store]]
   [#'raft/rebuild! [store] {:refused? :at-once}]])

(defmethod scenes/build :scene/async-entry [_ scene]
  (let [ch (async/entries (scenes/the scene :scene/log) "async")]
    (swap! (:parts scene) assoc ::channel (reify java.io.Closeable (close [_] (channels/close! ch))))
    (channels/<!! ch)))

(defmethod scenes/build :scene/new-file [_ {:keys [directory]}] (str directory "/" (random-uuid)))

(defmethod scenes/build :scene/backup [_ {:keys [store directory]}]
  (let [file (java.io.File. (str directory) "backup")]
    (when-not (.exists file)
      (backup/save! store file))
    (str file)))

(defn- stem
  "A function has the same row as its blocking form."
  [function]
  (str/replace (str (symbol function)) #"!+$" ""))

(defn unlisted
  "The public functions that have no row."
  []
  (let [listed (into (set (map (comp stem first) rows))
                     (for [[ns-name names] others, n names] (stem (symbol (str ns-name) (str n)))))]
    (sort (for [ns-name (keys others), function (vals (ns-publics ns-name))
                :when (not (or (listed (stem function)) (:fluree (meta function))))]
            (symbol function)))))

(defn- known-options
  "The options that `(call opts)` accepts."
  [call]
  (let [found (atom nil), check! options/check!]
    (with-redefs [options/check! (fn [function known & more]
                                   (when (contains? (last more) ::probe)
                                     (reset! found known))
                                   (apply check! function known more))]
      (try (call {::probe true})
           (catch clojure.lang.ExceptionInfo e
             (when-not @found (throw e)))))
    (sort @found)))

(defn- operation [current function arguments {:keys [opts options whole then] :as details}]
  (let [names      (->> (:arglists (meta function)) (map #(take-while (complement #{'&}) %)) (apply max-key count))
        arguments  (map #(assoc (if (map? %2) %2 {:valid %2}) :name %1, :given? true) names arguments)
        options?   (= (count names) (inc (count arguments)))
        positional #(mapv (comp % :name) arguments)
        call       (fn [values]
                     (let [given (get values :whole (into {} (filter (comp keyword? key)) values))]
                       (cond-> (apply function (cond-> (positional values) options? (conj given))) then then)))
        valid      #(let [scene (swap! current scenes/renewed)]
                      (into {} (for [{:keys [name valid]} arguments] [name (scenes/resolved scene valid)])))]
    (assert (or options? (= (count names) (count arguments))) (str function " has other arguments than its row."))
    (merge details
           {:name   (symbol function)
            :call   (fn [_ values] (call values))
            :params (concat arguments
                            (when options?
                              [(merge {:name :whole, :valid {}, :means {:nil :literal, :empty :literal}} whole)])
                            (for [option (when options? (known-options #(call (assoc (valid) :whole %))))
                                  :when  (or (contains? opts option) (not (str/ends-with? (str function) "!!")))]
                              (merge (get options option (get options-of-all option {:means {:nil :omitted}}))
                                     {:name option}
                                     (when (contains? opts option) {:valid (opts option), :given? true}))))})))

(defn operations
  "The operations of all rows, and of their blocking forms, which pass their options on."
  [current]
  (eduction (mapcat (fn [[function arguments details]]
                      (for [form (distinct [function (resolve (symbol (str (stem function) "!!")))]) :when form]
                        [form arguments details])))
            (map #(apply operation current %))
            rows))
