(ns quorate.misuse.java-api
  "The public methods of `quorate.java`, for `quorate.misuse.check`. Their parameters follow from their types."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.misuse.scenes :as scenes])
  (:import (java.io ByteArrayInputStream File InputStream OutputStream)
           (java.lang.reflect InvocationHandler InvocationTargetException Method Modifier Proxy)
           (java.nio.file Path)
           (java.time Duration Instant)
           (java.util Collection List Map Set)
           (java.util.concurrent TimeUnit)
           (quorate.java Codec Consistency DataOption Grant JobId JobOption JobQueue KvStore LockOption
                         LogOption LogReader LogReader$Entry PutOption QueueGroup QueueOption ReaderOption Recurrence
                         SharedLog SplitOption Txn WorkOption WorkerPool)))

(set! *warn-on-reflection* true)

(def ^:private other-types
  "Values, views, codecs, and the configuration of what is not yet running. A state machine's commands are the user's."
  '#{Action AsyncAction Catalog Change ChangeBatch ClientOptions Codec Compaction Consistency DeadLetter Edn Entry
     Expiry HttpApi JobInfo JobPage Leader Leadership Member Offer Outcome Partition Prefix QueryCodec QueueControls
     QueueStats Quorate QuorateException Registration ReplicatedState Request ScanPage Schedule ServerOptions
     SplitProgress StateClient StateCodec Status Storage SuccessorOffer TestCluster Token View Watch Written})

(defn- kv ^KvStore [scene] (:java scene))
(defn- none [type] (make-array type 0))
(defn- one [type x] (into-array type [x]))

(defn- queue ^JobQueue [scene part]
  (scenes/the scene part)
  (.queue (kv scene) (if (= :scene/idle-queue part) "idle" "q") (Codec/text) (none QueueOption)))

(defn- log ^SharedLog [scene part]
  (scenes/the scene part)
  (.log (kv scene) "l" (Codec/text) (none LogOption)))

(defn- stub
  "An implementation of a functional interface."
  [^Class type]
  (Proxy/newProxyInstance (.getClassLoader KvStore) (one Class type)
                          (reify InvocationHandler
                            (invoke [_ _ method arguments]
                              (condp = (.getReturnType method)
                                Boolean/TYPE (= "k" (first arguments))
                                Integer/TYPE (int 0)
                                Thread       (Thread. ^Runnable (first arguments))
                                "new")))))

(defmethod scenes/build :scene/java-grant [_ scene] @(.acquire (kv scene) "held" (none LockOption)))
(defmethod scenes/build :scene/java-queue [_ scene] (queue scene :scene/queue))
(defmethod scenes/build :scene/java-idle [_ scene] (queue scene :scene/idle-queue))
(defmethod scenes/build :scene/java-buried [_ scene] (queue scene :scene/buried))
(defmethod scenes/build :scene/java-scheduled [_ scene] (queue scene :scene/scheduled))
(defmethod scenes/build :scene/java-job [_ scene] @(.take (queue scene :scene/queue)))
(defmethod scenes/build :scene/java-log [_ scene] (log scene :scene/read-log))
(defmethod scenes/build :scene/java-map [_ scene] (.map (kv scene) "m" (Codec/text) (none DataOption)))
(defmethod scenes/build :scene/java-set [_ scene] (.set (kv scene) "s" (none DataOption)))
(defmethod scenes/build :scene/java-value [_ scene] (.value (kv scene) "k" (Codec/text) "v" (none DataOption)))
(defmethod scenes/build :scene/java-counter [_ scene] (.counter (kv scene) "n"))
(defmethod scenes/build :scene/java-lock [_ scene] (.fencedLock (kv scene) "k"))
(defmethod scenes/build :scene/java-cluster [_ scene] (.cluster (kv scene)))
(defmethod scenes/build :scene/java [_ scene] (kv scene))
(defmethod scenes/build :scene/java-path [_ scene] (.toPath (io/file (scenes/the scene :scene/new-file))))
(defmethod scenes/build :scene/java-backup [_ scene] (.toPath (io/file (scenes/the scene :scene/backup))))

(defmethod scenes/build :scene/java-reader [_ scene]
  (.reader (log scene :scene/log) "r" (one ReaderOption (ReaderOption/manualCommit))))

(defmethod scenes/build :scene/java-entry [_ scene]
  (.next (.iterator (.entries ^LogReader (scenes/the scene :scene/java-reader)))))

(defmethod scenes/build :scene/java-stream [_ scene]
  (io/input-stream (scenes/the scene :scene/backup)))

(defmethod scenes/build :scene/java-group [_ scene]
  (^[List] QueueGroup/of [(queue scene :scene/queue)]))

(defn- work! [scene options]
  (.work (queue scene :scene/idle-queue) 1 (stub quorate.java.Action) options))

(def ^:private rows
  "For each type, groups of methods by name, which are called `:on` a part of the scene, and the `:reads`. `:use` passes
  the result of a factory to an operation. `:valid` has valid arguments by type or position, and `:means` their
  meanings."
  (let [nullable  {:nil :literal, :empty :literal, :other :literal}
        put       #(.put (kv %1) "k" scenes/value (one PutOption %2))
        any-value {Object nullable}]
    {'KvStore       [{:methods '[put delete transact map set atomically fencedLock lock acquire], :on :scene/java}
                     {:methods '[value], :on :scene/java, :means any-value}
                     {:methods '[add counter], :on :scene/java, :valid {String "n"}}
                     {:methods '[members], :on :scene/java, :means {0 nullable}}
                     {:methods '[lead], :on :scene/java, :means {1 nullable}}
                     {:methods '[queue], :on :scene/java, :valid {String "q"}, :needs [:scene/queue]}
                     {:methods '[log], :on :scene/java, :valid {String "l"}, :needs [:scene/log]}
                     {:methods '[split splitAtCollection], :on :scene/java, :refused? true}
                     {:methods '[move], :on :scene/java, :refused? :at-once}
                     {:reads '[ttl get getLocal scan watch watchAfter cursor watchFrom watchKey outcome leader
                               checkSplit]}]
     'Txn           [{:methods '[ifExists ifValue ifRevision put add delete whileHeld], :on #(Txn.)
                      :valid   {String "n"}, :use #(.transact (kv %1) %2)}
                     {:methods '[ifAbsent], :on #(Txn.), :use #(.transact (kv %1) %2)}]
     'PutOption     [{:methods '[ifRevision whileHeld expiresAfter expiresAt], :use put}]
     'DataOption    [{:methods '[expiresAfter expiresAt timeout]
                      :use     #(.value (kv %1) "new" (Codec/text) "v" (one DataOption %2))}]
     'SharedValue   [{:methods '[set update compareAndSet], :on :scene/java-value, :means any-value}
                     {:reads '[current]}]
     'SharedCounter [{:methods '[add set], :on :scene/java-counter} {:reads '[current]}]
     'SharedMap     [{:methods '[put putIfAbsent replace compute computeIfAbsent computeIfPresent merge
                                 replaceAll putAsync removeAsync computeAsync putAll]
                      :on      :scene/java-map}
                     {:methods '[remove], :on :scene/java-map, :means any-value}
                     {:reads '[get containsKey containsValue forEach current watch await getOrDefault]}]
     'SharedSet     [{:methods '[add removeIf removeAll addAll addAsync removeAsync], :on :scene/java-set}
                     {:methods '[remove], :on :scene/java-set, :means any-value}
                     {:methods '[retainAll], :on :scene/java-set, :means {0 {:empty :all}}}
                     {:reads '[contains current watch await]}]

     'LockOption [{:methods '[timeout permits onLost], :use #(.acquire (kv %1) "k" (one LockOption %2))
                   :means   {Duration {:empty :literal}}}
                  {:methods '[note], :use #(.acquire (kv %1) "k" (one LockOption %2)), :means {0 nullable}}]
     'FencedLock [{:methods '[tryLockAndGetFence], :on :scene/java-lock
                   :use     (fn [scene _] (.unlock ^quorate.java.FencedLock (scenes/the scene :scene/java-lock)))}]
     'Grant      []

     'JobQueue       [{:methods '[put offer cancel reschedule poll configure], :on :scene/java-queue
                       :means   {Duration {:empty :literal}}}
                      {:methods '[offerSuccessor], :on :scene/java-queue, :valid {1 (one JobOption (JobOption/id "j"))}}
                      {:methods '[work workAsync], :on :scene/java-idle}
                      {:methods '[retryDead retryDeadFrom], :on :scene/java-buried}
                      {:methods '[schedule runSchedule unschedule], :on :scene/java-scheduled, :valid {String "s"}}
                      {:reads '[jobs blockedJobs jobsWithKey job]}]
     'Job            [{:methods '[retry fail dead postpone], :on :scene/java-job, :means {Duration {:empty :literal}}}]
     'JobId          [{:methods '[of generated], :valid {String "j"}, :use #(.cancel (queue %1 :scene/queue) %2)
                       :needs   [:scene/queue]}]
     'JobOption      [{:methods '[delay at whileHeld id key], :needs [:scene/queue]
                       :means   {Duration {:empty :literal}, String {}}
                       :use     #(.put (queue %1 :scene/queue) "v" (one JobOption %2))}]
     'QueueOption    [{:methods '[limit limitBytes attempts retryAfter maxBackoff jitter concurrency timeout
                                  deadLettersTo replaceOptions]
                       :needs   [:scene/queue], :means {Double/TYPE {:empty :literal}}
                       :use     #(.queue (kv %1) "q" (Codec/text) (one QueueOption %2))}]
     'WorkOption     [{:methods '[timeout interruptOnLoss threadFactory onDrained]
                       :use     #(work! %1 (one WorkOption %2))}
                      {:methods '[gracePeriod skipUndecodableFor], :use #(work! %1 (one WorkOption %2))
                       :means   {Duration {:empty :literal}}}]
     'Recurrence     [{:methods '[every cron], :valid {String "@yearly"}, :needs [:scene/scheduled]
                       :use     #(.schedule (queue %1 :scene/scheduled) "s" "v" %2)}]
     'ScheduleOption []
     'QueueGroup     [{:methods '[of], :valid {List [:scene/java-idle]}}
                      {:methods '[weighted poll], :on :scene/java-group, :means {Duration {:empty :literal}}}]
     'WorkerPool     [{:methods '[add addAsync], :on #(WorkerPool.), :valid {JobQueue :scene/java-idle}}
                      {:methods '[start], :on :scene/java-pool}]

     'SharedLog    [{:methods '[append appendWhileHeld reader readerFromNow readerFrom forget configure]
                     :on      :scene/java-log, :valid {String "r"}}]
     'LogReader    [{:methods '[seen], :on :scene/java-reader} {:reads '[forEach]}]
     'LogOption    [{:methods '[keep keepBytes limit limitBytes timeout replaceOptions], :needs [:scene/log]
                     :means   {Long/TYPE {}}, :use #(.log (kv %1) "l" (Codec/text) (one LogOption %2))}]
     'ReaderOption [{:methods '[from strict onLost], :needs [:scene/log]
                     :use     #(.reader (log %1 :scene/log) "r" (one ReaderOption %2))}]

     'SplitOption [{:methods '[replicas timeout], :refused? true, :use #(.split (kv %1) "k" (one SplitOption %2))}]
     'Cluster     [{:methods '[transferLeadership backup], :on :scene/java-cluster, :valid {String "a"}}
                   {:methods '[add addLearner remove], :on :scene/java-cluster, :valid {0 "a", 1 ""}, :refused? true}
                   {:reads '[withTimeout observeRequests awaitQuorum watch]}]
     'Backup      [{:methods '[restore], :valid {0 :scene/java-backup}}
                   {:methods '[restoreFrom]}
                   {:methods '[recover], :refused? true}
                   {:methods '[recoverPartition recoverPartitionFrom resetPartition], :refused? :at-once}
                   {:reads '[takenAt isDisputed survivors verify]}]}))

(defmethod scenes/build :scene/java-pool [_ scene]
  (.add (WorkerPool.) (queue scene :scene/idle-queue) (stub quorate.java.Action)))

(defn- parameter
  "The `:valid` and `:wrong` values for a parameter of this `type`. Names, values and numbers are taken literally."
  [^Class type]
  (let [of      (fn [valid & {:as wrong}] {:valid valid, :wrong (into [[:nil nil]] wrong)})
        literal #(assoc % :means {:empty :literal, :other :literal})]
    (condp = type
      String          (literal (of "k" :empty ""))
      Object          (literal (of "k" :empty "" :other 1.5))
      byte/1          (literal (of scenes/value :empty (byte-array 0)))
      Long/TYPE       (literal {:valid 8, :wrong [[:empty 0]]})
      Integer/TYPE    {:valid (int 1), :wrong [[:empty (int 0)]]}
      Double/TYPE     {:valid 0.5, :wrong [[:empty 0.0] [:other ##NaN]]}
      Boolean/TYPE    {:valid true, :wrong []}
      int/1           (of (int-array [1]) :empty (int-array 0))
      Duration        (of (Duration/ofMinutes 10) :empty Duration/ZERO)
      Instant         (of (Instant/parse "2200-01-01T00:00:00Z"))
      TimeUnit        (of TimeUnit/SECONDS)
      java.time.ZoneId (of java.time.ZoneOffset/UTC)
      Path            (of :scene/java-path :empty (.toPath (File. "")))
      InputStream     (of :scene/java-stream :empty (ByteArrayInputStream. (byte-array 0)))
      OutputStream    (of (OutputStream/nullOutputStream))
      Collection      (literal (of ["k"] :empty []))
      List            (literal (of ["a"] :empty []))
      Set             (literal (of #{} :empty #{}))
      Map             (literal (of {"k" "new"} :empty {}))
      Codec           (of (Codec/text))
      Consistency     (of Consistency/LINEARIZABLE)
      Txn             (literal (of (.delete (Txn.) "k") :empty (Txn.)))
      Grant           (of :scene/java-grant)
      KvStore         (of :scene/java)
      JobQueue        (of :scene/java-idle)
      JobQueue/1      (of [:scene/java-idle] :empty [])
      JobId           (of (JobId/of "j"))
      Recurrence      (of (Recurrence/cron "@yearly" java.time.ZoneOffset/UTC))
      LogReader$Entry (of :scene/java-entry)
      (cond
        (.isArray type)     (literal (of (none (.componentType type)) :other (make-array (.componentType type) 1)))
        (.isInterface type) (of (stub type))
        :else               (throw (IllegalArgumentException. (str "There is no valid value for " type ".")))))))

(defn- public-types []
  (for [^File file (.listFiles (io/file "clj/java/quorate/java"))
        :let  [[_ simple] (re-matches #"(\w+)\.java" (.getName file))]
        :when (and simple (Modifier/isPublic (.getModifiers (Class/forName (str "quorate.java." simple)))))]
    (symbol simple)))

(defn- methods-of
  "The public methods that `type` declares, and that have parameters."
  [type]
  (->> (.getDeclaredMethods (Class/forName (str "quorate.java." type)))
       (filter (fn [^Method m]
                 (and (Modifier/isPublic (.getModifiers m)) (not (.isSynthetic m)) (pos? (.getParameterCount m))
                      (not= "equals" (.getName m)))))
       (sort-by str)))

(defn- group-of [type ^Method method]
  (some #(when (some #{(symbol (.getName method))} (concat (:methods %) (:reads %))) %) (rows type)))

(defn unlisted
  "The types and methods that have no row."
  []
  (concat (remove (some-fn other-types rows) (public-types))
          (for [type (keys rows), method (methods-of type) :when (not (group-of type method))]
            (str method))))

(defn- invoke [^Method method receiver arguments]
  (try
    (.invoke method receiver (object-array (map (fn [^Class type x]
                                                  (if (and (.isArray type) (vector? x))
                                                    (into-array (.getComponentType type) x)
                                                    x))
                                                (.getParameterTypes method) arguments)))
    (catch InvocationTargetException e (throw (ex-cause e)))))

(defn- operation [type ^Method method {:keys [on use valid means needs] :as group}]
  (let [types (.getParameterTypes method)
        pick  (fn [table i] (get table i (get table (nth types i))))]
    (merge group
           {:name   (str type "." (.getName method) "(" (str/join ", " (map Class/.getSimpleName types)) ")")
            :needs  (cond-> (vec needs) (keyword? on) (conj on))
            :call   (fn [scene values]
                      (let [receiver (cond (keyword? on) (scenes/the scene on), on (on))
                            result   (invoke method receiver (map values (range (count types))))]
                        (if use (use scene result) result)))
            :params (for [i (range (count types))]
                      (merge (parameter (nth types i)) {:name i, :given? true}
                             (some->> (pick valid i) (hash-map :valid))
                             (some->> (pick means i) (hash-map :means))))})))

(defn operations
  "The operations of all methods that write, delete or guard."
  []
  (for [type (sort (keys rows)), method (methods-of type)
        :let  [group (group-of type method)]
        :when (:methods group)]
    (operation type method group)))
