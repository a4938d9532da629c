(ns quorate.cli.support
  "Runs the `quorate` command inside the test's JVM."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [is]]
            [clojure.walk :as walk]
            [quorate.cli :as cli]
            [quorate.ring.json :as json])
  (:import (java.io StringWriter)))

(set! *warn-on-reflection* true)

(defn run
  "`[status output errors]` of a command line for `servers`, a URL or several."
  [servers & words]
  (binding [*out* (StringWriter.), *err* (StringWriter.)]
    [(cli/run (list* "--server" (str/join "," (flatten [servers])) (map str words))) (str *out*) (str *err*)]))

(defn output
  "The output of a command that must succeed."
  [servers & words]
  (let [[status out err] (apply run servers words)]
    (is (= 0 status) (str words err))
    (str/trim out)))

(defn objects
  "The lines that a command prints with --json."
  [servers & words]
  (mapv (comp walk/keywordize-keys json/read) (re-seq #".+" (apply output servers "--json" words))))

(defn exported
  "The entries that `quorate export` prints, without its header and end marker."
  [servers & words]
  (filterv (complement :quorate_export) (apply objects servers "export" words)))

(defn failure
  "The exit status and message of a command."
  [servers & words]
  (let [[status _ err] (apply run servers words)]
    (str status " " (str/trim err))))

(defn certificate!
  "The `:tls` option for a self-signed certificate in `directory`."
  [directory]
  (let [[cert key] (map #(str (io/file directory %)) ["it's a.pem" "a.key"])]
    (is (= 0 (:exit (shell/sh "openssl" "req" "-x509" "-newkey" "ec" "-pkeyopt" "ec_paramgen_curve:prime256v1" "-nodes"
                              "-subj" "/CN=a" "-addext" "subjectAltName=DNS:quorate_a_1,IP:127.0.0.1"
                              "-keyout" key "-out" cert))))
    {:cert cert, :key key, :ca cert}))
