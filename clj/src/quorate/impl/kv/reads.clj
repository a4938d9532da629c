(ns quorate.impl.kv.reads
  "The reads of `quorate.kv`, whose options are already validated."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.kv.calls :refer [coder-of deadline proceed! runtime until]]
            [quorate.impl.node :as node])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn- read! ^Answer [store operation request opts decode]
  (let [rt (runtime store)]
    (node/request! rt abi/kind-read operation request (node/timeout-of rt opts) decode)))

(defn- decode-get [coder k payload]
  (when-let [found (read/get-answer kv-op/encoded payload)]
    (assoc found :value (kv-op/value-at coder k (:value found) nil))))

(defn get-with [store coder k opts]
  (read! store :get (read/get-request coder (node/consistency-of opts) k) opts #(decode-get coder k %)))

(defn- inline?
  "Whether a get may run on this thread, where neither a timeout nor an interrupt could end it."
  [rt opts]
  (and (identical? :local (:consistency opts))
       (nil? (:timeout-ms opts))
       (not (node/closed? rt))
       (not (.isInterrupted (Thread/currentThread)))))

(defn await-get
  "The result of [[get-with]], read on this thread if possible. Futures never take this shortcut: their callers must
  not wait for the disk, and a loop of callbacks on completed futures would overflow the stack."
  [store coder k opts]
  (let [rt             (runtime store)
        request        (read/get-request coder (node/consistency-of opts) k)
        ^bytes payload (when (inline? rt opts) (node/control rt abi/op-try-read request))]
    (if (and payload (pos? (alength payload)))
      (decode-get coder k payload)
      @(read! store :get request opts #(decode-get coder k %)))))

(defn ttl-with [store coder k opts]
  (read! store :ttl (read/ttl-request coder (node/consistency-of opts) k) opts read/ttl-answer))

(defn- declaration [{^bytes prefix :key, totals :value}]
  (merge (if (= kv-op/raw-space (first prefix))
           {:prefix (kv-op/key-of kv-op/raw prefix), :raw? true}
           {:prefix (split-keys/readable (split-keys/hex prefix))})
         (select-keys totals [:count :bytes])))

(defn- declared-step! [store opts ^Answer out deadline-ns found after]
  (proceed! out
            (read! store :declared (read/declared-request (node/consistency-of opts) (byte-array 0) after 0)
                   (until deadline-ns opts) read/declared-answer)
            (fn [page]
              (let [found (into found (map declaration) (:entries page))]
                (if (:next page)
                  (declared-step! store opts out deadline-ns found (:next page))
                  (.complete out found))))))

(def ^:private ^:const scan-limit 1000)

(defn scan-with [store coder prefix opts]
  (let [request (read/scan-request coder (node/consistency-of opts) prefix (merge {:limit scan-limit} opts))
        others  (kv-op/others coder prefix)]
    (read! store :scan request opts
           (fn [payload] (read/scan-answer coder (:keys-only? opts) others payload)))))

(defn key-after
  "A future of the first key that begins with `prefix` and follows `after`, or of nil. All three are encoded."
  [store prefix after opts]
  (read! store :scan
         (read/scan-request kv-op/encoded (node/consistency-of opts) prefix {:after after, :limit 1, :keys-only? true})
         opts #(:key (first (:entries (read/scan-answer kv-op/encoded true %))))))

(defn declared [store opts]
  (let [out (node/answer (runtime store))]
    (declared-step! store opts out (deadline store opts) [] nil)
    out))

(defn count-keys [store prefix opts]
  (let [coder       (coder-of store)
        consistency (node/consistency-of opts)
        deadline-ns (deadline store opts)
        ask         (fn [request] (read! store :count request (until deadline-ns opts) read/count-answer))
        all         (read/count-request coder consistency prefix)]
    (if-let [others (kv-op/others coder prefix)]
      (let [out (node/answer (runtime store))]
        ;; One after the other, since the engine counts only a few prefixes at a time.
        (proceed! out (ask (read/count-bytes-request consistency others))
                  (fn [n]
                    (proceed! out (ask all)
                              (fn [m] (.complete out (max 0 (- (long m) (long n))))))))
        out)
      (ask all))))
