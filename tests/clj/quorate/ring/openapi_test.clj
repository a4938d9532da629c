(ns quorate.ring.openapi-test
  "Checks the OpenAPI description against the server, also with the tools in tests/openapi."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.ring :as ring]
            [quorate.ring.api :as api :refer [with-server]]
            [quorate.ring.openapi :as openapi]
            [quorate.skips :as skips]
            [quorate.test :as qt])
  (:import (java.io Closeable File)))

(set! *warn-on-reflection* true)

(def ^:private described
  "The operations by path and method, with 0 for each path parameter."
  (update-keys (:paths openapi/description) #(str/replace % #"\{\w+\}" "0")))

(defn- source-words
  "Routes are code, so any word that the server's sources quote may be a path segment."
  []
  (into #{} (comp (filter #(.isFile ^File %)) (mapcat #(re-seq #"\"/?([a-z_][a-z_.-]*)/?\"" (slurp %))) (map second))
        (mapcat #(.listFiles (io/file %)) ["clj/src/quorate/ring" "clj/src/quorate/ring/api"])))

(defn- methods-at
  "No route has TRACE, so the refusal lists its methods."
  [handle path]
  (some-> (handle {:request-method :trace, :uri path, :headers {}})
          (get-in [:headers "Allow"]) str/lower-case (str/split #", ") set (disj "head")))

(defn- routes-below
  "A word is a route if it is treated differently from the placeholder."
  [handle words parent]
  (let [wildcard (methods-at handle (str parent "/0"))]
    (cond-> (into {} (for [word words
                           path (cond-> [(str parent "/" word)] (not wildcard) (conj (str parent "/" word "/0")))
                           :let  [found (methods-at handle path)]
                           :when (and found (not= wildcard found))]
                       [path found]))
      wildcard (assoc (str parent "/0") wildcard))))

(deftest the-description-has-every-route-and-no-other
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [handle  (ring/handler (qt/node cluster "a") {:insecure? true})
          words   (source-words)
          parents (into (set (for [word words :when (str/starts-with? word "_")] (str "/" word)))
                        (mapcat #(reductions str "" (re-seq #"/[^/]+" %)))
                        (keys described))
          ;; Keys may contain slashes, and every unknown path is taken for a key.
          key?    (fn [[path methods]]
                    (or (str/starts-with? path "/_ttl/0/") (and (not= "/0" path) (= #{"get" "put" "delete"} methods))))
          served  (into #{} (comp (mapcat #(routes-below handle words %)) (remove key?)) parents)
          listed  (set (update-vals described (comp set keys)))]
      (is (empty? (remove listed served)) "undescribed")
      (is (empty? (remove served listed)) "not served"))))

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
          (run "python" (script "tour.py") (:url (api/serve store :admin-token api/admin)) api/admin))))))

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
