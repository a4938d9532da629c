(ns quorate.released.replay-store
  "Writes the Raft logs that native/engine/tests/released.rs replays: `lein run -m quorate.released.replay-store DIR`.
  Takes about two minutes, most of them waiting for the store's clock."
  (:require [clojure.java.io :as io]
            [quorate.clusters :as clusters]
            [quorate.data :as d]
            [quorate.impl.node.closing :as closing]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures]
            [quorate.released.replay-jobs :as jobs]
            [quorate.released.replay-steps :refer [await! day-ms in-ms refused! take-job!]])
  (:import (java.io Closeable)
           (java.time LocalDate)))

(set! *warn-on-reflection* true)

(def ^:private many "More than one command may expire or delete: LIVES_ENDED_MAX and DELETE_RANGE_MAX." 4200)

(defn- await-no-keys! [store prefix]
  (await! (str "the keys of " prefix " to expire") #(zero? (kv/count-keys!! store prefix))))

(defn- open ^Closeable [root child more]
  (kv/open (fixtures/config root child (merge {:log-bytes 1048576, :default-command-timeout 120000} more))))

(defn- await-version! [store]
  (await! "cluster version 4" #(<= 4 (long (:level (raft/status store))))))

(defn- continue!
  "Makes the log of a crashed store of `release` the beginning of the directory `child`."
  [root child release]
  (let [earlier (io/file root release)]
    (fixtures/unpack (io/file "tests/released" release) earlier)
    (when-not (.renameTo (io/file earlier "data-killed") (io/file root child))
      (throw (ex-info (str root " must be empty.") {})))
    (clusters/delete-tree earlier)))

(defn- crash!
  "Stops a store or client without ending its session or releasing its jobs."
  [store]
  (closing/close! (:quorate.raft/runtime store) true))

(defn- put-all! [store prefix n opts]
  (kv/txn!! store {:then (vec (for [i (range n)] [:put [prefix i] 0 opts]))}))

;; --- keys

(defn- transactions! [store]
  (let [revision (:revision (kv/put!! store "text" "a"))]
    (doseq [guard [[:exists "text"] [:absent "text"] [:value "text" "a"] [:value "text" "b"] [:value "none" 1]
                   [:mod-revision "text" revision] [:mod-revision "text" 1] [:create-revision "text" revision]
                   [:unchanged [:list] revision] [:at-most [:list] :count 3] [:at-most [:list] :bytes 9999]]]
      (kv/txn!! store {:if   [guard]
                       :then [[:declare [:list]] [:append [:list] LocalDate/EPOCH] [:add :passed 1] [:get :passed]]
                       :else [[:add :failed -1] [:delete "none"] [:get "none"]]})))
  (kv/txn!! store {:then [[:undeclare [:list]] [:undeclare [:none]]]})
  (kv/cas!! store "text" "a" (byte-array [0 -1]))
  (refused! :data/no-number #(kv/add!! store "text" 1))
  (refused! :data/no-number #(kv/add!! store :passed Long/MAX_VALUE))
  @(kv/raw-put! store (byte-array [0 -1]) (byte-array 3))
  (put-all! store :range many nil)
  (kv/delete-range!! store [:range] {:from [:range 10], :to [:range 20]})
  (kv/delete-range!! store [:range]))

(defn- ttls! [store]
  (kv/put!! store [:pending :ttl] 1 {:ttl-ms day-ms})
  (kv/put!! store [:pending :date] 1 {:expires-at #inst "2080-01-01"})
  (doseq [[k opts] {:ttl {:ttl-ms 3000}, :date {:expires-at (in-ms 3000)}}]
    (kv/put!! store [:short k :kept] 1 opts)
    (kv/put!! store [:short k :kept] 2 {:keep-ttl? true, :ttl-ms day-ms})
    (dotimes [_ 2] (kv/add!! store [:short k :window] 1 (assoc opts :keep-ttl? true)))
    (dotimes [_ 2] (kv/add!! store [:short k :renewed] 1 opts))
    (kv/put!! store [:permanent k] 1 opts)
    (kv/put!! store [:permanent k] 2)
    (kv/put!! store [:short k :deleted] 1 opts)
    (kv/delete!! store [:short k :deleted]))
  (kv/put!! store [:short :past] 1 {:expires-at #inst "2000-01-01"})
  (await-no-keys! store [:short]))

(defn- expire-during-restart!
  "Keys that fall due in every tick of the next few seconds, including the first ones of the next term."
  [store]
  (kv/txn!! store {:then (vec (for [ms   (range 1 4000 100)
                                    opts [{:ttl-ms ms} {:expires-at (in-ms ms)}]]
                                [:put [:staggered ms (ffirst opts)] 0 opts]))})
  (await-no-keys! store [:staggered 1]))

;; --- queues and logs

(defn- large-jobs!
  "More bytes than one tick may move: LIVES_MOVED_BYTES. They stay, so that no later delete triggers a snapshot."
  [store]
  (let [queue (q/queue store :large)
        at    (in-ms 15000)]
    (dotimes [_ 18] (q/put!! queue (byte-array 1048576) {:at at}))))

(defn- job-states! [store]
  (let [queue (q/queue store :jobs {:attempts 3, :retry-ms 200, :limit {:count 6}})]
    (q/put!! queue :failing {:id :failing})
    (dotimes [_ 3] (q/retry!! (take-job! queue)))
    (q/retry-dead!! queue)
    (q/release!! (take-job! queue))
    (q/retry!! (take-job! queue) {:delay-ms 1})
    (q/dead!! (take-job! queue) {:reason 1})
    (q/put!! queue :abandoned)
    (dotimes [_ 3] (.close (take-job! queue)))
    (q/purge-dead!! queue)
    (q/put!! queue :slow)
    (q/take!! queue {:within-ms 300})
    (let [job (take-job! queue)]
      (d/dosync store (q/done! job) (q/put! queue :next {:id :next})))
    (doseq [opts [{} {:replace? true} {:replace? true, :delay-ms day-ms}]]
      (q/offer!! queue :again (assoc opts :id :next)))
    (q/reschedule!! queue :next {:at #inst "2080-01-01"})
    (q/put!! queue :cancelled {:id :cancelled, :delay-ms day-ms})
    (q/reschedule!! queue :cancelled {:delay-ms 1})
    (take-job! queue)
    (dotimes [_ 2] (q/cancel!! queue :cancelled))
    (dotimes [i 5] (q/put!! queue i))
    (refused! :queues/full #(q/put!! queue :excess {:timeout-ms 3000}))
    (q/configure!! queue {:limit {:bytes 100}, :dead :shared-letters})
    (refused! :queues/full #(q/put!! queue :excess {:timeout-ms 3000}))
    (q/dead!! (take-job! queue) "elsewhere"))
  (let [defaults (q/queue store :defaults)]
    (q/put!! defaults 1)
    (q/retry!! (take-job! defaults))
    (dotimes [_ 24] (q/retry!! (take-job! defaults) {:delay-ms 0}))
    (await! "a dead letter" #(do (q/take!! defaults {:timeout-ms 100}) (pos? (long (:dead @defaults)))))))

(defn- backlog!
  "Jobs, TTLs and deadlines that fall due together and compete for the budget of several ticks."
  [store]
  (let [queue (q/queue store :backlog)]
    (put-all! store :timed many {:ttl-ms 1000})
    (doseq [opts [{:delay-ms 1} {:at (in-ms 1000)}]]
      (d/dosync store (dotimes [_ many] (q/put! queue 0 opts))))
    (await-no-keys! store [:timed])
    (await! "the backlog" #(empty? (:jobs (q/jobs queue {:state :delayed, :limit 1}))))
    (dotimes [_ 3] (q/done!! (take-job! queue)))
    (q/purge!! queue)
    (q/delete!! queue)))

(defn- schedules! [store]
  (let [queue (q/queue store :scheduled)
        full  (q/queue store :full {:limit {:count 1}})]
    (q/schedule!! queue :rate 1 {:every-ms 3000})
    (q/schedule!! queue :rate 1 {:every-ms 3000})
    (q/schedule!! queue :offset 2 {:every-ms 7000, :start-at (in-ms 500)})
    (q/schedule!! queue :minutely 3 {:cron "* * * * *", :zone "Asia/Kolkata"})
    (doseq [cron ["@daily" "0 3 29 feb *" "0 0 1 * mon" "30 2 25-31 mar *" "*/7 1-3 25-31 oct *"]]
      (q/schedule!! queue cron 4 {:cron cron, :zone "Europe/Berlin"}))
    ;; More than may wait for a full queue: WAITING_MAX.
    (run! deref (mapv #(q/schedule! full % 5 {:every-ms 1000}) (range 260)))
    (dotimes [_ 3] (q/done!! (take-job! full)))))

(defn- read! [log reader-name n]
  (with-open [reader (q/reader log reader-name)]
    (into [] (take n) reader)
    (q/seen!! reader)))

(defn- logs! [store]
  (doseq [[k opts] {:by-readers nil, :by-age {:keep {:ms 2000}}, :by-count {:keep {:count 3}}
                    :by-size {:keep {:bytes 300}}, :by-week {:keep {:ms (* 7 day-ms)}}}
          :let [log (q/log store k opts)]]
    (dotimes [i 12] (q/append!! log i))
    (when-not opts
      (read! log :fast 10)
      (read! log :slow 1)
      (q/forget!! log :slow)))
  (let [limited (q/log store :limited {:limit {:count 5, :heft 9}, :heft count})]
    (dotimes [_ 3] (q/append!! limited "abc"))
    (refused! :queues/full #(q/append!! limited "abc" {:timeout-ms 3000}))
    (read! limited :reader 2)
    (q/append!! limited "abc"))
  (let [long-log (q/log store :long {:keep {:ms 1000}})]
    (d/dosync store (dotimes [_ many] (q/append! long-log 0)))
    (await! "retention" #(zero? (long (:count @long-log))))
    (q/delete!! long-log))
  (q/configure!! (q/log store :events) {:keep {:count 2}}))

;; --- sessions

(defn- hold!
  "Gives the session of `store` ephemeral keys, a lock, a permit, a place in a wait queue and a job."
  [store owner n]
  (put-all! store owner n {:while-alive? true})
  (kv/put!! store [owner 0] 1 {:keep-ttl? true})
  (kv/put!! store [:fenced owner] 1 {:while (locks/acquire!! store [:lock owner] {:note owner})})
  (locks/acquire!! store :semaphore {:permits 9})
  (locks/acquire! store :contended)
  (d/members store owner)
  (let [queue (q/queue store [:held owner] {:attempts 2})]
    (q/put!! queue owner)
    (take-job! queue)))

(defn- poison!
  "Takes the jobs of a queue whose consumers crash, beside a job of another queue."
  [store]
  (let [other (q/queue store :innocent)]
    (q/put!! other 1)
    (take-job! other))
  (let [queue (q/queue store :poison)]
    (take-job! queue)
    (q/take!! queue {:timeout-ms 500})))

(defn- first-run!
  "Ends in a crash of the server, which a client outlives. Returns that client."
  [root]
  (let [[address] (clusters/free-addresses 1)
        store     (open root "store" {:clients {:listen address}})
        connect   #(kv/connect {:servers [address], :this-server %, :session-ms 1000, :default-command-timeout 120000})]
    (await-version! store)
    (large-jobs! store)
    (transactions! store)
    (ttls! store)
    (job-states! store)
    (logs! store)
    (backlog! store)
    (schedules! store)
    (let [queue (q/queue store :poison {:attempts 3})]
      (dotimes [i 2] (q/put!! queue i)))
    (hold! store :crashed 3)
    (poison! store)
    (with-open [^Closeable client (connect "closed")]
      (hold! client :closed-client many))
    (await-no-keys! store [:closed-client])
    (let [client (connect "lost")]
      (hold! client :lost-client many)
      (expire-during-restart! store)
      (crash! store)
      client)))

(defn- unpartitioned!
  "Continues a log of 0.3.0, which has the commands of cluster version 1."
  [root]
  (continue! root "store" "117fcc5")
  (crash! (first-run! root))
  (let [store (open root "store" nil)]
    (run! #(await-no-keys! store [%]) [:crashed :staggered :lost-client])
    (q/delete!! (q/queue store :full))
    (poison! store)
    (crash! store))
  (let [store (open root "store" nil)]
    (poison! store)
    (crash! store))
  (with-open [store (open root "store" nil)]
    (let [poison (q/queue store :poison), scheduled (q/queue store :scheduled)]
      (await! "the poison job's dead letter" #(do (some-> (q/take!! poison {:timeout-ms 500}) q/done!!)
                                                  (pos? (long (:dead @poison)))))
      (await! "a cron job" #(some (every-pred :last (comp #{:minutely} :id)) (q/schedules scheduled)))
      (q/unschedule!! scheduled :rate))
    (hold! store :closed 3)))

(defn- partitioned!
  "Splits a store with TTLs, ephemeral keys and a declared prefix, and commits across its partitions."
  [root]
  (with-open [store (open root "split" nil)]
    (doseq [k [:a :m :z]]
      (kv/txn!! store {:then [[:declare [k]] [:put [k :plain] 1] [:put [k :owned] 1 {:while-alive? true}]
                              [:put [k :ttl] 1 {:ttl-ms 8000}] [:put [k :date] 1 {:expires-at (in-ms 8000)}]]}))
    (kv/split!! store [:m] {:force? true, :replicas 1})
    (kv/split!! store [:z])
    (doseq [guard [[:exists [:a :plain]] [:absent [:z :plain]]]]
      (kv/txn!! store {:if   [guard]
                       :then [[:add [:a :plain] -1] [:add [:m :plain] 1] [:put [:z :new] 1 {:ttl-ms 1}]]
                       :else [[:get [:m :plain]] [:delete [:z :plain]]]}))
    (kv/put!! store [:z :text] "text")
    (refused! :data/no-number #(kv/txn!! store {:then [[:put [:a :aborted] 1] [:add [:z :text] 1]]}))
    (with-open [^Closeable grant (locks/acquire!! store :lock)]
      (kv/put!! store [:z :fenced] 1 {:while grant}))
    (let [queue (q/queue store :jobs), total (d/atom store [:z :total] 0)]
      (q/put!! queue 5)
      (let [job (take-job! queue)]
        (d/dosync store (swap! total + @job) (q/done! job))))
    (doseq [k [:a :m :z], expiry [:ttl :date]]
      (await-no-keys! store [k expiry]))))

(defn- job-control!
  "Continues a log of 0.4.0 with the commands of cluster version 3."
  [root]
  (continue! root "jobs" "ee33839b")
  (let [[port] (clusters/free-ports 1)
        store  (open root "jobs" {:clients {:listen (str "127.0.0.1:" port)}})]
    (await-version! store)
    (jobs/job-control! store)
    (jobs/distant-client! port)
    (jobs/hold-jobs! store)
    (crash! store))
  (with-open [store (open root "jobs" nil)]
    (jobs/finish-held-jobs! store))
  (with-open [store (open root "jobs" {:quota-bytes 1024})]
    (jobs/refusals! store)))

(defn- limited-ticks!
  "Continues a log of 0.5.0 with the ticks of cluster version 4, in which schedules compete for the room that is left."
  [root]
  (continue! root "limited" "6316fbe6")
  (with-open [store (open root "limited" nil)]
    (await-version! store)
    (doseq [size [10 3000 40000]]
      (q/schedule!! (q/queue store :scheduled) size (byte-array size) {:every-ms 1000})))
  (with-open [store (open root "limited" {:quota-bytes 300000})]
    (let [queue (q/queue store :scheduled)]
      (dotimes [_ 2]
        (await! "the quota" #(= :raft/no-space (clusters/error-of (kv/put!! store :probe 1))))
        ;; Ticks without room pass meanwhile.
        (Thread/sleep 3000)
        (q/purge!! queue)
        (await! "the schedules to resume" #(< 3 (long (:count @queue))))))))

(defn -main
  "Writes the data directories `store`, `split`, `jobs` and `limited` to `root`."
  [root]
  (let [others (future (partitioned! root) (job-control! root) (limited-ticks! root))]
    (unpartitioned! root)
    @others)
  (shutdown-agents))
