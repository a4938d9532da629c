(ns quorate.deferred-test
  "A program that requires only `quorate.raft` can use all of it. Runs in a separate JVM, where nothing else is loaded."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]])
  (:import (quorate.impl Vars)))

(set! *warn-on-reflection* true)

(def ^:private program
  "Prints a map. The definitions of `directory`, `address` and `compiled?` are prepended."
  '[(require '[quorate.raft :as raft])
    (defn loaded []
      (set (for [feature ["codec.keys" "tokens" "audit" "client" "replay.history"]
                 :when (find-ns (symbol (str "quorate.impl." feature)))]
             feature)))
    (defn config [folder more]
      (merge {:this-server "a", :servers ["a"], :log-directory (str directory "/" folder), :log-level :error
              :default-command-timeout 60000}
             more))
    (def adding {:initial-state 0, :reducer (fn [sum n _] [(+ sum n) (+ sum n)])})
    (defn alone []
      (with-open [node (raft/start (config "alone" adding))]
        [(raft/submit!! node 1) (:role (raft/status node))
         (.contains (raft/metrics node) "quorate_audit_dropped_total 0")]))
    (defn with-client []
      (with-open [_      (raft/start (config "served" (assoc adding :clients {:listen address
                                                                              :tokens [{:token "t", :admin? true}]})))
                  client (raft/connect {:servers [address], :token (fn [] "t"), :connect-timeout-ms 60000
                                        :default-command-timeout 60000})]
        (raft/submit!! client 2)))
    (defn partitioned []
      (with-open [node (raft/start (config "store" {:machine :kv, :split-at ["m"]}))]
        (raft/sync node)
        (into #{} (keep :from) (:partitions (raft/status node)))))
    (defn past []
      [(into [] (map :entry) (raft/history (str directory "/alone")))
       (raft/state-at (str directory "/alone") 1 adding)])
    (let [found  (promise)
          thread (Thread. (fn [] (deliver found (try {:alone (alone), :at-first (loaded), :client (with-client)
                                                      :split-at (partitioned), :past (past), :at-last (loaded)}
                                                     (catch Throwable t {:failure (pr-str t)})))))]
      ;; Logging works under such a loader only in the classes of dev/lein/compiled_classes.clj.
      (when compiled?
        (.setContextClassLoader thread (ClassLoader/getPlatformClassLoader)))
      ;; Other libraries are still loaded under the lock.
      (require 'clojure.core.async)
      ;; As in a namespace that waits for another thread while `requiring-resolve` loads it.
      (locking clojure.lang.RT/REQUIRE_LOCK
        (.start thread)
        (prn (deref found 600000 {:failure "It hangs."}))))
    (System/exit 0)])

(defn- run-program [directory]
  (let [file  (io/file directory "program.clj")
        given [(list 'def 'directory (str directory)) (list 'def 'address (first (clusters/free-addresses 1)))
               (list 'def 'compiled? (some? (io/resource "quorate/raft__init.class")))]
        _     (spit file (apply str (map prn-str (concat given program))))
        said  (apply shell/sh (clusters/java-command "-Dclojure.spec.skip-macros=true"
                                                     "-cp" (System/getProperty "java.class.path")
                                                     "clojure.main" (str file)))]
    (or (edn/read-string (last (str/split-lines (:out said))))
        said)))

(deftest features-load-when-they-are-first-used
  (is (= {:alone    [1 :leader true]
          :at-first #{}
          :client   2
          :split-at #{"m"}
          :past     [[1] 1]
          :at-last  #{"codec.keys" "tokens" "audit" "client" "replay.history"}}
         (clusters/with-directory run-program))))

(deftest a-first-use-waits-for-a-thread-that-is-loading-the-namespace
  (let [lib    (gensym "quorate.loading")
        ;; The `ns` form already marks its namespace as loaded.
        _      (binding [*ns* *ns*] (eval (list 'ns lib)))
        found  (promise)
        thread (doto (Thread. #(deliver found (try (Vars/resolveDeferred (str lib) "f") (catch Exception e e))))
                 .start)]
    (try (is (eventually #(#{Thread$State/TIMED_WAITING Thread$State/TERMINATED} (.getState thread))))
         (let [defined (intern lib 'f inc)]
           (is (= defined (deref found 60000 :hangs))))
         (finally (remove-ns lib)))))
