(ns quorate.connect.suites-test
  "One pass of `make test-clients`."
  (:require [clojure.test :refer [deftest]]
            [quorate.connect.suites :as suites]))

(set! *warn-on-reflection* true)

(deftest the-suites-pass-through-clients
  (run! #(suites/run-suite! :server %) suites/namespaces))
