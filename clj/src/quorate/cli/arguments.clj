(ns quorate.cli.arguments
  "Reads the command line of the program `quorate`."
  (:require [clojure.string :as str]
            [clojure.tools.cli :as cli]
            [quorate.cli.answers :refer [stop]])
  (:import (java.net URI URISyntaxException)))

(set! *warn-on-reflection* true)

(def ^:private switches "Options without a value." #{"--json" "--force" "--admin"})
(def ^:private repeatable
  #{"--read" "--write" "--read-edn" "--write-edn" "--data" "--lock" "--queue" "--log" "--group"})

(defn- url [server]
  (let [url      (if (str/includes? server "://") server (str "http://" server))
        ^URI uri (try (URI. url) (catch URISyntaxException _ nil))]
    (when-not (and uri (#{"http" "https"} (.getScheme uri)) (.getAuthority uri) (<= (.getPort uri) 65535)
                   (not (re-find #"[,?#]" url)))
      (stop 2 (pr-str server) " is not a server URL; write it like http://localhost:3000."))
    url))

(defn- check-decoded
  "The JVM decodes arguments by the locale, and substitutes U+FFFD on failure, which would change a key."
  [argument]
  (when (str/includes? argument "\uFFFD")
    (stop 2 "An argument is invalid in this locale; set LC_ALL=C.UTF-8, or pass binary values on standard input.")))

(defn- option-spec [option]
  (if (switches option)
    [nil option :id option]
    [nil (str option " VALUE") :id option, :multi true, :update-fn (fnil conj [])]))

;; There are no short options: `quorate put balance -5` stores -5. A NUL, which no real argument can contain, hides
;; such words from tools.cli.
(defn- protect [word] (str/replace word #"^(?=-[^-])" "\u0000"))
(defn- unprotect [word] (str/replace word #"^\x00" ""))

(defn- option-value [[option values]]
  [option (cond (switches option)   true
                (repeatable option) (mapv unprotect values)
                (next values)       (stop 2 option " may be given only once.")
                :else               (unprotect (first values)))])

(defn- split
  "Returns `[options arguments]`."
  [command known words]
  (let [{:keys [options arguments errors]} (cli/parse-opts (map protect words) (map option-spec known))]
    (when errors
      (stop 2 (first errors) "; see quorate " command " --help. Arguments after -- are never options."))
    ;; tools.cli would read --force=false as --force.
    (when-let [switch (some #(switches (re-find #"^[^=]+(?==)" %)) (take-while #(not= "--" %) words))]
      (stop 2 switch " takes no value."))
    [(into {} (map option-value) options) (mapv unprotect arguments)]))

(defn choice
  "The value of `option`, which must be one of `choices`; nil if it is absent."
  [{:keys [options]} option choices]
  (when-let [value (options option)]
    (or (some #{value} choices)
        (stop 2 option " must be one of " (str/join ", " choices) ", not " value "."))))

(defn whole
  "The value of `option` as an integer of at least `least`; `default` if it is absent."
  [{:keys [options]} option least default]
  (if-let [value (options option)]
    (if (and (re-matches #"[0-9]{1,9}" value) (<= (long least) (long (parse-long value))))
      (parse-long value)
      (stop 2 option " must be an integer of at least " least ", not " value "."))
    default))

(defn- check-separator
  "Without `--`, this program would take the options of the command that it runs."
  [usage words arguments]
  (when (and (str/includes? usage " -- ") (not= (rest arguments) (rest (drop-while #(not= "--" %) words))))
    (stop 2 usage)))

(defn parsed
  "`[context arguments]` of the `words` after `command`, which takes `--server` and the options in its `usage`. The
  context has the `:server`, a URL, `:json?`, `:force?`, the `:keyspace` unless it is raw, and all `:options` by their
  names. `lock` accepts several `:servers`. Ends the command with status 2 for anything else."
  [command usage words]
  (run! check-decoded words)
  (let [[options arguments] (split command (into #{"--server"} (re-seq #"--[a-z-]+" usage)) words)
        given               (or (options "--server") (not-empty (System/getenv "QUORATE_SERVER")) "localhost:3000")
        servers             (mapv url (if (= "lock" command) (str/split given #"," -1) [given]))]
    (check-separator usage words arguments)
    [{:server   (first servers)
      :servers  servers
      :json?    (options "--json")
      :force?   (options "--force")
      :keyspace (#{"text" "edn"} (choice {:options options} "--keys" ["raw" "text" "edn"]))
      :options  options}
     arguments]))

(defn help?
  "Whether the `words` after a command ask for its help."
  [words]
  (boolean (some #{"--help"} (take-while #(not= "--" %) words))))
