(ns quorate.compatibility.junit
  "Runs a compiled JUnit class for `quorate.compatibility.runner`."
  (:require [clojure.core.async]) ; or the first state machine loads it within a JUnit timeout
  (:import (org.junit.platform.engine DiscoverySelector FilterResult TestDescriptor)
           (org.junit.platform.engine.discovery DiscoverySelectors)
           (org.junit.platform.engine.support.descriptor MethodSource)
           (org.junit.platform.launcher LauncherDiscoveryRequest PostDiscoveryFilter TestExecutionListener)
           (org.junit.platform.launcher.core LauncherDiscoveryRequestBuilder LauncherFactory)))

(set! *warn-on-reflection* true)

(defn- id-of [class-name ^java.util.Optional source]
  (let [source (.orElse source nil)]
    (str class-name "/" (if (instance? MethodSource source) (.getMethodName ^MethodSource source) "class"))))

(defn run-class!
  "Runs the tests whose names pass `selected?`, and calls `(record! name why-skipped exceptions)` for each."
  [^String class-name selected? record!]
  (let [chosen   (reify PostDiscoveryFilter
                   (apply [_ test]
                     (FilterResult/includedIf
                      (boolean (selected? (id-of class-name (.getSource ^TestDescriptor test)))))))
        listener (reify TestExecutionListener
                   (executionSkipped [_ test reason]
                     (record! (id-of class-name (.getSource test)) reason nil))
                   (executionFinished [_ test result]
                     (let [thrown (.orElse (.getThrowable result) nil)]
                       (when (or thrown (.isTest test))
                         (record! (id-of class-name (.getSource test)) nil (when thrown [thrown]))))))
        request  (-> (LauncherDiscoveryRequestBuilder/request)
                     (.selectors ^"[Lorg.junit.platform.engine.DiscoverySelector;"
                                 (into-array DiscoverySelector [(DiscoverySelectors/selectClass class-name)]))
                     (.filters (into-array PostDiscoveryFilter [chosen]))
                     (.build))]
    (.execute (LauncherFactory/create) ^LauncherDiscoveryRequest request
              ^"[Lorg.junit.platform.launcher.TestExecutionListener;" (into-array TestExecutionListener [listener]))))
