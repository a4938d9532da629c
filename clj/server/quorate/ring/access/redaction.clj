(ns quorate.ring.access.redaction
  "Keeps stored keys out of diagnostics, and the paths of TLS files out of the responses that need no token."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.ring.access :as access]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection])
  (:import (java.util.regex Pattern)))

(set! *warn-on-reflection* true)

(defn- placeholders [{:keys [store tls]}]
  (into {} (for [files       [tls (some-> store :kv spi/tls-files)]
                 [kind file] (select-keys files [:ca :key :cert])
                 :when       file
                 path        [(str file) (str (io/file (str file))) (.getAbsolutePath (io/file (str file)))]]
             [path (str "<" (name kind) " file>")])))

(defn- update-strings
  "Unlike `clojure.walk`, this keeps the order of a map's keys."
  [x f]
  (cond (string? x)     (f x)
        (map? x)        (reduce-kv #(assoc %1 %2 (update-strings %3 f)) x x)
        (sequential? x) (mapv #(update-strings % f) x)
        :else           x))

(defn for-token
  "`x`, whose messages name only the keys that `grant` may read."
  [x grant]
  (update-strings x (fn [text] (inspection/mask-keys text #(access/may-typed? grant :read %)))))

(defn without-keys
  "`x`, whose messages name no keys."
  [x]
  (update-strings x #(inspection/mask-keys % (constantly false))))

(defn- without-paths [x context]
  (if-let [by-path (not-empty (placeholders context))]
    (let [paths   (str/join "|" (map #(Pattern/quote %) (sort-by count > (keys by-path))))
          pattern (re-pattern (str "(?<!\\w)(?:" paths ")(?!\\w)"))]
      (update-strings x #(str/replace % pattern by-path)))
    x))

(defn status
  "A node's `status` with placeholders for the keys and TLS files that its messages name."
  [status context]
  (some-> status (merge (-> (select-keys status [:problem :last-problems :waiting-for :out-of-service])
                            without-keys
                            (without-paths context)))))
