(ns quorate.tools.terminal
  "Text that is safe to show on a terminal, or to paste into a shell."
  (:require [clojure.string :as str]
            [quorate.common.text :as text])
  (:import (java.io IOException)
           (java.lang ProcessBuilder$Redirect)
           (java.util List)
           (java.util.concurrent TimeUnit)))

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

(defn shell-command
  "`words` as a POSIX shell command."
  [words]
  (str/join " " (for [word (map str words)]
                  ;; zsh expands a leading =.
                  (if (re-matches #"(?!=)[\w.,:=/%-]+" word) word (str "'" (str/replace word "'" "'\\''") "'")))))

(defn terminal?
  "Whether standard input (0), output (1) or error (2) is a terminal. The JVM can only tell whether the first two are."
  [descriptor]
  (try
    (let [process (-> (ProcessBuilder. ^List (list "test" "-t" (str descriptor)))
                      (cond-> (= 0 descriptor) (.redirectInput ProcessBuilder$Redirect/INHERIT)
                              (= 1 descriptor) (.redirectOutput ProcessBuilder$Redirect/INHERIT))
                      (.redirectError ProcessBuilder$Redirect/INHERIT)
                      .start)]
      (and (.waitFor process 10 TimeUnit/SECONDS) (zero? (.exitValue process))))
    (catch IOException _ (some? (System/console)))))
