(ns quorate.ring.flags
  "The flags and the configuration file of `quorate serve`, as the variables of `quorate.ring.config`."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.ring.borders :as borders]
            [quorate.ring.config :as config]
            [quorate.ring.text :as text])
  (:import (clojure.lang LineNumberingPushbackReader)
           (java.io FileInputStream IOException StringReader)))

(set! *warn-on-reflection* true)

(def ^:private variable-of
  "The name of an option → its variable."
  (into (sorted-map) (map (juxt #(str/replace (text/lower %) "_" "-") identity)) config/variables))

(def ^:private switches "Options that are true without a value." #{"join" "https" "insecure" "assume-no-tokens"})

(defn- refuse [error & sentence]
  (throw (ex-info (apply str sentence) {:error error})))

(defn- all-options [mark]
  (str/join ", " (map #(str mark %) (keys variable-of))))

(defn- lacking?
  "Whether an option has no value. An empty one, as from a shell variable that is not set, would hide the environment's and choose the default."
  [option value]
  (or (nil? value) (and (str/blank? value) (not= "cluster" option))))

;; --- flags

(defn- options
  "`[option value]` for each flag."
  [arguments]
  (loop [[argument following :as left] arguments, found []]
    (if (nil? argument)
      found
      (let [[_ option attached] (re-matches #"(?s)--([^=]*)(?:=(.*))?" argument)
            apart (when (and (nil? attached) following (not (str/starts-with? following "--"))) following)
            value (or attached apart (when (switches option) "true"))]
        (cond (nil? option)
              (refuse :ring/usage "\"" argument "\" belongs to no option; write them like --port 3000 --cluster URL,URL --config FILE.")

              (not (or (= "config" option) (variable-of option)))
              (refuse :ring/usage "The server has no option --" option "; it has --config, " (all-options "--") ".")

              (lacking? option value)
              (refuse :ring/usage "--" option " needs a value; give one, or leave the option out.")

              (and (not= "config" option) (some #(= option (first %)) found))
              (refuse :ring/usage "--" option " is given twice; give it once" (when (= "cluster" option) ", with commas between the servers") ".")

              :else (recur (drop (if apart 2 1) left) (conj found [option value])))))))

;; --- the file

(defn- refuse-file [file & sentence]
  (apply refuse :ring/config "The configuration " file " " sentence))

(defn- text-in [^String file]
  (let [content (try (slurp (FileInputStream. file))
                     (catch IOException e (refuse-file file "cannot be read: " (ex-message e) "; check its name and its rights.")))]
    (when (str/includes? content "\uFFFD")
      (refuse-file file "is not UTF-8; save it in that encoding."))
    (str/replace content #"^\uFEFF" "")))

(defn- map-in [file]
  (let [in       (LineNumberingPushbackReader. (StringReader. (text-in file)))
        form     #(try (edn/read {:eof ::end} in)
                       (catch RuntimeException e
                         (refuse-file file "is no EDN (" (ex-message (or (ex-cause e) e)) "); correct it near line " (.getLineNumber in)
                                      ", and put texts in double quotes.")))
        settings (form)]
    (cond (not (map? settings)) (refuse-file file "must be a map, such as {:port 3000}.")
          (not= ::end (form))   (refuse-file file "goes on after its map; put all options between one pair of braces.")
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
                       (and (= :split-at k) (coll? value) (every? string? value)) (borders/text value)
                       :else                                                      (word value))]
    (cond (nil? value)           nil
          (lacking? option text) (refuse-file file "has no usable value for " k "; give "
                                              (case k
                                                :split-at "a vector such as [\"g\" \"n\"]."
                                                :cluster  "a vector such as [\"b=http://localhost:4000\"]."
                                                "one text that is not empty, a whole number, true or false."))
          :else                  [variable text])))

(defn variables
  "The variables that the `arguments` stand for; flags win over files, and later files over earlier ones. Throws an ex-info with one sentence and the
  `:error` `:ring/usage` for a wrong flag, `:ring/config` for a wrong file."
  [arguments]
  (let [{files true, flags false} (group-by #(= "config" (first %)) (options arguments))]
    (-> {}
        (into (mapcat (fn [[_ file]] (keep #(setting file %) (map-in file)))) files)
        (into (map #(update % 0 variable-of)) flags))))
