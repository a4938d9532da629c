(ns quorate.ring.config.flags
  "The flags and the configuration file of `quorate serve`, as the variables of `quorate.ring.config`."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.tools.cli :as cli]
            [quorate.common.address :as address]
            [quorate.common.files :as files]
            [quorate.common.text :as text]
            [quorate.ring.config.split-keys :as split-keys]
            [quorate.spi.settings :as settings])
  (:import (clojure.lang LineNumberingPushbackReader)
           (java.io File IOException StringReader)))

(set! *warn-on-reflection* true)

(defn- option-of [{:keys [variable]}]
  (-> (str/replace variable #"^QUORATE_" "") text/lower (str/replace "_" "-")))

(def ^:private row-of
  "The name of an option → its setting. `timeout-ms` is the library's name for the election timeout."
  (let [rows (into (sorted-map) (map (juxt option-of identity)) settings/rows)]
    (assoc rows "timeout-ms" (rows "election-timeout-ms"))))

(defn- type-of [option]
  (:type (some-> option row-of)))

(defn- help-line [{:keys [type placeholder doc default-text] :as row}]
  (let [value   (cond placeholder    placeholder
                      (vector? type) (str/join "|" (map name type))
                      :else          (case type :flag nil, :count "N", :directory "DIR", (text/upper (name type))))
        summary (first (str/split (str/replace doc #"\[([^\]]+)\]\(\S+?\)" "$1") #"\. "))
        default (when (and default-text (not= "false" default-text)) (str " (" default-text ")"))]
    (text/fmt "  --%-26s %s\n" (str (option-of row) " " value) (str/replace (str summary default) "`" ""))))

(defn help
  "The text of `quorate serve --help`."
  []
  (str "Usage: quorate serve [--config FILE] [OPTIONS]\n\n"
       "Runs a server. Each option, such as --data-dir, is also a key in the EDN file (:data-dir) and an\n"
       "environment variable (DATA_DIR), in that order of precedence. Defaults are in parentheses.\n"
       "Some variables require a prefix (QUORATE_ZONE), and others accept it (QUORATE_STORAGE); see the manual.\n"
       (str/join (for [rows (partition-by :section settings/rows)]
                   (apply str "\n" (:section (first rows)) ":\n" (map help-line rows))))
       "\nExample, to repeat with --name b and --name c:\n"
       "  quorate serve --name a --cluster a=http://localhost:3000,b=http://localhost:4000,c=http://localhost:5000"))

(defn- word
  "A single value as a variable has it; nil for anything else."
  [value]
  (cond (keyword? value)                                    (subs (str value) 1)
        ((some-fn string? symbol? integer? boolean?) value) (str value)))

(defn for-joining
  "The flags that a new member should share with the server that has this configuration. Includes no secrets."
  [{:keys [scheme insecure? tls listen tuning client-address]}]
  (vec (concat (when (= "https" scheme) ["--https"])
               (when insecure? ["--insecure"])
               (mapcat (fn [[k ^String file]] [(str "--tls-" (name k)) (.getAbsolutePath (File. file))]) tls)
               (when (#{"0.0.0.0" "::"} listen) ["--listen" listen])
               (when-let [[_ host port] (some->> client-address (re-matches #"\[?(.*?)\]?:(\d+)"))]
                 (concat ["--client-port" port] (when-not (address/loopback? host) ["--client-listen" host])))
               (for [row   (filter :same-on-all? settings/rows)
                     :let  [value (get tuning (:key row))]
                     :when (some? value)
                     text  [(str "--" (option-of row)) (word value)]]
                 text))))

(defn- refuse [error & sentence]
  (throw (ex-info (apply str sentence) {:error error})))

(defn- all-options [mark]
  (str/join ", " (map #(str mark %) (keys row-of))))

(defn- check-aliases [error options]
  (when (every? (set options) ["timeout-ms" "election-timeout-ms"])
    (refuse error "timeout-ms is another name for election-timeout-ms; set only one of them.")))

(defn- lacking?
  "Whether an option has no value. An empty one, as from a shell variable that is not set, would hide the environment's
  and choose the default."
  [option value]
  (or (nil? value) (and (str/blank? value) (not= :list (type-of option)))))

;; --- flags

(def ^:private option-specs
  (for [option (cons "config" (keys row-of))]
    [nil (str "--" option " VALUE") :id option, :multi true, :update-fn (fnil conj [])]))

(defn- missing-value [option]
  (refuse :ring/usage "--" option " needs a value; supply one or omit the option."))

(defn- explicit
  "tools.cli has no optional values and would take the next option for one, so `--join` becomes `--join=true`."
  [argument following]
  (let [[_ option] (re-matches #"--([^=]+)" argument)]
    (cond (or (nil? option) (not (str/starts-with? following "--"))) argument
          (= :flag (type-of option))                                 (str argument "=true")
          (or (row-of option) (= "config" option))                   (missing-value option)
          :else                                                      argument)))

(defn- options
  "A map from each option to its values."
  [words]
  (let [{:keys [options arguments errors]} (cli/parse-opts (map explicit words (concat (rest words) ["--"]))
                                                           option-specs)]
    (when errors
      (refuse :ring/usage (first errors) "; the options are --config, " (all-options "--") "."))
    (when-let [stray (first arguments)]
      (refuse :ring/usage "Unexpected argument \"" stray "\"; write options like --port 3000 --cluster URL,URL."))
    (check-aliases :ring/usage (keys options))
    (doseq [[option values] options]
      (when (some #(lacking? option %) values)
        (missing-value option))
      (when (and (next values) (not= "config" option))
        (refuse :ring/usage "--" option " is given twice; use it once"
                (when (= "cluster" option) ", with commas between the servers") ".")))
    options))

;; --- the file

(defn- refuse-file [file & sentence]
  (apply refuse :ring/config "The configuration " file " " sentence))

(defn- text-in [^String file]
  (let [content (try (files/text (files/expand-home file))
                     (catch IOException e
                       (refuse-file file "cannot be read: " (ex-message e) "; check its path and permissions.")))]
    (when (re-find #"[\uFFFD\x00]" content)
      (refuse-file file "is not UTF-8; save it in that encoding."))
    (str/replace content #"\r\n?" "\n")))

(def ^:private token
  "A string, a comment, the start of a set, or a bare word."
  #"(?s)\"(?:[^\"\\]++|\\.)*+\"|;[^\n]*|#\{|[^\s,\";\[\]{}()]+")

(defn- pitfall
  "What is wrong with a token that EDN would read differently than its author meant. Never quotes it: it may be secret."
  [text]
  (condp re-find text
    #"^[\";]"                   nil
    #"[\u2018-\u201F\xAB\xBB]"  "curly quotes; use straight double quotes (\")"
    #"^'"                       "single quotes; use double quotes (\")"
    #"[\p{Z}\p{Cf}]"            "a non-breaking space or an invisible character; retype the line"
    #"^#$"                      "a # comment; start comments with a semicolon"
    #"^[+-]?0\d+$"              "a number with a leading zero, which means octal; drop the zero, or use double quotes"
    #"^(?:\+\d+|-?(?:0[xX]\w+|\d+[rR]\w+|\d+N|\d+/\d+))$"
    "a value that EDN would convert to a number; write plain digits, or use double quotes"
    nil))

(defn- check-tokens [file content]
  (let [tokens (re-matcher token content)]
    (while (.find tokens)
      (when-let [why (pitfall (.group tokens))]
        (refuse-file file "has, on line " (inc (count (filter #{\newline} (subs content 0 (.start tokens))))) ", "
                     why ".")))
    content))

(def ^:private error-kind
  "The beginnings of clojure.edn's messages, up to where they quote the text."
  #"^(?:EOF while reading(?: string)?|Duplicate key|Map literal .* forms|(?:Invalid|Unmatched|Unsupported) [a-z]+)")

(defn- refuse-syntax
  "Never quotes the reader's message, which may be about a token that lacks its quotes."
  [file line thrown]
  (let [message (str (ex-message (or (ex-cause thrown) thrown)))
        twice   (second (re-matches #"Duplicate key: :(\S+)" message))]
    (refuse-file file "is not valid EDN"
                 (some->> (if (some-> twice row-of) message (re-find error-kind message)) (text/fmt " (%s)"))
                 "; correct it near line " line ", and put strings in double quotes.")))

(defn- map-in [file]
  (let [in       (LineNumberingPushbackReader. (StringReader. (check-tokens file (text-in file))))
        form     #(try (edn/read {:eof ::end} in)
                       (catch RuntimeException e (refuse-syntax file (.getLineNumber in) e))
                       ;; The reader of #uuid asserts that it gets a string.
                       (catch AssertionError e (refuse-syntax file (.getLineNumber in) e)))
        settings (form)]
    (cond (not (map? settings)) (refuse-file file "must be a map, such as {:port 3000}.")
          (not= ::end (form))   (refuse-file file
                                             "has content after its map; put all options between one pair of braces.")
          :else                 settings)))

(defn- meant-option
  "The option that `k` spells in another way, such as the library's or the variable's."
  [k]
  (when (or (ident? k) (string? k))
    (let [plain #(-> (name %) text/lower (str/replace #"^(?:--|quorate[._-])|[?:=]$" "") (str/replace "_" "-"))]
      (some #(when (some #{(plain k)} [(option-of %) (plain (:key %))]) (option-of %)) settings/rows))))

(defn- refuse-key
  "Anything but a keyword may be a secret that has slipped out of its place."
  [file k]
  (if-let [meant (meant-option k)]
    (refuse-file file "has the unknown key " (pr-str k) "; write :" meant
                 (when (qualified-ident? k) ", without a namespace") ".")
    (if (keyword? k)
      (refuse-file file "has the unknown key " k "; the keys are " (all-options ":") ".")
      (refuse-file file "has a value where a key belongs; give each key, such as :port, exactly one value."))))

(defn- setting [file [k value]]
  (let [option   (when (keyword? k) (word k))
        variable (or (some-> option row-of :variable) (refuse-key file k))
        many?    (and (= :list (type-of option)) (coll? value) (every? word value))
        text     (cond many?                                                      (str/join "," (map word value))
                       (and (= :split-at k) (coll? value) (every? string? value)) (split-keys/text value)
                       :else                                                      (word value))]
    (when (and (not= :cluster k) (re-find #"\p{Cntrl}" (str/trim (str text))))
      (refuse-file file "has a control character in " k "; keep it on one line, and write a backslash as \\\\."))
    (cond (nil? value)           nil
          (lacking? option text) (refuse-file file "has no usable value for " k "; use "
                                              (case k
                                                :split-at "a vector such as [\"g\" \"n\"]."
                                                :cluster  "a vector such as [\"b=http://localhost:4000\"]."
                                                "a non-empty string, an integer, true or false."))
          :else                  [variable text])))

(defn- variables-in [file]
  (let [entries (map-in file)]
    (check-aliases :ring/config (map word (keys entries)))
    (keep #(setting file %) entries)))

(defn variables
  "The variables that the `arguments` stand for; flags win over files, and later files over earlier ones. Throws an
  ex-info with one sentence and the `:error` `:ring/usage` for a wrong flag, `:ring/config` for a wrong file."
  [arguments]
  (let [{files "config", :as given} (options arguments)]
    (-> {}
        (into (mapcat variables-in) files)
        (into (map (fn [[option [value]]] [(:variable (row-of option)) value])) (dissoc given "config")))))
