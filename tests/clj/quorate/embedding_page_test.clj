(ns quorate.embedding-page-test
  "Runs the examples of docs/embedding-http.md as `quorate.docs-test` does, with a free port in place of the page's."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest]]
            [quorate.clusters :as clusters]
            [quorate.docs-test :as docs]))

(set! *warn-on-reflection* true)

(defn- run-with [run]
  (let [page   (io/file "docs/embedding-http.md")
        [port] (clusters/server-ports 1)]
    (#'docs/on-page page #(run page (str/replace % #"\b8080\b" (str port))))))

(deftest the-clojure-examples-run
  (run-with #'docs/run-page))

(deftest the-java-example-runs
  (run-with #'docs/run-java))
