(ns quorate.reload-test
  "A node survives reloading or removing its namespaces, as at a REPL. Runs in a separate JVM to isolate other tests."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters])
  (:import (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private program
  "A program that prints a map. The definition of `directory` is prepended."
  '[(require '[quorate.raft :as raft] '[quorate.kv :as kv])
    (defn entry! [node entry]
      (let [p (promise)]
        (raft/new-entry node entry #(deliver p %))
        (deref p 20000 :never)))
    (defn config [n]
      {:this-server "a", :servers ["a"], :log-directory (str directory "/" n), :log-level :error
       :initial-state 0, :reducer (fn [s e _] [(+ s e) (+ s e)])})
    (def node (raft/start (config "node")))
    (def store (kv/open (dissoc (config "store") :initial-state :reducer)))
    (def before [(entry! node 1) (:revision (kv/put!! store "k" :v))])

    (require 'quorate.kv :reload-all)
    (def reloaded
      [(entry! node 2) (raft/sync node) (:value (kv/get!! store "k")) (:role (raft/status node)) (count (raft/running))
       (pr-str node)])

    ;; As clojure.tools.namespace's refresh does.
    (doseq [n (all-ns) :when (re-find #"^quorate\." (str (ns-name n)))]
      (remove-ns (ns-name n))
      (dosync (commute @#'clojure.core/*loaded-libs* disj (ns-name n))))
    (doseq [a '[raft kv]] (ns-unalias *ns* a))
    (require '[quorate.raft :as raft] '[quorate.kv :as kv])
    (def removed
      [(entry! node 3) (raft/sync node) (:value (kv/get!! store "k")) (:role (raft/status node)) (count (raft/running))
       (pr-str node)])
    (def closed [(raft/close node) (raft/close node) (kv/close store) (raft/running)])
    (def again (with-open [node (raft/start (config "node"))] (raft/sync node) (entry! node 4)))
    (def threads (loop [tries 600]
                   (let [left (filter #(re-find #"^quorate" %)
                                      (map #(.getName ^Thread %) (keys (Thread/getAllStackTraces))))]
                     (if (and (seq left) (pos? tries))
                       (do (Thread/sleep 50) (recur (dec tries)))
                       left))))
    ;; Left open, with a callback that never returns.
    (def stuck (let [p (promise)]
                 (raft/new-entry (raft/start (config "stuck")) 1 (fn [_] (deliver p :stuck) @(promise)))
                 (deref p 20000 :never)))
    (prn {:before before, :reloaded reloaded, :removed removed, :closed closed, :again again, :threads (vec threads),
          :stuck stuck})
    (shutdown-agents)])

(defn- class-path
  "This JVM's class path. With AOT classes it mirrors `lein repl`, whose user.clj reloads from source."
  []
  (cond-> (System/getProperty "java.class.path")
    (io/resource "quorate/kv__init.class") (str java.io.File/pathSeparator "clj/dev")))

(defn- run-program
  "Runs `program` in a JVM configured like this one and returns its output."
  [directory]
  (let [file    (io/file directory "program.clj")
        out     (io/file directory "out")
        _       (spit file (apply str (map prn-str (cons (list 'def 'directory (str directory)) program))))
        process (-> (ProcessBuilder. (clusters/java-command "-Dclojure.spec.skip-macros=true" "-cp" (class-path)
                                                            "clojure.main" (str file)))
                    (.redirectErrorStream true)
                    (.redirectOutput out)
                    (.start))]
    (try
      (when (is (.waitFor process 600 TimeUnit/SECONDS) "the JVM exits by itself")
        (let [said (slurp out)]
          (or (some #(when (.startsWith ^String % "{") (edn/read-string %)) (.split said "\n"))
              said)))
      (finally
        (.destroyForcibly process)))))

(deftest a-node-outlives-its-namespaces
  (clusters/with-directory
   (fn [directory]
     (let [{:keys [before reloaded removed closed again threads stuck] :as said} (run-program directory)]
       (is (= [1 1] before) (str said))
       (is (= [3 2 :v :leader 2] (take 5 reloaded)) "it goes on working, and whoever has lost it finds it")
       (is (= [6 3 :v :leader 2] (take 5 removed)))
       (doseq [printed [(last reloaded) (last removed)]]
         (is (re-matches #"#<quorate.raft/Node a leader, .*>" (str printed))))
       (is (= [:closed :closed :closed []] closed))
       (is (= 10 again) "from a directory that is free")
       (is (= [] threads))
       (is (= :stuck stuck) "and the JVM has ended nevertheless")))))
