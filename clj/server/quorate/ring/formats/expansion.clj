(ns quorate.ring.formats.expansion
  "Bounds the cost of parsing JSON and EDN. As Clojure data, a body can take over thirty times its size, and the time
  for a number grows with the square of its digits. So a text is measured first, without allocating."
  (:require [quorate.common.text :refer [fmt]]
            [quorate.ring.http.request :as request])
  (:import (java.util.concurrent Semaphore)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const number-chars-max "Enough for an integer of 16,384 bits." 5000)
(def ^:private ^:const number-bytes "The heap that a number takes while its text is converted." 32)
(def ^:private ^:const value-bytes "The same for any other value, name or collection." 128)

(def ^:private budget-bytes
  "For all texts that this process is parsing. The least fits the largest transaction."
  (-> (quot (.maxMemory (Runtime/getRuntime)) 4) (max (* 32 1024 1024)) (min Integer/MAX_VALUE)))

(def ^:private ^Semaphore budget (Semaphore. (int budget-bytes) true))

(defn- separator? [^long c]
  (or (Character/isWhitespace (int c)) (<= 0 (.indexOf ",\";^\\()[]{}" (int c)))))

(defn- code-at ^long [^String text ^long at]
  (long (int (.charAt text (int at)))))

(defn- after-word ^long [^String text ^long from]
  (loop [at from]
    (if (and (< at (.length text)) (not (separator? (code-at text at)))) (recur (inc at)) at)))

(defn- after-string ^long [^String text ^long from]
  (loop [at from]
    (if (< at (.length text))
      (case (.charAt text (int at))
        \" (inc at)
        \\ (recur (+ at 2))
        (recur (inc at)))
      at)))

(defn- after-comment ^long [^String text ^long from]
  (loop [at from]
    (if (< at (.length text))
      (case (.charAt text (int at))
        (\newline \return) at
        (recur (inc at)))
      at)))

(defn- word-bytes
  "Refuses any long word but a keyword or symbol, since a number can also follow #_ or a tag without a space."
  ^long [^String text ^long from ^long to]
  (let [colon? (= \: (.charAt text (int from)))
        lead   (int (code-at text (if (and colon? (< (inc from) to)) (inc from) from)))]
    (when (and (< number-chars-max (- to from)) (not colon?) (not (Character/isLetter lead)))
      (request/refuse 400 (fmt "A number has at most %,d characters; send a longer one as a string." number-chars-max)))
    (cond (and colon? (== (inc from) to))                   0
          (or (Character/isDigit lead) (== lead (int \-))) number-bytes
          :else                                             value-bytes)))

(defn- heap-bytes
  "An estimate for the parsed `text`. Its tokens end where those of clojure.edn do, and JSON's are among them."
  ^long [^String text]
  (loop [at 0, total 0]
    (if (< at (.length text))
      (case (.charAt text (int at))
        \"         (recur (after-string text (inc at)) (+ total value-bytes))
        \;         (recur (after-comment text at) total)
        \\         (recur (after-word text (+ at 2)) (+ total number-bytes))
        (\( \[ \{) (recur (inc at) (+ total value-bytes))
        (if (separator? (code-at text at))
          (recur (inc at) total)
          (let [to (after-word text at)]
            (recur to (+ total (word-bytes text at to))))))
      total)))

(defn parsing
  "Returns `(parse)`, which must not wait for anything, once the heap has room for the data in `text`. Rejects the
  request if it never will."
  [^String text parse]
  (if (<= (.length text) number-chars-max)
    (parse)
    (let [needed (heap-bytes text)]
      (when (< (long budget-bytes) needed)
        (request/refuse 413 (fmt "The text has too many values: they would take about %,d MiB, and this heap allows %,d"
                                 (inc (quot needed 1048576)) (quot (long budget-bytes) 1048576))
                        ". Send it in parts or as bytes, or raise -Xmx."))
      (.acquireUninterruptibly budget (int needed))
      (try (parse)
           (finally (.release budget (int needed)))))))
