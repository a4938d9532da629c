(ns quorate.impl.failures
  "Keeps a thread alive while it handles a failure. The exception may be the user's, whose message or data can throw
  or never end when printed; the logger is the user's too; and the heap may be full."
  (:require [clojure.tools.logging :as log])
  (:import (java.io IOException PrintWriter Writer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const printed-chars-max "Longer data counts as endless." (* 1024 1024))
(def ^:private ^:const related-max "How many causes and suppressed exceptions are examined. They can form a cycle." 64)
(def ^:private ^:const causes-max "The causes that a stand-in has." 8)
(def ^:private ^:const heap-wait-ms "Pause before another attempt on a full heap." 100)

(defn said
  "The message of `t`, or its class if it has none that can be read."
  ^String [^Throwable t]
  (or (try (ex-message t) (catch Throwable _ nil))
      (.getName (class t))))

(defn- limited
  "A writer that discards its text, and throws once that is too long."
  ^Writer []
  (let [left  (long-array [printed-chars-max])
        took! (fn [n] (when (neg? (aset left 0 (- (aget left 0) (long n))))
                        (throw (IOException. "The text is too long."))))]
    (proxy [Writer] []
      (write ([x] (took! (if (number? x) 1 (count x))))
             ([_ _ n] (took! n)))
      (flush [])
      (close []))))

(defn- related [t]
  (take related-max (tree-seq some? (fn [^Throwable t] (remove nil? (cons (.getCause t) (.getSuppressed t)))) t)))

(defn- prints?
  "Some loggers swallow what goes wrong while they format a line, and lose the line, so this tries it beforehand."
  [^Throwable t]
  (try
    (let [out (limited)]
      (run! #(print-method (ex-data %) out) (related t)))
    (.printStackTrace t (PrintWriter. (Writer/nullWriter)))
    true
    (catch Throwable _
      false)))

(defn- stand-in [^Throwable t ^long causes]
  (doto (Exception. (str (.getName (class t)) ": " (said t) " (the rest of this exception cannot be printed)")
                    ^Throwable (when-let [cause (when (pos? causes) (ex-cause t))]
                                 (if (prints? cause) cause (stand-in cause (dec causes)))))
    (.setStackTrace (.getStackTrace t))))

(defn printable
  "`t`, or if that cannot be printed, an exception with the name of its class, its message, stack and causes."
  ^Throwable [t]
  (if (prints? t) t (stand-in t causes-max)))

(defn log!
  "Logs `message` and the exception `t`, which may be nil, under the name `logger`. If the logger fails, the message
  goes to standard error. Never throws."
  [logger level t ^String message]
  (try
    (when (log/enabled? level logger)
      (log/log logger level (some-> t printable) message))
    (catch Throwable _
      (try
        (.println System/err message)
        ;; There is nowhere left to say so.
        (catch Throwable _ nil))))
  nil)

(defmacro log-error!
  "[[log!]] at the level `:error`, for the calling namespace."
  [t message]
  `(log! ~(str *ns*) :error ~t ~message))

(defn await-heap!
  "Gives the program time to free some of its heap. Allocates nothing."
  []
  (Thread/sleep heap-wait-ms))

(defn patiently
  "Returns `(f)`, which is repeated for as long as the heap is full. For a small step that nobody else would redo."
  [f]
  (let [result (try (f) (catch OutOfMemoryError _ ::full))]
    (if (identical? ::full result)
      (do (await-heap!)
          (recur f))
      result)))
