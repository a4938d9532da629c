(ns quorate.cli.arguments
  "Reads the command line of the program `quorate`."
  (:require [clojure.string :as str]
            [quorate.cli.answers :refer [stop]])
  (:import (java.net URI URISyntaxException)))

(set! *warn-on-reflection* true)

(def ^:private switches "Options without a value." #{"--json" "--force" "--admin"})
(def ^:private repeatable #{"--read" "--write"})

(defn- url [server]
  (let [url      (if (str/includes? server "://") server (str "http://" server))
        ^URI uri (try (URI. url) (catch URISyntaxException _ nil))]
    (when-not (and uri (#{"http" "https"} (.getScheme uri)) (.getAuthority uri) (<= (.getPort uri) 65535) (not (re-find #"[,?#]" url)))
      (stop 2 (pr-str server) " is not the address of a server; write it like http://localhost:3000."))
    url))

(defn- check-decoded
  "The JVM decodes arguments by the locale, and makes U+FFFD of what it cannot: another key would be written."
  [argument]
  (when (str/includes? argument "\uFFFD")
    (stop 2 "An argument has bytes that this locale cannot decode; set LC_ALL=C.UTF-8, and give binary values on the standard input.")))

(defn- with-option [options option value]
  (cond (nil? value)               (stop 2 option " needs a value.")
        (repeatable option)        (update options option (fnil conj []) value)
        (contains? options option) (stop 2 option " may be given only once.")
        :else                      (assoc options option value)))

(defn- split
  "`[options arguments]`; `--from=1` is `--from 1`, and all after `--` are arguments."
  [command known words]
  (loop [[word & more] words, options {}, found []]
    (let [[option value] (some-> word (str/split #"=" 2))]
      (cond (contains? #{nil "--"} word)       [options (into found more)]
            (not (str/starts-with? word "--")) (recur more options (conj found word))
            (not (known option))               (stop 2 "quorate " command " has no option " option "; see quorate " command " --help, or put -- before such an argument.")
            (and value (switches option))      (stop 2 option " takes no value.")
            (switches option)                  (recur more (assoc options option true) found)
            value                              (recur more (with-option options option value) found)
            :else                              (recur (next more) (with-option options option (first more)) found)))))

(defn parsed
  "`[context arguments]` of the `words` after `command`, which takes `--server` and the options in its `usage`. The context has the `:server`, a URL, `:json?`,
  `:force?`, and all `:options` by their names. Ends the command with status 2 for anything else."
  [command usage words]
  (run! check-decoded words)
  (let [[options arguments] (split command (into #{"--server"} (re-seq #"--[a-z-]+" usage)) words)]
    [{:server  (url (or (options "--server") (not-empty (System/getenv "QUORATE_SERVER")) "localhost:3000"))
      :json?   (options "--json")
      :force?  (options "--force")
      :options options}
     arguments]))

(defn help?
  "Whether the `words` after a command ask for its help."
  [words]
  (boolean (some #{"--help"} (take-while #(not= "--" %) words))))
