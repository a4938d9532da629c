(ns quorate.tools.separator
  "The separator between key and value of a line, and the detection of lines that use another one. Pure."
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private named
  "Names for separators, mostly for those that are hard to write in a shell."
  {"space" " ", "tab" "\t", "\\t" "\t", "comma" ",", "semicolon" ";"})

(defn of-text
  "The separator for `--separator TEXT`: `{:text :octets :given?}`; nil for the empty text."
  [^String text]
  (let [^String text (get named text text)]
    (when (pos? (.length text))
      {:text text, :octets (.getBytes text StandardCharsets/UTF_8), :given? true})))

(def default
  "The default separator."
  (assoc (of-text "space") :given? false))

(defn in-words
  "The separator as shown in messages."
  [{:keys [text]}]
  (case text
    " "  "space"
    "\t" "tab"
    (str \" text \")))

(defn- at?
  "True if the line has `octets` at `from`."
  [^bytes line ^bytes octets ^long from]
  (loop [i 0]
    (cond (= i (alength octets))                                 true
          (= (aget octets i) (aget line (+ from i)))             (recur (inc i))
          :else                                                  false)))

(defn index
  "The position of the first separator in the line, or -1."
  ^long [^bytes line ^bytes octets]
  (let [last-start (- (alength line) (alength octets))
        begin      (aget octets 0)]
    (loop [at 0]
      (cond (< last-start at)                                            -1
            (and (= begin (aget line at)) (at? line octets at))          at
            :else                                                        (recur (inc at))))))

(defn blank?
  "True if the line has only spaces, tabs and separators, like the empty rows of a spreadsheet."
  [^bytes line ^bytes octets]
  (loop [at 0]
    (or (= at (alength line))
        (let [octet (aget line at)]
          (and (or (= 32 octet) (= 9 octet) (and (= 1 (alength octets)) (= octet (aget octets 0))))
               (recur (inc at)))))))

(defn- first-of
  "The position of the first `octet` before `to`, or -1."
  ^long [^bytes line ^long octet ^long to]
  (loop [at 0]
    (cond (= at to)                   -1
          (= octet (aget line at))    at
          :else                       (recur (inc at)))))

(defn has?
  "True if the line contains `octet`."
  [^bytes line ^long octet]
  (<= 0 (first-of line octet (alength line))))

(defn looks-like
  "The name of the separator that a line seems to use instead of its first space, which is at `space` or -1; nil if it
  seems to use none."
  [^bytes line ^long space]
  (let [to (if (neg? space) (alength line) space)]
    (cond (<= 0 (first-of line 9 to))  "tab"
          (<= 0 (first-of line 44 to)) "comma"
          (<= 0 (first-of line 59 to)) "semicolon")))
