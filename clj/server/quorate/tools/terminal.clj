(ns quorate.tools.terminal
  "Detects terminals, and quotes text that is to be pasted into a shell."
  (:require [clojure.string :as str])
  (:import (java.io IOException)
           (java.lang ProcessBuilder$Redirect)
           (java.util List)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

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
