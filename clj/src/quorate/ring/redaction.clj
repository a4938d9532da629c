(ns quorate.ring.redaction
  "Keeps the paths of TLS files out of the responses that need no token."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.walk :as walk]
            [quorate.ring.view-store :as view-store]
            [quorate.spi :as spi])
  (:import (java.util.regex Pattern)))

(set! *warn-on-reflection* true)

(defn- placeholders [{:keys [store tls]}]
  (into {} (for [files       [tls (when (view-store/supported? store) (spi/tls-files (:kv store)))]
                 [kind file] (select-keys files [:ca :key :cert])
                 :when       file
                 path        [(str file) (str (io/file (str file))) (.getAbsolutePath (io/file (str file)))]]
             [path (str "<" (name kind) " file>")])))

(defn status
  "A node's `status` with placeholders for the TLS files that its messages name."
  [status context]
  (if-let [by-path (not-empty (placeholders context))]
    (let [paths   (str/join "|" (map #(Pattern/quote %) (sort-by count > (keys by-path))))
          pattern (re-pattern (str "(?<!\\w)(?:" paths ")(?!\\w)"))]
      (some-> status (merge (walk/postwalk #(cond-> % (string? %) (str/replace pattern by-path))
                                           (select-keys status [:problem :last-problems :waiting-for])))))
    status))
