(ns quorate.misuse-test
  "An absent or mistyped value never widens an operation. Every argument and option of every public operation that
  writes, deletes or guards gets nil, an empty value and one of another type. It is refused with nothing changed, or has
  the meaning that its row states. A new operation needs a row in `quorate.misuse`."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is use-fixtures]]
            [quorate.misuse.check :as check]
            [quorate.misuse.clojure-api :as clojure-api]
            [quorate.misuse.commands :as commands]
            [quorate.misuse.http-api :as http-api]
            [quorate.misuse.java-api :as java-api]
            [quorate.misuse.scenes :as scenes]
            [quorate.ring.api :as api])
  (:import (java.io File)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (quorate.java Quorate)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *scene*)

(use-fixtures :once
  (fn [tests]
    (let [directory (Files/createTempDirectory "quorate-misuse" (make-array FileAttribute 0))
          builder   (doto (Quorate/kv "a")
                      (.directory (.resolve directory "store"))
                      (.set "log-bytes" 8388608)
                      (.set "session-ms" 600000)
                      (.set "default-command-timeout" 60000))]
      (try
        (with-open [java (.open builder)]
          (let [store (.unwrap java)]
            (binding [*scene* (atom (scenes/renewed {:store store, :java java, :directory (.toFile directory)
                                                     :http  (api/serve store :admin-token api/admin)}))]
              (tests))))
        (finally (run! File/.delete (reverse (file-seq (.toFile directory)))))))))

(defn- check! [operations]
  (let [faults (check/faults *scene* operations)]
    (is (zero? (count faults)) (str/join "\n" faults))))

(deftest every-operation-has-a-row
  (is (empty? (concat (clojure-api/unlisted) (java-api/unlisted) (http-api/unlisted) (commands/unlisted)))))

(deftest in-clojure
  (check! (clojure-api/operations *scene*)))

(deftest in-java
  (check! (java-api/operations)))

(deftest over-http
  (check! (http-api/operations *scene*)))

(deftest on-the-command-line
  (check! (commands/operations)))
