(ns quorate.printing-test
  "Every handle can be printed in every way and at any time, without waiting for the cluster or showing a token."
  (:require [clojure.java.io :as io]
            [clojure.pprint :as pprint]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.data :as d]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.ref :as ref]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.ring :as ring]
            [quorate.test :as qt])
  (:import (clojure.lang IDeref IRecord IReduceInit Seqable)
           (java.io Closeable File)
           (java.lang AutoCloseable)
           (java.util.concurrent.locks Lock)))

(set! *warn-on-reflection* true)

(def ^:private token "a-token-that-must-not-be-shown")

(def ^:private forever-ms "A printer that waits for the cluster outlasts the test." 3600000)

(def ^:private ^:dynamic *writing?* "A write checks that its value can be read back." false)

(def ^:private config
  {:default-command-timeout forever-ms
   :readers                 {'test/broken (fn [_] (when-not *writing?* (throw (ex-info "Obsolete" {}))))}
   :clients                 {:tokens [{:token token, :name "all", :admin? true}]}})

(def ^:private printers
  {:str        str
   :pr         pr-str
   :print      print-str
   :with-meta  #(binding [*print-meta* true] (pr-str %))
   :pprint     #(with-out-str (pprint/pprint %))
   :as-code    #(with-out-str (pprint/with-pprint-dispatch pprint/code-dispatch (pprint/pprint %)))
   ;; Only some types support it.
   :print-dup  #(try (binding [*print-dup* true] (pr-str %)) (catch IllegalArgumentException _ ""))})

(defn- evict!
  "Makes a `deref` of the closed reference load it again."
  [store closed]
  (is (handle/evict-unused! (cache/of (:quorate.raft/runtime store))
                            (handle/last-source (first (ref/handle-of closed))))))

(defn- handles [store name]
  (let [queue (doto (q/queue store name) (q/put!! 1))
        log   (q/log store name)
        entry (kv/put! store :key 1)]
    @entry
    (binding [*writing?* true]
      (kv/put!! store [:broken 1] (tagged-literal 'test/broken 1)))
    {:store   store
     :raw     (kv/raw store)
     :node    (:node store)
     :state   (raft/raft-state store)
     :answer  entry
     :entries (kv/entries store nil)
     :cursor  (.iterator ^Iterable (kv/entries store nil))
     :atom    (d/atom store :atom {:a 1})
     :closed  (with-open [^Closeable closed (d/atom store :closed 1)] closed)
     :map     (d/map store :map)
     :broken  [(d/atom store [:broken 1]) (d/map store :broken)]
     :set     (d/set store :set)
     :members (d/members store nil)
     :feed    (d/changes (d/atom store :atom))
     :grant   (l/acquire!! store name)
     :claim   (l/acquire! store name)
     :lock    (l/fenced-lock store :lock)
     :leader  (l/leader store name)
     :lead    (l/lead! store :role (fn [_] @(promise)))
     :queue   queue
     :job     (q/take!! queue)
     :workers (q/work! (q/queue store :idle) identity)
     :log     log
     :reader  (q/reader log :r)}))

(defn- problems
  "What goes wrong in printing the `system` map, or any of its values."
  [system]
  (let [found (future
                (vec (for [[what x]    (conj system [:system system])
                           [how print] printers
                           :let        [text (try (print x) (catch Throwable t t))]
                           :when       (or (not (string? text)) (str/includes? text token))]
                       [what how (if (string? text) :shows-the-token (str text))])))]
    (try (deref found 120000 :blocked)
         (finally (future-cancel found)))))

(defn- handle-types
  "The types of the library and the embedded server that can be closed, dereferenced, locked or traversed."
  []
  (for [^File file    (file-seq (io/file "clj"))
        :let          [[_ path] (re-matches #"clj/(?:src|server)/(quorate/(?!load|tools|cli).*)\.clj" (str file))]
        :when         path
        [_ type-name] (re-seq #"(?m)^\(def(?:type|record)(?:-once)? (?:\^\S+ )*(\w+)" (slurp file))
        :let          [_    (require (symbol (str/escape path {\/ \., \_ \-})))
                       type (clojure.lang.RT/classForName (str (str/replace path "/" ".") "." type-name))]
        :when         (some #(isa? type %) (cond-> [AutoCloseable IDeref IReduceInit Lock]
                                             (not (isa? type IRecord)) (conj Seqable Iterable)))]
    type))

(deftest every-handle-prints-while-the-cluster-is-up-down-or-closed
  (let [system (with-open [cluster (qt/cluster 1 config)]
                 (let [member (qt/node cluster "a")
                       client (qt/client cluster {:token token})
                       system (merge (update-keys (handles member :member) #(vector :member %))
                                     (update-keys (handles client :client) #(vector :client %))
                                     {:cluster cluster
                                      :history (raft/history member)
                                      :server  (ring/serve member {:port 0, :admin-token token})})]
                   (is (< 10 (count (handle-types))))
                   (is (= [] (remove (set (map class (vals system))) (handle-types)))
                       "Add an instance of each new handle to this test.")
                   (is (= [] (problems system)))
                   (is (= "[#<Ref@: {:a 1}> #<quorate.queues/Queue :client>]\n"
                          (str/replace ((:pprint printers) (mapv #(system [:client %]) [:atom :queue])) #"@\w+" "@")))
                   (evict! client (system [:client :closed]))
                   (qt/pause! cluster "a")
                   (is (= [] (problems system)) "in an outage")
                   (qt/resume! cluster "a")
                   system))]
    (is (= [] (problems system)) "after closing")))
