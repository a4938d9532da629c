(ns quorate.released.exports-test
  "The files that releases exported can be imported. See `quorate.released.export-store`."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.cli :as cli]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.released.export-store :as exported]
            [quorate.released.fixtures :as fixtures]
            [quorate.ring :as ring])
  (:import (java.io StringWriter)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(defn- import! [url file]
  (let [out (StringWriter.)]
    (is (zero? (binding [*out* out, *err* out] (cli/run ["--server" url "import" (str file) "--strict"])))
        (str out))))

(defn- check-store [store]
  (let [values (into {} (map (juxt :key :value)) (kv/entries store nil))]
    (is (= (assoc exported/typed :ttl 1, :deadline 1, :bytes [0 -1]) (update values :bytes vec))))
  (is (= exported/raw
         (into {} (map (juxt (comp vec :key) (comp vec :value))) (:entries @(kv/raw-scan store (byte-array 0))))))
  (is (< 80000000 (:ttl-ms (kv/ttl!! store :ttl)) 86400001))
  (is (= {:expires-at (Instant/parse "2080-01-01T00:00:00Z")} (kv/ttl!! store :deadline))))

(deftest exported-keys-values-and-ttls-are-imported
  (doseq [release (fixtures/releases-since "0.4.0"), files [["all.jsonl"] ["raw.jsonl" "edn.jsonl"]]]
    (testing (str release " " files)
      (clusters/with-directory
       (fn [directory]
         (with-open [store  (kv/open (fixtures/config directory "a" {:log-bytes 1048576}))
                     server (ring/serve store {:port 0})]
           (run! #(import! (:url server) (io/file release "exports" %)) files)
           (check-store store)))))))
