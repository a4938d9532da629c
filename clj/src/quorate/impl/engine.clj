(ns quorate.impl.engine
  "Calls the native methods and converts their exceptions to ex-infos. The only namespace that uses `quorate.jni`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.optional :refer [deferred]])
  (:import (java.nio ByteBuffer)
           (quorate.jni Native NativeLibrary QuorateException)))

(set! *warn-on-reflection* true)

;; Only stores and clients get these errors, and they have loaded the namespace.
(deferred in-words 'quorate.impl.codec.split-keys/in-words)
(deferred crossing 'quorate.impl.codec.split-keys/crossing)

(defn naming-keys
  "A log line or event of the engine, with its keys decoded."
  [^String text]
  (cond-> text (.contains text "#x") in-words))

(defn readable
  "The engine's `message` for the error `code`, with the keys of a denial decoded."
  [code message]
  (cond-> message (= abi/code-denied code) in-words))

(defn- refusal [^QuorateException e]
  (let [code    (.code e)
        message (.getMessage e)
        details (some-> (.details e) wire/utf-8 codec/read-text)]
    (if (:split-key details)
      (crossing (in-words message) (:keys details) (:split-key details))
      (errors/from-code code (readable code message) details))))

(defmacro ^:private translated [& body]
  `(try
     ~@body
     (catch QuorateException e#
       (throw (refusal e#)))))

(defn open
  "Loads the native library if necessary, and opens the engine with `config`, a map; returns its handle. Throws
  ex-info."
  ^long [config]
  (translated
    (NativeLibrary/load)
    (Native/open (codec/text-bytes config))))

(defn take-log-lines
  "Records with some of the engine's waiting log lines; empty if there are none."
  ^bytes []
  (translated
    (NativeLibrary/load)
    (Native/takeLogLines)))

(defn attach!
  "Sets the direct `buffer` to which polls of `queue` write their records."
  [^long handle queue ^ByteBuffer buffer]
  (translated (Native/attach handle (int queue) buffer)))

(defn submit!
  "Submits `body`; returns the ticket. Throws ex-info `:raft/shutdown`, `:raft/too-large`, `:raft/overloaded` or
  `:raft/invalid`, and then nothing was accepted."
  [handle kind ^bytes body timeout-ms]
  (translated (Native/submit (long handle) (int kind) body (long timeout-ms))))

(defn submit-bytes!
  "Like [[submit!]], for a command that is the byte array `entry`, checked by [[codec/check-bytes]]."
  ^long [^long handle ^bytes entry ^long timeout-ms]
  (translated (Native/submitPrefixed handle (int abi/kind-command) (int codec/format-bytes) entry timeout-ms)))

(defn poll!
  "Polls `queue`. Returns the number of bytes of records in its buffer; 0 after `wait-ms` without a record; -1 if the
  queue is closed; -n if the next record needs a buffer of n bytes."
  [handle queue acknowledged wait-ms]
  (translated (Native/poll (long handle) (int queue) (long acknowledged) (long wait-ms))))

(defn control
  "The engine's synchronous answer to the operation `op`."
  ^bytes [handle op ^bytes body]
  (translated (Native/control (long handle) (int op) body)))

(defn close!
  "Closes the engine; further calls do nothing."
  [handle]
  (translated (Native/close (long handle))))

(defn describe-token
  "The engine's description of the token `record` that is stored under `token-name`, as EDN."
  ^bytes [^bytes token-name ^bytes record]
  (translated
    (NativeLibrary/load)
    (Native/describeToken token-name record)))

(defn authorize
  "Whether the token with this `record` may do what `question` asks."
  [^bytes record ^bytes question]
  (translated
    (NativeLibrary/load)
    (Native/authorize record question)))
