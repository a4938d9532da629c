(ns quorate.impl.queues.storage.layout
  "Where a queue keeps its jobs, and how to read them; see also `quorate.impl.queues.storage.entries`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.dead-letter :as dead-letter]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.reloadable :refer [defrecord-once]])
  (:import (java.nio ByteBuffer ByteOrder)
           (java.util Arrays Base64)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const header-bytes "See [[codec/numbers]]." 29)
(def ^:private ^:const epoch-ms-min "Where a job has its times, 0.3.0 stored running sums." 1000000000000)
(def ^:private ^:const default-jitter 0.2)

(def ^:private ready-element (entries/element-bytes :ready))
(def ^:private held-element (entries/element-bytes :held))
(def ^:private delayed-element (entries/element-bytes :later))
(def ^:private blocked-element (entries/element-bytes "blocked"))
(def ^:private successor-element (entries/element-bytes "successor"))
(def ^:private keyword-tag (Arrays/copyOf ^bytes ready-element 1))
(def ^:private integer-tag (Arrays/copyOf (entries/element-bytes 0) 1))

(defn key-at ^bytes [prefix suffix]
  (entries/replace-prefix suffix entries/no-bytes prefix))

(defn suffix-of ^bytes [prefix k]
  (entries/replace-prefix k prefix entries/no-bytes))

;; Every job reads these fields many times, and a map of this size is a slow hash map.
(defrecord-once Target [rt kind name timeout-ms id prefix element options-key types options options-bytes all ready
                        delayed held blocked successors])

(defn target
  "A [[catalog/target]] with the prefixes of its `:ready`, `:delayed` and `:held` jobs, of `:all` of those, and of its
  `:blocked` jobs and `:successors`."
  [rt queue-name timeout-ms opts]
  (let [{:keys [prefix] :as target} (catalog/target rt :queue queue-name timeout-ms)]
    (assoc (map->Target target)
           :types         (:types rt)
           :options       (catalog/storable opts)
           :options-bytes (catalog/options-bytes opts)
           :all           (key-at prefix keyword-tag)
           :ready         (key-at prefix ready-element)
           :delayed       (key-at prefix delayed-element)
           :held          (key-at prefix held-element)
           :blocked       (key-at prefix blocked-element)
           :successors    (key-at prefix successor-element))))

(defn default-dead-name [queue]
  [(:name queue) :dead])

(defn sibling
  "The queue `queue-name` in the same store."
  [{:keys [rt timeout-ms]} queue-name]
  (target rt queue-name timeout-ms nil))

(defn with-defaults
  "The stored `opts`, and what the engine uses in place of the others from cluster version 5 on."
  [queue opts]
  (merge {:retry-ms catalog/default-retry-ms, :retry-jitter default-jitter, :dead (default-dead-name queue)}
         (when-not (:attempts opts) {:attempts catalog/default-attempts, :default-attempts? true})
         opts))

(defn options!
  "A future of the options in effect."
  ^Answer [queue consistency]
  (futures/then (catalog/options! queue consistency) #(with-defaults queue %)))

(defn id-key ^bytes [queue id]
  (entries/key-bytes (queue-keys/job-id (:name queue) id)))

(defn details-key
  "The key of the details of the job at `position`, which stays the same when the job moves."
  ^bytes [queue [_ _ & given :as position]]
  (entries/key-bytes (apply queue-keys/job-details (:name queue)
                            (or given [(dead-letter/job-id position) :generated]))))

(defn ordered-prefix
  "The prefix of the index of the jobs with the encoded `ordering` key."
  ^bytes [queue ordering]
  (key-at (entries/prefix-bytes (queue-keys/ordered (:name queue))) ordering))

(defn head-key ^bytes [queue ordering]
  (key-at (ordered-prefix queue ordering) (entries/key-suffix [])))

(defn places-under
  "The prefix of the keys that continue `prefix` with a place."
  ^bytes [prefix]
  (key-at prefix integer-tag))

(defn generated-place
  "The place of the job whose generated id is `id`, or nil if `id` does not have that form."
  [id]
  (cond
    (pos-int? id)
    (entries/key-suffix [id 0])

    (and (instance? java.util.List id) (= 2 (count id)) (every? pos-int? id))
    (entries/key-suffix id)))

(defn locate
  "The `:state`, `:position` and `:place` of the job with the key `k`."
  [queue k]
  (let [[stored & position] (entries/position-of k (:prefix queue))
        state               (case stored :later :delayed, "blocked" :blocked, stored)]
    {:state state, :position position, :place (suffix-of (get queue state) k)}))

(defn attempts
  "The attempts counted in a job's stored `value`. The top two bits are the engine's flags."
  ^long [value]
  (bit-and (long (nth (codec/numbers value) 0 0)) 0x3fffffff))

(defn header
  "What else the header of a job's stored `value` records, each nil if unknown: `:due-ms`, and the `:claimed-ms` and
  `:node` of its last claim. `:unsettled?` says that this claim was not settled, and `:suspect?` that the one before it
  was not either."
  [^bytes value]
  (when-let [[_ due-ms node claimed-ms] (codec/numbers value)]
    (let [flags   (.getInt (.order (ByteBuffer/wrap value) ByteOrder/LITTLE_ENDIAN) 1)
          time-of #(when (<= epoch-ms-min (long %)) %)]
      {:due-ms     (time-of due-ms)
       :claimed-ms (time-of claimed-ms)
       :node       (when (and (time-of claimed-ms) (not= 0 node)) node)
       :unsettled? (bit-test flags 31)
       :suspect?   (bit-test flags 30)})))

(defn letter?
  "True if a job's stored `value` is a dead letter in the engine's format."
  [^bytes value]
  (let [start (if (codec/numbers value) header-bytes 0)]
    (and (< start (alength value)) (== dead-letter/format-byte (aget value start)))))

(defn payload
  "A job's stored `value` without its header."
  ^bytes [^bytes value]
  (if (codec/numbers value) (Arrays/copyOfRange value header-bytes (alength value)) value))

(defn bytes->text [bytes]
  (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) bytes))

(defn text->bytes
  "Decodes the URL-safe [[bytes->text]], or returns nil."
  [text]
  (when (string? text)
    (try
      (.decode (Base64/getUrlDecoder) ^String text)
      (catch IllegalArgumentException _ nil))))

;; -------------------------------------------------------------------------------------------------------- reads

(defn read!
  "A future of the entry at `k`. For a missing key, it has only the store's `:revision`."
  ^Answer [{:keys [rt timeout-ms]} consistency k]
  (entries/ask! rt (read/get-request encoded/coder (wire/consistencies consistency) k) timeout-ms
                #(or (read/get-answer encoded/coder %) {:revision (.getLong (wire/buffer %))})))

(defn count! ^Answer [{:keys [rt timeout-ms]} consistency prefix]
  (entries/ask! rt (read/count-request encoded/coder (wire/consistencies consistency) prefix) timeout-ms
                read/count-answer))

(defn page!
  "A future of one page under `prefix`; see [[kv-read/scan-answer]]."
  ^Answer [{:keys [rt timeout-ms]} consistency prefix {:keys [after keys-only?] :as opts}]
  (entries/ask! rt
                (read/scan-request encoded/coder (wire/consistencies consistency) prefix
                                    (cond-> (merge {:limit 1024} opts) (nil? after) (dissoc :after)))
                timeout-ms
                #(read/scan-answer encoded/coder keys-only? %)))

(defn reduce-pages!
  "A future of reducing the pages under `prefix` with `(f acc entries)`, which may return a future."
  ^Answer [queue consistency prefix opts f init]
  (futures/iterate! (fn [[acc after]]
                      (let [page (page! queue consistency prefix (assoc opts :after after))]
                        (-> page
                            (futures/then #(f acc (:entries %)))
                            (futures/then #(if (and (:next @page) (not (reduced? %)))
                                             [% (:next @page)]
                                             (ensure-reduced %))))))
                    [init nil]))
