(ns quorate.ring.flags
  "The flags and the configuration file of `quorate serve`, as the variables of `quorate.ring.config`."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.tools.cli :as cli]
            [quorate.ring.config :as config]
            [quorate.ring.split-keys :as split-keys]
            [quorate.ring.text :as text])
  (:import (clojure.lang LineNumberingPushbackReader)
           (java.io FileInputStream IOException StringReader)))

(set! *warn-on-reflection* true)

(def ^:private variable-of
  "The name of an option → its variable."
  (into (sorted-map) (map (juxt #(str/replace (text/lower %) "_" "-") identity)) config/variables))

(def ^:private switches
  "Options that are true without a value."
  #{"join" "https" "insecure" "assume-no-tokens" "read-replica"})

(defn- refuse [error & sentence]
  (throw (ex-info (apply str sentence) {:error error})))

(defn- all-options [mark]
  (str/join ", " (map #(str mark %) (keys variable-of))))

(defn- lacking?
  "Whether an option has no value. An empty one, as from a shell variable that is not set, would hide the environment's
  and choose the default."
  [option value]
  (or (nil? value) (and (str/blank? value) (not= "cluster" option))))

;; --- flags

(def ^:private option-specs
  (for [option (cons "config" (keys variable-of))]
    [nil (str "--" option " VALUE") :id option, :multi true, :update-fn (fnil conj [])]))

(defn- missing-value [option]
  (refuse :ring/usage "--" option " needs a value; supply one or omit the option."))

(defn- explicit
  "tools.cli has no optional values and would take the next option for one, so `--join` becomes `--join=true`."
  [argument following]
  (let [[_ option] (re-matches #"--([^=]+)" argument)]
    (cond (or (nil? option) (not (str/starts-with? following "--"))) argument
          (switches option)                                          (str argument "=true")
          (or (variable-of option) (= "config" option))              (missing-value option)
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
  (let [content (try (slurp (FileInputStream. file))
                     (catch IOException e
                       (refuse-file file "cannot be read: " (ex-message e) "; check its path and permissions.")))]
    (when (str/includes? content "\uFFFD")
      (refuse-file file "is not UTF-8; save it in that encoding."))
    (str/replace content #"^\uFEFF" "")))

(defn- map-in [file]
  (let [in       (LineNumberingPushbackReader. (StringReader. (text-in file)))
        form     #(try (edn/read {:eof ::end} in)
                       (catch RuntimeException e
                         (refuse-file file "is not valid EDN (" (ex-message (or (ex-cause e) e))
                                      "); correct it near line " (.getLineNumber in)
                                      ", and put strings in double quotes.")))
        settings (form)]
    (cond (not (map? settings)) (refuse-file file "must be a map, such as {:port 3000}.")
          (not= ::end (form))   (refuse-file file
                                             "has content after its map; put all options between one pair of braces.")
          :else                 settings)))

(defn- word
  "A single value as a variable has it; nil for anything else."
  [value]
  (cond (keyword? value)                                    (subs (str value) 1)
        ((some-fn string? symbol? integer? boolean?) value) (str value)))

(defn- setting [file [k value]]
  (let [option   (when (keyword? k) (word k))
        variable (or (some-> option variable-of)
                     (refuse-file file "has the unknown key " (pr-str k) "; the keys are " (all-options ":") "."))
        text     (cond (and (= :cluster k) (coll? value) (every? word value))     (str/join "," (map word value))
                       (and (= :split-at k) (coll? value) (every? string? value)) (split-keys/text value)
                       :else                                                      (word value))]
    (cond (nil? value)           nil
          (lacking? option text) (refuse-file file "has no usable value for " k "; use "
                                              (case k
                                                :split-at "a vector such as [\"g\" \"n\"]."
                                                :cluster  "a vector such as [\"b=http://localhost:4000\"]."
                                                "a non-empty string, an integer, true or false."))
          :else                  [variable text])))

(defn variables
  "The variables that the `arguments` stand for; flags win over files, and later files over earlier ones. Throws an
  ex-info with one sentence and the `:error` `:ring/usage` for a wrong flag, `:ring/config` for a wrong file."
  [arguments]
  (let [{files "config", :as given} (options arguments)]
    (-> {}
        (into (mapcat (fn [file] (keep #(setting file %) (map-in file)))) files)
        (into (map (fn [[option [value]]] [(variable-of option) value])) (dissoc given "config")))))
