(ns quorate.released.errors-test
  "Errors keep the numbers, keywords and Java reasons by which programs and old clients recognize them."
  (:require [clojure.test :refer [deftest is]]
            [quorate.impl.codec.errors :as errors]
            [quorate.released.fixtures :as fixtures :refer [documented]])
  (:import (quorate.java QuorateException)
           (quorate.jni Code)))

(set! *warn-on-reflection* true)

(deftest the-engines-codes-keep-their-meaning
  (doseq [[number [java-name error]] (documented :error-codes)]
    (is (= error (:error (ex-data (errors/from-code number "")))))
    (when java-name
      (is (= java-name (str (Code/of number)))))))

(defn- in-java ^QuorateException [e]
  (let [of (doto (.getDeclaredMethod QuorateException "of" (into-array [Throwable])) (.setAccessible true))]
    (.invoke of nil (object-array [e]))))

(deftest errors-keep-their-java-reasons
  (is (= [] (fixtures/missing-from-sources (map str (keys (documented :errors))))))
  (doseq [[error reason] (documented :errors)
          :let [e (in-java (errors/error error ""))]]
    (is (= [(str error) reason] [(.code e) (str (.reason e))]))))
