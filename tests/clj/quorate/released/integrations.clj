(ns quorate.released.integrations
  "The released Java types of the Spring Boot starter and the ShedLock provider are frozen, and the starter's properties
  keep their names and defaults. It needs their jars and Spring on the class path; see tests/integrations/run.sh."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.released.java-api :as java-api])
  (:import (clojure.lang Reflector RT)
           (java.io File)))

(set! *warn-on-reflection* true)

(def ^:private properties-class "quorate.spring.QuorateProperties")
(def ^:private provider-class "quorate.shedlock.QuorateLockProvider")

(def ^:private safer-defaults
  "Defaults that have changed on purpose. Each has an upgrade step in the changelog."
  {"quorate.jobs.fail-on-conflicting-listeners" "true"})

(defn- group? [x]
  (and (some? x) (not (instance? Enum x)) (str/starts-with? (.getName (class x)) properties-class)))

(defn- flattened [prefix group]
  (into (sorted-map)
        (mapcat (fn [[k value]]
                  (let [property (str prefix "." (str/lower-case (str/replace (name k) #"(?=[A-Z])" "-")))]
                    (if (group? value) (flattened property value) {property (some-> value str)}))))
        (dissoc (into {} (bean group)) :class)))

(defn- properties
  "The starter's properties, with their defaults as text."
  []
  (flattened "quorate" (Reflector/invokeConstructor (RT/classForName properties-class) (object-array 0))))

(defn record!
  "Describes the jars on the class path in `folder`."
  [folder]
  (java-api/record! folder [properties-class provider-class])
  (java-api/write! (io/file folder "properties.edn") (properties)))

(defn- breaking-changes [folder]
  (let [text #(slurp (io/file folder %)), now (properties)]
    (concat (java-api/breaking-changes (str/split-lines (text "java.txt")) (edn/read-string (text "java-types.edn"))
                                       (RT/baseLoader))
            (for [[property default] (edn/read-string (text "properties.edn"))
                  :when (not= (get safer-defaults property default) (get now property :gone))]
              [property default (get now property :gone)]))))

(defn -main
  "Prints the breaking changes since each release below the folder `releases`. Exits with 0 if there are none."
  [releases]
  (let [folders (filter #(.isDirectory ^File %) (map #(io/file % "integrations") (.listFiles (io/file releases))))
        changes (if (seq folders)
                  (mapcat breaking-changes folders)
                  [[:no-release-in releases]])]
    (run! prn changes)
    (System/exit (if (seq changes) 1 0))))
