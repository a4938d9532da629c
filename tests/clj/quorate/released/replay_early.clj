(ns quorate.released.replay-early
  "Writes the Raft logs of 0.2.0 and 0.3.0 that native/engine/tests/released.rs replays. It must load on both; later
  releases have `quorate.released.replay-store`."
  (:require [clojure.java.io :as io]
            [quorate.kv :as kv]))

(set! *warn-on-reflection* true)

(defn- call
  "Calls a function that 0.2.0 lacks."
  [f & args]
  (apply (requiring-resolve f) args))

(defn- await! [what f]
  (or (some (fn [_] (Thread/sleep 200) (f)) (range 600))
      (throw (ex-info (str "Timed out waiting for " what ".") {}))))

(defn- open [root]
  (kv/open {:this-server "a", :servers ["a"], :log-directory (io/file root "store"), :log-bytes 1048576
            :default-command-timeout 120000}))

(defn- writes!
  "The commands of cluster version 0."
  [store]
  (run! deref (mapv #(kv/put! store [:user %] {:name (str "user " %)}) (range 50)))
  (let [revision (:revision (kv/put!! store "text" "a"))]
    (doseq [guard [[:exists "text"] [:absent "text"] [:value "text" "a"] [:value "text" "b"] [:value "none" 1]
                   [:mod-revision "text" revision] [:mod-revision "text" 1] [:create-revision "text" revision]]]
      (kv/txn!! store {:if [guard], :then [[:put :passed guard] [:delete :failed]], :else [[:put :failed guard]]})))
  (doseq [opts [{:if-absent? true} {:if-exists? true} {:if-revision 1}]]
    (kv/put!! store :conditional 1 opts))
  (kv/cas!! store "text" "a" (byte-array 2000))
  (dotimes [_ 2] (kv/delete!! store [:user 7]))
  @(kv/raw-put! store (byte-array [0 -1]) (byte-array 3))
  @(kv/raw-delete! store (byte-array [0 -1])))

(defn- ttls! [store]
  (dotimes [i 10] (kv/put!! store [:short i] i {:ttl-ms (* 300 (inc i))}))
  (kv/put!! store [:short 0] 0 {:ttl-ms 3000})
  (kv/put!! store :permanent 1 {:ttl-ms 1000})
  (kv/put!! store :permanent 2)
  (kv/put!! store :pending 1 {:ttl-ms 86400000})
  (await! "the keys to expire" #(zero? (kv/count-keys!! store [:short]))))

(defn- transactions! [store]
  (let [revision (:revision (kv/put!! store :mark 1))]
    (dotimes [_ 2]
      (kv/txn!! store {:if   [[:unchanged [:list] revision]]
                       :then [[:declare [:list]] [:append [:list] 1] [:add :count 1] [:get :count]]
                       :else [[:add :count -2] [:get "none"]]}))))

(defn- jobs! [store]
  (let [queue (call 'quorate.queues/queue store :jobs {:attempts 2, :retry-ms 200, :limit {:count 9}})
        put!  #(call 'quorate.queues/put!! queue %1 %2)
        take! #(or (call 'quorate.queues/take!! queue {:timeout-ms 120000}) (throw (ex-info "No job arrived." {})))]
    (dotimes [_ 2] (put! :failing {:id :failing}))
    (dotimes [_ 2] (call 'quorate.queues/retry!! (take!)))
    (put! :delayed {:delay-ms 500})
    (.close ^java.io.Closeable (take!))
    (call 'quorate.queues/done!! (take!))
    (put! :broken nil)
    (call 'quorate.queues/dead!! (take!) "no address")
    (put! :later {:delay-ms 86400000})
    (put! :held nil)
    (take!)))

(defn- logs! [store]
  (doseq [[k opts] {:by-readers {:limit {:count 99, :heft 999}, :heft identity}, :by-count {:keep {:count 3}}}
          :let [log (call 'quorate.queues/log store k opts)]]
    (dotimes [i 12] (call 'quorate.queues/append!! log i))
    (when (= :by-readers k)
      (with-open [^java.io.Closeable reader (call 'quorate.queues/reader log :billing)]
        (into [] (take 9) reader)
        @(call 'quorate.queues/seen! reader)))
    (await! "retention" #(<= (:count @log) 4))))

(defn- session! [store]
  (kv/put!! store :alive 1 {:while-alive? true})
  (kv/put!! store :fenced 1 {:while (call 'quorate.locks/acquire!! store :lock)})
  (call 'quorate.locks/acquire!! store :semaphore {:permits 2}))

(defn -main
  "Writes the data directory `store` to `root`, with one restart."
  [root]
  (let [version-1? (io/resource "quorate/queues.clj")
        store      (open root)]
    (writes! store)
    (when version-1?
      (doto store ttls! transactions! jobs! logs! session!)
      (kv/put!! store [:short :restart] 1 {:ttl-ms 2000}))
    (kv/close store))
  (let [store (open root)]
    (await! "the key to expire" #(zero? (kv/count-keys!! store [:short])))
    (writes! store)
    (kv/close store))
  (shutdown-agents))
