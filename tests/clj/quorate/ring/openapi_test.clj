(ns quorate.ring.openapi-test
  "Checks the OpenAPI description against the server, also with the tools in tests/openapi."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.ring.api :as api :refer [with-server]]
            [quorate.ring.openapi :as openapi]
            [quorate.skips :as skips]
            [quorate.test :as qt])
  (:import (java.io Closeable File)))

(set! *warn-on-reflection* true)

(def ^:private described
  "The operations by path and method, with 0 for each path parameter."
  (update-keys (:paths openapi/description) #(str/replace % #"\{\w+\}" "0")))

(deftest the-description-has-every-query-parameter
  (with-server [_ http]
    (let [compared (for [[path operations]            described
                         [method {:keys [parameters]}] operations
                         ;; The others ignore their query, or do not list what they take.
                         :let  [[_ taken] (re-find #"request takes (?:none|no parameters|([\w, ]+))"
                                                   (api/text http (str (str/upper-case method) " " path "?unknown")))]
                         :when taken]
                     (is (= (set (str/split taken #", "))
                            (disj (set (map :name (filter #(= "query" (:in %)) parameters))) "keys" "while"))
                         (str method " " path)))]
      (is (< 25 (count compared))))))

(deftest operation-ids-are-unique
  (is (apply distinct? (map :operationId (mapcat vals (vals described))))))

;; --- tools

(defn- absolute [& parts] (.getAbsolutePath ^File (apply io/file parts)))
(defn- script [file] (absolute "tests/openapi" file))

(defn- with-tools
  "Calls `(f run)`. `(run tool & arguments)` expects success. Its environment has no proxy settings."
  [f]
  (if (.exists (io/file "target/openapi/requirements.txt"))
    (clusters/with-directory
     (fn [directory]
       (f (fn [tool & arguments]
            (let [{:keys [exit out err]}
                  (shell/with-sh-env {"PYTHONPATH"          (str directory ":" (script "."))
                                      "PYTHONPYCACHEPREFIX" (absolute "target/openapi/cache")
                                      "PYTHONHASHSEED"      "0", "PYTHONUTF8" "1", "SCHEMATHESIS_HOOKS" "hooks"}
                    (shell/with-sh-dir directory (apply shell/sh (absolute "target/openapi/bin" tool) arguments)))]
              (is (= 0 exit) (str/replace (str out err) #"\n\s*\n" "\n"))
              out)))))
    (skips/skip! "schemathesis is not installed; run tests/openapi/install.sh")))

(deftest every-operation-succeeds-as-described
  (with-tools
    (fn [run]
      (with-open [cluster (qt/cluster 1 (assoc api/patient :replicas 1, :raw-split-at ["m"]))]
        (let [store (qt/node cluster "a")]
          (.close ^Closeable (q/reader (q/log store "tour") "tour"))
          (kv/put!! (qt/client cluster) :connected true)
          (with-server [_ {unpartitioned :url} nil {:admin-token api/admin}]
            (run "python" (script "tour.py") (:url (api/serve store :admin-token api/admin)) api/admin
                 unpartitioned)))))))

(deftest a-generated-client-runs-a-transaction
  (with-tools
    (fn [run]
      (with-server [store {:keys [url token]} nil {:admin-token api/admin, :prefix "/quorate"}]
        (run "openapi-python-client" "generate" "--url" (str url "/_openapi.json") "--meta" "none"
             "--config" (script "generator.yml"))
        (run "python" (script "generated_client.py") url token)
        (is (= "ada" (slurp (:value (kv/get!! (kv/raw store) "seats/1")))))))))

(defn- schemathesis [& options]
  (with-tools
    (fn [run]
      (with-server [_ {:keys [url token]} nil {:admin-token api/admin}]
        (apply run "schemathesis" "--no-color" "--config-file" (script "schemathesis.toml")
               "run" (str url "/_openapi.json") "--url" url "--header" (str "Authorization: Bearer " token) options)))))

(deftest schemathesis-passes
  (if-let [examples (System/getenv "QUORATE_OPENAPI_EXAMPLES")]
    (println (schemathesis "--max-examples" examples "--seed" (or (System/getenv "QUORATE_OPENAPI_SEED") "1")))
    (schemathesis "--phases" "fuzzing" "--max-examples" "3" "--generation-deterministic" "--no-shrink")))
