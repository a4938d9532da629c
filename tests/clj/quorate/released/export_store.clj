(ns quorate.released.export-store
  "Writes the files that `quorate.released.exports-test` imports. It must load on every release since 0.4.0."
  (:require [clojure.java.io :as io]
            [quorate.cli :as cli]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.ring :as ring])
  (:import (java.time LocalDate)))

(set! *warn-on-reflection* true)

;; Released files hold these keys: never change them.

(def typed
  {"same"           "typed"
   :decimal         1.50M
   42               nil
   [:user 7]        {:name "Grüße \"\\\n", :tags #{7 :x}, :at #inst "2026-12-20"}
   [:day (LocalDate/ofEpochDay 7)] [1/3 5N \a 'b]})

(def raw
  "Keys and values, as vectors of bytes."
  (into {[0 -1] [-1 0 -128]}
        (for [entry {"same" "raw", "empty" "", "a/b c" "Grüße \uD83D\uDE00\r\n"}]
          (mapv #(vec (.getBytes ^String % "UTF-8")) entry))))

(def expiring {:ttl {:ttl-ms 86400000}, :deadline {:expires-at #inst "2080-01-01"}})

(defn- fill! [store]
  (doseq [[k v] typed] (kv/put!! store k v))
  (doseq [[k v] raw] @(kv/raw-put! store (byte-array k) (byte-array v)))
  (doseq [[k opts] expiring] (kv/put!! store k 1 opts))
  (kv/put!! store :bytes (byte-array [0 -1])))

(defn -main
  "Exports one store to all.jsonl, raw.jsonl and edn.jsonl in `root`."
  [root]
  (.mkdirs (io/file root))
  (clusters/with-directory
   (fn [directory]
     (with-open [store  (kv/open {:this-server "a", :servers ["a"], :log-directory directory, :log-bytes 1048576
                                  :default-command-timeout 60000})
                 server (ring/serve store {:port 0})]
       (fill! store)
       (doseq [[file flags] {"all" [], "raw" ["--keys" "raw"], "edn" ["--keys" "edn"]}
               :let [words (into ["--server" (:url server) "export" "--output" (str root "/" file ".jsonl")] flags)]]
         (when-not (zero? (cli/run words))
           (throw (ex-info (str "quorate failed at " words ". Its output is above.") {})))))))
  (shutdown-agents))
