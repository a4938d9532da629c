(ns quorate.common.controls
  "Escapes the control characters in users' text, for terminals and logs."
  (:require [clojure.string :as str]
            [quorate.common.text :as text]))

(set! *warn-on-reflection* true)

(def ^:private controls
  "Characters that control a terminal, break a line or reorder it."
  #"[\p{Cc}\p{Zl}\p{Zp}\u202a-\u202e\u2066-\u2069]")

(defn- escape [character]
  (text/fmt "\\u%04x" (int (first character))))

(defn- printable-ascii?
  "Much faster than the pattern, which matters for exports."
  [^String s]
  (loop [at 0]
    (or (= at (.length s))
        (let [code (int (.charAt s at))]
          (and (<= 32 code) (< code 127) (recur (inc at)))))))

(defn safe-line
  "`x` as text, with control characters escaped as in JSON and EDN strings."
  [x]
  (let [s (str x)]
    (if (printable-ascii? s) s (str/replace s controls escape))))

(defn safe-lines
  "Like [[safe-line]], but keeps line feeds and tabs."
  [x]
  (str/replace (str x) controls #(or (#{"\n" "\t"} %) (escape %))))
