(ns quorate.junit-test
  "The JUnit tests of tests/java pass, as do those in docs/testing.md, and the extension closes its clusters."
  (:require [clojure.core.async] ; or the first state machine loads it within a JUnit timeout
            [clojure.java.io :as io]
            [clojure.test :refer [deftest is use-fixtures]]
            [quorate.clusters :as clusters]
            [quorate.raft :as raft])
  (:import (java.io ByteArrayOutputStream File)
           (java.net URL URLClassLoader)
           (javax.tools ToolProvider)
           (org.junit.platform.engine DiscoverySelector)
           (org.junit.platform.engine.discovery DiscoverySelectors)
           (org.junit.platform.launcher LauncherDiscoveryRequest TestExecutionListener)
           (org.junit.platform.launcher.core LauncherDiscoveryRequestBuilder LauncherFactory)
           (org.junit.platform.launcher.listeners SummaryGeneratingListener TestExecutionSummary
                                                  TestExecutionSummary$Failure)))

(set! *warn-on-reflection* true)

(defn- compile!
  "Compiles the Java sources `files` to `directory`, with warnings as errors. Returns a function that loads a class of
  them by its name."
  [^File directory files]
  (let [messages (ByteArrayOutputStream.)
        options  (into ["--release" "25" "-Xlint:all,-path" "-Werror" "-d" (str directory) "-cp"
                        (System/getProperty "java.class.path")]
                       (map str) files)]
    (is (zero? (.run (ToolProvider/getSystemJavaCompiler) nil messages messages (into-array String options)))
        (str messages))
    (let [loader (URLClassLoader. (into-array URL [(.toURL (.toURI directory))])
                                  (.getContextClassLoader (Thread/currentThread)))]
      (fn [class-name] (Class/forName class-name true loader)))))

(defn- run-by-junit ^TestExecutionSummary [^Class tests]
  (let [listener (SummaryGeneratingListener.)
        request  (-> (LauncherDiscoveryRequestBuilder/request)
                     (.selectors ^"[Lorg.junit.platform.engine.DiscoverySelector;"
                                 (into-array DiscoverySelector [(DiscoverySelectors/selectClass tests)]))
                     (.configurationParameter "junit.jupiter.execution.timeout.default" "60 s")
                     (.build))]
    (.execute (LauncherFactory/create) ^LauncherDiscoveryRequest request
              ^"[Lorg.junit.platform.launcher.TestExecutionListener;" (into-array TestExecutionListener [listener]))
    (.getSummary listener)))

(defn- outcome
  "Runs the JUnit class `tests` and returns `[succeeded failures]`. Asserts that no node is left running."
  [tests]
  (let [before  (raft/running)
        summary (run-by-junit tests)]
    (is (= before (raft/running)))
    [(.getTestsSucceededCount summary)
     (mapv (fn [^TestExecutionSummary$Failure failure]
             (str (.getDisplayName (.getTestIdentifier failure)) ": " (ex-message (.getException failure))))
           (.getFailures summary))]))

(defn- outcome-of-source [class-name code]
  (clusters/with-directory
   (fn [directory]
     (let [file (doto (io/file directory (str class-name ".java")) (spit code))]
       (outcome ((compile! directory [file]) class-name))))))

(def ^:private sources (sort (filter #(.isFile ^File %) (file-seq (io/file "tests/java")))))

(def ^:private ^:dynamic *load-class* nil)

(use-fixtures :once (fn [tests]
                      (clusters/with-directory #(binding [*load-class* (compile! % sources)] (tests)))))

(defn- check-class [^File file class-name]
  ;; Counted in the source, so that a test that JUnit does not discover fails the comparison.
  (let [n (count (re-seq #"(?m)^\s*@Test\b" (slurp file)))]
    (is (pos? n))
    (is (= [n []] (outcome (*load-class* (str "quorate.java." class-name)))))))

;; One test for each class, so that it can be selected and timed: quorate.junit-test/LocksTest.
(doseq [^File file sources
        :let       [[_ class-name] (re-matches #"(.*Test)\.java" (.getName file))]
        :when      class-name]
  (intern *ns* (with-meta (symbol class-name) {:test #(check-class file class-name)})))

(def ^:private page-imports
  "import static org.junit.jupiter.api.Assertions.*;
   import java.util.List;
   import org.junit.jupiter.api.Test;
   import org.junit.jupiter.api.extension.RegisterExtension;
   import quorate.java.*;
   import quorate.java.junit.ClusterExtension;")

(deftest the-junit-tests-of-the-page-pass
  (let [blocks (map second (re-seq #"(?s)```java\n(.*?)```" (slurp "docs/testing.md")))]
    (is (seq blocks))
    (doseq [code blocks]
      (is (= [1 []] (outcome-of-source (second (re-find #"class (\w+)" code)) (str page-imports code)))))))

(def ^:private shared-cluster
  "import static org.junit.jupiter.api.Assertions.assertSame;
   import org.junit.jupiter.api.Test;
   import org.junit.jupiter.api.extension.ExtendWith;
   import quorate.java.KvStore;
   import quorate.java.TestCluster;
   import quorate.java.junit.ClusterExtension;

   @ExtendWith(ClusterExtension.class)
   class SharedTest {
       static TestCluster<KvStore> first;

       static void same(TestCluster<KvStore> cluster) {
           first = first == null ? cluster : first;
           assertSame(first, cluster);
       }

       @Test void one(TestCluster<KvStore> cluster) { same(cluster); }
       @Test void another(TestCluster<KvStore> cluster) { same(cluster); }
       @Test void failing(TestCluster<KvStore> cluster) {
           cluster.pause(cluster.untilLeader());
           throw new IllegalStateException(\"on purpose\");
       }
   }")

(deftest the-tests-of-a-class-can-share-a-cluster-which-is-closed-after-a-failure
  (is (= [2 ["failing(TestCluster): on purpose"]] (outcome-of-source "SharedTest" shared-cluster))))
