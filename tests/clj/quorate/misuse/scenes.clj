(ns quorate.misuse.scenes
  "What a store contains while `quorate.misuse.check` calls an operation, and what the call did to it. A scene always
  has a few keys. Its other parts are built when they are first asked for, each with a bystander that a call which is
  too wide would touch."
  (:require [clojure.string :as str]
            [clojure.walk :as walk]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q])
  (:import (java.lang AutoCloseable)))

(set! *warn-on-reflection* true)

(def value "The value of every key, job and entry." (.getBytes "v"))

(defmulti build "Creates the `part`, a keyword in the namespace `scene`." (fn [part _scene] part))

(defn the
  "The `part` of `scene`."
  [{:keys [parts] :as scene} part]
  (or (get @parts part)
      (let [built (build part scene)]
        (swap! parts assoc part built)
        built)))

(defn resolved
  "`x`, with each name of a part replaced by that part."
  [scene x]
  (walk/postwalk #(if (and (keyword? %) (= "scene" (namespace %))) (the scene %) %) x))

(defn- filled [queue ids]
  (run! deref (mapv #(q/put! queue value {:id %}) ids))
  queue)

(defn- taken [queue]
  (or (q/take!! queue {:timeout-ms 20000}) (throw (AssertionError. "The scene has no job to take."))))

(defn- bury! [queue]
  (dotimes [_ 2] (q/dead!! (taken queue) "why")))

(defmethod build :scene/store [_ {:keys [store]}] (assoc store :own? false))
(defmethod build :scene/counter [_ {:keys [store]}] (d/atom store "n"))
(defmethod build :scene/map [_ {:keys [store]}] (d/map store "m"))
(defmethod build :scene/grant [_ {:keys [store]}] (locks/acquire!! store "held"))
(defmethod build :scene/idle-queue [_ {:keys [store]}] (q/queue store "idle"))
(defmethod build :scene/queue [_ {:keys [store]}] (filled (q/queue store "q" {:attempts 9}) ["j" "other"]))
(defmethod build :scene/job [_ scene] (taken (the scene :scene/queue)))
(defmethod build :scene/buried [_ scene] (doto (the scene :scene/queue) bury!))
(defmethod build :scene/buried-twice [_ scene] (doto (q/dead-letters (the scene :scene/buried)) bury!))
(defmethod build :scene/letter-id [_ scene] (-> (the scene :scene/buried) q/dead-letters q/jobs :jobs first :id))

(defmethod build :scene/scheduled [_ {:keys [store]}]
  (let [queue (q/queue store "q")]
    (run! deref (mapv #(q/schedule! queue % value {:cron "@yearly"}) ["s" "other"]))
    queue))

(defmethod build :scene/log [_ {:keys [store]}]
  (let [log (q/log store "l" {:keep {:count 9}})]
    (run! deref (mapv (fn [_] (q/append! log value)) (range 3)))
    log))

(defmethod build :scene/read-log [_ scene]
  (let [log (the scene :scene/log)]
    (doseq [reader-name ["r" "other"]]
      (with-open [reader (q/reader log reader-name {:auto-commit? false})]
        (first reader)
        (q/seen!! reader)))
    log))

(defmethod build :scene/reader [_ scene] (q/reader (the scene :scene/log) "r" {:auto-commit? false, :offsets? true}))
(defmethod build :scene/entry [_ scene] (first (the scene :scene/reader)))

;; ----------------------------------------------------------------------------------------------------- effects

(defn reserved?
  "True for the keys of locks, queues and logs."
  [k]
  (and (vector? k) (keyword? (first k)) (str/starts-with? (str (first k)) ":quorate.")))

(defn- volatile-key?
  "The keys of workers, members and most locks come and go in the background."
  [k]
  (and (vector? k)
       (case (first k)
         (:quorate.queues/worker :quorate/members) true
         :quorate.locks/line                       (not= "held" (second k))
         false)))

(defn contents
  "The revision of each key, in order. A raw one is `{:raw key}`."
  [{:keys [store]}]
  (let [[typed raw] (mapv #(kv/scan % nil {:keys-only? true}) [store (kv/raw store)])
        printable   (fn [k] (walk/postwalk #(if (bytes? %) (vec %) %) k))]
    (-> []
        (into (comp (map (juxt (comp printable :key) :mod-revision)) (remove (comp volatile-key? first)))
              (:entries @typed))
        (into (for [{k :key, revision :mod-revision} (:entries @raw)
                    ;; It marks the last change of any token, and outlives each scene.
                    :when (not= "_tokens" k)]
                [{:raw k} revision])))))

(defn- labels
  "A name for each key that is the same in every scene, unlike the revisions and times in those of jobs."
  [ks]
  (into {} (for [[shape alike] (group-by (fn [k] (walk/postwalk #(if (or (int? %) (uuid? %)) '_ %) k)) ks)
                 [i k]         (map-indexed vector alike)]
             [k [shape i]])))

(defn effect
  "The keys of the [[contents]] `before` that are `:touched`, and the number of those `:added`."
  [before after]
  (let [now (into {} after), label (labels (map first before))]
    {:touched (set (for [[k revision] before :when (not= revision (now k))] (label k)))
     :added   (count (remove label (keys now)))}))

(defn close!
  "Closes `x` if it can be closed."
  [x]
  (when (instance? AutoCloseable x)
    (.close ^AutoCloseable x)))

(defn renewed
  "A new scene in place of `scene`."
  [{:keys [store parts] :as scene}]
  (run! close! (some-> parts deref (dissoc :scene/java) vals))
  (let [ks (map first (contents scene))]
    (when (some reserved? ks)
      (run! #(q/delete!! (q/queue store %)) (q/queues store))
      (run! #(q/delete!! (q/log store %)) (q/logs store))))
  (run! deref [(kv/delete-range! store nil)
               (kv/delete-range! store [:quorate.locks/line "held"])
               (kv/txn! store {:then (into [[:put "n" 1] [:put ["s" "k"] true] [:put ["s" "other"] true]]
                                           (map #(vector :put % value))
                                           ["k" "other" ["m" "k"] ["m" "other"] [:e 1] [:e 2]])})
               (kv/delete-range! (kv/raw store) nil)
               (kv/delete-range! (kv/raw store) "_tokens/")
               (kv/txn! (kv/raw store) {:then [[:put "k" value] [:put "other" value]]})])
  (assoc scene :parts (atom {})))
