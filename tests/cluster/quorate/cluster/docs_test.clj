(ns quorate.cluster.docs-test
  "Runs the commands in `docs/http-api.md` in order on one server. The comment after a command is the expected result:
  the status, then the output, in which `...` stands for any rest. A command without a comment only has to succeed."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.nodes :as nodes]
            [quorate.clusters :as clusters]
            [quorate.skips :as skips])
  (:import (java.io IOException)))

(set! *warn-on-reflection* true)

(def ^:private page "docs/http-api.md")

(def ^:private curl-options
  "Additional options for each curl: they make it print only the status to stderr."
  "silent\nnoproxy = \"*\"\nwrite-out = \"%{stderr}%{http_code}\"\n")

(defn- commands
  "The commands of the page as `[command comment]`, for a server on `port`."
  [port]
  (for [[_ block]  (re-seq #"(?s)```sh\n(.*?)```" (str/replace (slurp page) "3000" (str port)))
        line       (str/split-lines (str/replace block #"\\\n\s*" " "))
        :let       [[_ command comment] (re-matches #"(.*?)(?:\s+# (\d{3}.*))?" line)]]
    [command comment]))

(defn- run
  "Runs the command in `folder`. Returns its exit status, and the result in the form of the comments."
  [folder command]
  (let [environment          (assoc (into {} (System/getenv)) "CURL_HOME" folder)
        {:keys [exit out err]} (shell/sh "sh" "-c" command :dir folder :env environment)]
    {:exit exit, :came (str/trim (str err " " out))}))

(defn- as-far-as
  "The part of `came` that the comment covers."
  [comment came]
  (let [begins (fn [n] (subs came 0 (min (count came) n)))]
    (cond (re-matches #"\d{3}" comment)  (begins 3)
          (str/ends-with? comment "...") (str (begins (- (count comment) 3)) "...")
          :else                          came)))

(defn- curl? []
  (try (zero? (:exit (shell/sh "curl" "--version")))
       (catch IOException _ false)))

(deftest the-page-shows-what-comes-back
  (if (curl?)
    (nodes/with-folder
      (fn [folder]
        (let [[port] (clusters/server-ports 1)]
          (nodes/start (nodes/variables folder [port] port))
          (spit (io/file folder ".curlrc") curl-options)
          (is (< 20 (count (filter second (commands port)))) "the page has commands with comments")
          (doseq [[command comment] (commands port)]
            (let [{:keys [exit came]} (run folder command)]
              (if comment
                (is (= comment (as-far-as comment came)) command)
                (is (zero? exit) (str command "\n" came))))))))
    (skips/skip! "curl is not installed")))
