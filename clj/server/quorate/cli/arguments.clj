(ns quorate.cli.arguments
  "Reads the command line of the program `quorate`."
  (:require [clojure.string :as str]
            [clojure.tools.cli :as cli]
            [quorate.spi.grants :as grants]
            [quorate.tools.answers :refer [stop]]
            [quorate.tools.servers :as servers]))

(set! *warn-on-reflection* true)

(def ^:private common "Options of every command that connects." #{"--server" "--ca" "--token-file" "--timeout"})
(def ^:private switches
  "Options without a value."
  #{"--json" "--force" "--admin" "--all" "--follow" "--dry-run" "--edn" "--long" "--cancel" "--partial" "--empty"
    "--lose-moved-keys" "--replace" "--metrics" "--empty-values" "--strict"})
(def ^:private repeatable (into #{} (map :option) grants/lists))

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
  "`[context arguments]` of the `words` after `command`, which takes the common options and those in its `usage`. The
  context has what `quorate.cli.failover` needs, `:json?`, `:force?`, the `:keyspace` unless it is raw, and all
  `:options` by their names. Ends the command with status 2 for anything else."
  [command usage offline? words]
  (run! check-decoded words)
  (let [[options arguments] (split command (into common (re-seq #"--[a-z-]+" usage)) words)
        servers             (when (or (not offline?) (options "--partition"))
                              (servers/urls (options "--server")))]
    (check-separator usage words arguments)
    [{:servers     servers
      :current     (atom nil)
      :credentials (delay (servers/credentials servers (options "--token-file") (options "--ca")))
      :timeout-ms  (when-let [seconds (whole {:options options} "--timeout" 1 nil)]
                     (* 1000 (min 86400 (long seconds))))
      :json?       (options "--json")
      :force?      (options "--force")
      :keyspace    (#{"text" "edn"} (choice {:options options} "--keys" ["raw" "text" "edn"]))
      :options     options}
     arguments]))

(defn next-word
  "`[word others]`, where `word` is the first of `words` after any options that may precede a command."
  [words]
  (loop [before [], [word & more] words]
    (let [[_ option value] (re-matches #"(?s)(--[^=]+)(=.*)?" (str word))]
      (cond (not (or (common option) (#{"--json" "--keys"} option))) [word (concat before more)]
            (or value (switches option) (nil? more))                 (recur (conj before word) more)
            :else                                                    (recur (conj before word (first more))
                                                                            (rest more))))))

(defn help?
  "Whether the `words` after a command ask for its help."
  [words]
  (boolean (some #{"--help"} (take-while #(not= "--" %) words))))

(def ^:private value-bytes-max "The largest value that any server accepts." (* 8 1024 1024))

(defn- standard-input ^bytes []
  (let [octets (.readNBytes System/in (inc (int value-bytes-max)))]
    (when (< (long value-bytes-max) (alength octets))
      (stop 1 "The value has more than " value-bytes-max " bytes; store it in parts."))
    octets))

(defn edn?
  "Whether values are sent as EDN."
  [{:keys [keyspace] :as context}]
  (= "edn" (or (choice context "--value" ["bytes" "edn"]) keyspace)))

(defn upload
  "The request options that send the argument `value`, or else standard input."
  [context value]
  {:type (when (edn? context) "application/edn")
   :body (if (contains? #{nil "-"} value) (standard-input) (.getBytes ^String value "UTF-8"))})
