(ns quorate.cluster.nodes-test
  "The fixture of the tests with processes."
  (:require [clojure.test :refer [deftest is]]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(deftest an-exception-shows-the-output-of-the-processes
  (let [{:keys [error message]}
        (clusters/failure
         (nodes/with-folder
           (fn [_]
             (process/wait-exit (process/launch {"PORT" 1} :command ["sh" "-c" "echo no port >&2; exit 3"]) 60)
             (process/wait-exit (process/interactive ["-XX:+NoSuchOption"] 'some.program ["a"]) 60)
             (throw (ex-info "Connection refused." {:error :raft/unavailable})))))]
    (is (= :raft/unavailable error))
    (is (re-find #"^Connection refused\.\n--- server 1, exited with 3\nno port\n" message))
    (is (re-find #"\n--- some.program a, exited with 1\n.*NoSuchOption" message))))
