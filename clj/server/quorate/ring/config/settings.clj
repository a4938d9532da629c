(ns quorate.ring.config.settings
  "Reads the standalone server's variables, each by its type. `quorate.ring.config` applies the rules between them."
  (:require [clojure.string :as str]
            [quorate.common.files :as files]
            [quorate.common.text :refer [lower]]
            [quorate.ring.config.split-keys :as split-keys]
            [quorate.spi.settings :refer [placeholder? rows]])
  (:import (java.io File)))

(set! *warn-on-reflection* true)

(def all "The row of each variable." (into {} (map (juxt :variable identity)) rows))

(def defaults "The default of each setting, by key." (into {} (map (juxt :key :default)) rows))

(defn refuse
  "Throws an ex-info with `:error :ring/config`."
  [& sentence]
  (throw (ex-info (apply str sentence) {:error :ring/config})))

(defn refuse-value
  "Like [[refuse]], for an error that would go away without `variable`. The sentence begins with its name."
  [variable & sentence]
  (throw (ex-info (apply str variable sentence) {:error :ring/config, :variable variable})))

(defn check-address
  "Refuses a `host` that is neither a name nor an address."
  [variable host]
  (when-not (re-matches #"[A-Za-z0-9._:\[\]-]+" host)
    (refuse-value variable " is \"" host "\", which is not a host name or address.")))

(defn- host-to-bind [variable host]
  (check-address variable host)
  (when (re-matches #"([^:]*|\[.*\]):\d*" host)
    (refuse-value variable " is \"" host "\"; give only the host, and set the port with "
                  (str/replace variable "LISTEN" "PORT") "."))
  host)

(defn- path [variable text problem]
  (let [path (files/expand-home text)]
    (when-let [why (or (problem path) (files/unexpanded path))]
      (refuse variable " " why "."))
    path))

(def ^:private units {nil 1, "k" 1024, "m" 1048576, "g" 1073741824, "t" 1099511627776})

(defn- integer
  "The number in `text`, or nil. A `size?` may have a binary unit, as in 512MiB or 8Gi."
  [text size?]
  (let [[_ digits unit] (re-matches #"([0-9]{1,12})(?: ?([kmgt])ib?)?" (lower text))]
    (when (and digits (or size? (nil? unit)))
      (long (min 1e15 (* (double (parse-long digits)) (double (units unit))))))))

(defn- parse [{:keys [variable type], [least most] :range} text]
  (let [must-be #(refuse-value variable " is \"" text "\"; it must be " % ".")]
    ;; The message must not quote it: a secret can look like one.
    (when (and (placeholder? text) (not (and (#{:file :directory} type) (.exists (File. ^String text)))))
      (refuse-value variable " looks like a placeholder, but variables are not expanded here; write the value itself,"
                    " or set it in the environment instead."))
    (case type
      (:text :list)             text
      :host                     (host-to-bind variable text)
      :file                     (path variable text files/unusable)
      ;; The engine opens a directory, not the JVM, so the path only has to be decoded correctly.
      :directory                (path variable text files/unread)
      :split-keys               (split-keys/parse text)
      :flag                     (case (lower text)
                                  ("true" "yes" "1") true
                                  ("false" "no" "0") false
                                  (must-be "true or false"))
      (:port :ms :bytes :count) (let [size?  (and (= :bytes type) (str/starts-with? variable "QUORATE_"))
                                      number (integer text size?)]
                                  (if (and number (<= (long least) (long number) (long most)))
                                    number
                                    (must-be (str "an integer from " least " to " most
                                                  (when size? ", or such a size with a unit, as in 512MiB")))))
      (or (some #{(keyword (lower text))} type)
          (must-be (str/join " or " (map name type)))))))

(defn values
  "The settings in the map of variables `env`, by key. A blank variable counts as unset. Throws like [[refuse]]."
  [env]
  (into {} (for [{:keys [key variable] :as row} rows
                 :let  [text (get env variable)]
                 :when (not (str/blank? text))]
             [key (parse row (str/trim text))])))

(defn applying-in
  "Those of the [[values]] that apply in any of `places`."
  [values & places]
  (select-keys values (for [row rows :when (some (:in row) places)] (:key row))))
