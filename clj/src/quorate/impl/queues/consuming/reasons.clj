(ns quorate.impl.queues.consuming.reasons
  "Why a job failed, as it is stored with the job or its dead letter.

  The reason for an exception is its class and message. A stack trace precedes that as a discarded EDN form,
  `#_\"trace\" \"reason\"`, so that clients of every release read the same reason."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.dead-letter :as dead-letter]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.storage.layout :as layout])
  (:import (java.nio.charset StandardCharsets)
           (java.util Arrays)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const summary-chars-max 8192)
(def ^:private ^:const trace-chars-max 8192)
(def ^:private ^:const traced-letters-max "Of one dead-letter queue." 100)
(def ^:private ^:const causes-max "Of a longer chain, a trace has the first ones and the root cause." 4)
(def ^:private ^:const chain-max "Ends a chain of causes that is a cycle." 100)

(def ^:private traced "How a reason with a stack trace begins." (byte-array (map int [codec/format-edn \# \_ \"])))

(defn- shortened
  "The round trip replaces unpaired surrogates, which cannot be stored."
  [text ^long chars-max]
  (String. (.getBytes (subs text 0 (min (count text) chars-max)) StandardCharsets/UTF_8) StandardCharsets/UTF_8))

(defn summary
  "The reason for `failure` without a stack trace."
  [^Throwable failure]
  (shortened (str (.getName (class failure)) (some->> (ex-message failure) (str ": "))) summary-chars-max))

(defn- section
  "The heading of `failure`, and as many of its frames as fit into `chars-max`."
  [^long chars-max prefix ^Throwable failure]
  (reduce (fn [text frame]
            (let [longer (str text "\tat " frame "\n")]
              (if (< chars-max (count longer)) (reduced text) longer)))
          (str prefix (shortened (summary failure) (quot chars-max 2)) "\n")
          (.getStackTrace failure)))

(defn- trace
  "Each cause has an equal share, because the usual format would spend it all on the outermost exception."
  [failure]
  (let [chain (into [] (comp (take-while some?) (take chain-max) (distinct)) (iterate ex-cause failure))
        shown (if (< causes-max (count chain)) (conj (subvec chain 0 (dec causes-max)) (peek chain)) chain)
        share (quot trace-chars-max (count shown))]
    (shortened (str/join (map #(section share %1 %2) (cons "" (repeat "Caused by: ")) shown)) trace-chars-max)))

(defn- edn-text ^bytes [text]
  (let [^bytes encoded (codec/encode text)]
    (Arrays/copyOfRange encoded 1 (alength encoded))))

(defn encode
  "Encodes `reason`, which is an exception or any value that `types` can write."
  [types reason]
  (codec/encode types (cond-> reason (instance? Throwable reason) summary)))

(defn encode-with-trace
  "Like [[encode]], with the stack trace of `failure`. Only for a letter for which there is [[room-for-trace!]]."
  [failure]
  (-> (wire/sink)
      (wire/u8! codec/format-edn)
      (wire/raw! (.getBytes "#_" StandardCharsets/UTF_8))
      (wire/raw! (edn-text (trace failure)))
      (wire/u8! (int \space))
      (wire/raw! (edn-text (summary failure)))
      wire/built))

(defn room-for-trace!
  "A future of whether the next letter in the queue `dead` may have a stack trace. Dead letters are exempt from the
  quota and the disk reserve, so a trace in each could fill the disk in an outage."
  [dead]
  (futures/then (layout/page! dead :local (:all dead) {:limit traced-letters-max, :keys-only? true})
                #(and (not (:more? %)) (< (count (:entries %)) traced-letters-max))))

(defn stack-trace
  "The stack trace in the encoded `reason`, or nil. A consumer can store any bytes there."
  [^bytes reason]
  (when (and reason (kv-op/begins-with? reason traced))
    (let [quote-at (dec (alength ^bytes traced))]
      (try
        (edn/read-string (String. reason (int quote-at) (int (- (alength reason) quote-at)) StandardCharsets/UTF_8))
        (catch RuntimeException e
          (log/debug e "Skipping the invalid stack trace of a job."))))))

(defn of-letter
  "The encoded reason in a job's stored `value`, or nil if that is not a dead letter in the engine's format."
  [value]
  (when (layout/letter? value)
    (let [payload (layout/payload value)]
      (try
        (:reason (dead-letter/parse payload 0 (alength payload)))
        (catch clojure.lang.ExceptionInfo e
          (log/debug e "Skipping the reason of a damaged dead letter."))))))
