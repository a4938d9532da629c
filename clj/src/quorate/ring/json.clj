(ns quorate.ring.json
  "Reads and writes JSON. Writing knows maps, sequences, strings, numbers, booleans, nil. Keywords lose their colon; in keys `-` becomes `_`
  and question marks are removed."
  (:refer-clojure :exclude [read])
  (:require [clojure.string :as str]
            [quorate.ring.request :as request]
            [quorate.ring.text :refer [fmt]]))

(set! *warn-on-reflection* true)

(defn- escape [^Character c]
  (case c
    \" "\\\""
    \\ "\\\\"
    \newline "\\n"
    \return "\\r"
    \tab "\\t"
    (when (or (Character/isISOControl (char c)) (Character/isSurrogate (char c)) (contains? #{\u2028 \u2029} c))
      (fmt "\\u%04x" (int (char c))))))

(defn- quoted [s]
  (str \" (str/escape s escape) \"))

(defn- key-text [k]
  (if (keyword? k)
    (-> (subs (str k) 1) (str/replace "-" "_") (str/replace "?" ""))
    (str k)))

(defn- number-text [x]
  (cond (ratio? x)                             (str (double x))
        (and (float? x)
             (not (Double/isFinite (double x)))) "null"
        :else                                  (str x)))

(declare write)

(defn- pair [[k v]]
  (str (quoted (key-text k)) ":" (write v)))

(defn write
  "`x` as JSON text. Values without a JSON form are written as strings."
  ^String [x]
  (cond (nil? x)     "null"
        (boolean? x) (str x)
        (number? x)  (number-text x)
        (map? x)     (str "{" (str/join "," (map pair x)) "}")
        (coll? x)    (str "[" (str/join "," (map write x)) "]")
        (keyword? x) (quoted (subs (str x) 1))
        :else        (quoted (str x))))

(def ^:private read-str
  "Loaded on first use: clojure.data.json brings clojure.pprint, a fifth of the start of the program `quorate`."
  (delay (requiring-resolve 'clojure.data.json/read-str)))

(defn read
  "The value in the JSON `text`; objects are maps with strings as keys. Throws a RuntimeException if it is no JSON, or more than one value."
  [^String text]
  (@read-str text))

(defn only
  "`item` if it is an object without other keys than `known`. Throws an ex-info for a bad request, with a message of one sentence."
  [known item]
  (when-not (map? item)
    (request/refuse 400 "This must be an object: " (write item) "."))
  (when-let [other (first (remove known (keys item)))]
    (request/refuse 400 "There can be no \"" other "\" in " (write item) "."))
  item)

(defn read-object
  "Like [[read]] for an object that has no other keys than `known`. Throws an ex-info for a bad request, with a message of one sentence."
  [^String text known]
  (let [content (try (read text)
                     (catch RuntimeException e
                       (request/refuse 400 "This is no JSON: " (ex-message e) ".")))]
    (only known content)))
