(ns bench.ycsb.bindings
  "YCSB bindings for Quorate's Java client and jetcd. A record has one field, whose bytes are the stored value.
  Both clients read linearizably by default."
  (:import (io.etcd.jetcd ByteSequence Client KV KeyValue)
           (io.etcd.jetcd.kv GetResponse)
           (io.etcd.jetcd.options GetOption OptionsUtil)
           (java.net URI)
           (java.time Duration)
           (java.util HashMap List Map Optional)
           (java.util.concurrent Future TimeUnit)
           (quorate.java Entry KvStore Prefix PutOption Quorate ScanPage Written)
           (site.ycsb ByteArrayByteIterator ByteIterator DB Status)))

(set! *warn-on-reflection* true)

(def ^:private ^:const timeout-ms 60000)
(def ^:private field "field0")

(defn- wait [^Future future]
  (.get future timeout-ms TimeUnit/MILLISECONDS))

(defn- just-before
  "Sorts between `k` and every smaller key. YCSB's keys end in digits."
  [^String k]
  (let [end (dec (count k))]
    (str (subs k 0 end) (char (dec (int (.charAt k end)))) "~")))

(defn- quorate-scan [^KvStore store from n]
  (loop [found [], after (just-before from)]
    (let [^ScanPage page (wait (.scan store Prefix/ALL after (int (- n (count found)))))
          found          (into found (map (fn [^Entry entry] [(.key entry) (.value entry)])) (.entries page))]
      (if (and (.more page) (< (count found) n))
        (recur found (.next page))
        found))))

(defn quorate [address]
  (let [store (-> (Quorate/connect (into-array String [address]))
                  (.connectTimeout (Duration/ofMillis timeout-ms))
                  (.set "default-command-timeout" timeout-ms)
                  .open)
        none  (make-array PutOption 0)]
    {:put  #(.succeeded ^Written (wait (.put store %1 %2 none)))
     :get  #(some-> ^Entry (.orElse ^Optional (wait (.get store %)) nil) .value)
     :scan (partial quorate-scan store)}))

(defn- etcd-key ^ByteSequence [^String k]
  (ByteSequence/from (.getBytes k)))

(defn- etcd-scan
  "etcd counts all keys in a range, whatever the limit, so an open-ended scan would walk half of its index. This asks
  for the keys that share three digits with `from`, and widens the range only if they are too few."
  [^KV store from n]
  (loop [found [], start (etcd-key from), digits 3]
    (let [end     (OptionsUtil/prefixEndOf (etcd-key (subs from 0 (+ (count "user") digits))))
          options (-> (GetOption/builder) (.withRange end) (.withLimit (- n (count found))) .build)
          found   (into found
                        (map (fn [^KeyValue entry] [(str (.getKey entry)) (.getBytes (.getValue entry))]))
                        (.getKvs ^GetResponse (wait (.get store start options))))]
      (if (and (pos? digits) (< (count found) n))
        (recur found end (dec digits))
        found))))

(defn etcd [address]
  (let [^Iterable endpoints [(URI. (str "http://" address))]
        store (-> (Client/builder) (.endpoints endpoints) .build .getKVClient)]
    {:put  #(wait (.put store (etcd-key %1) (ByteSequence/from ^bytes %2)))
     :get  #(some-> ^KeyValue (first (.getKvs ^GetResponse (wait (.get store (etcd-key %))))) .getValue .getBytes)
     :scan (partial etcd-scan store)}))

(defn db
  "The YCSB database for a client. Checks what it reads, and passes exceptions to `failed!`."
  [client record-bytes failed!]
  (let [status (fn [f]
                 (try (if (f) Status/OK Status/UNEXPECTED_STATE)
                      (catch Exception e
                        (failed! e)
                        Status/ERROR)))
        fill!  (fn [^Map record ^bytes value]
                 (when (and value (== record-bytes (alength value)))
                   (doto record (.put field (ByteArrayByteIterator. value)))))
        write  (fn [k record] (status #((:put client) k (.toArray ^ByteIterator (get record field)))))]
    (proxy [DB] []
      (insert [_table k record] (write k record))
      (update [_table k record] (write k record))
      (read [_table k _fields record] (status #(fill! record ((:get client) k))))
      (scan [_table k n _fields ^List records]
        (status #(let [found ((:scan client) k n)]
                   (and (= k (ffirst found))
                        (every? (fn [[_ value]] (some->> (fill! (HashMap.) value) (.add records))) found)))))
      (delete [_table _k] Status/NOT_IMPLEMENTED))))
