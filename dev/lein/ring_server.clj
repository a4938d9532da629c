(ns leiningen.ring-server
  "The Leiningen task behind `lein ring server`."
  (:require [leiningen.core.eval :as eval]
            [leiningen.core.main :as main]
            [leiningen.core.project :as project]
            [leiningen.native-library :as native-library]
            [leiningen.server-classes :as server-classes]))

(defn ring-server
  "Run the server that PORT, CLUSTER, JOIN and the other variables of docs/configuration.md describe."
  [project & arguments]
  (native-library/native-library project)
  (let [{:keys [archive jars]} (server-classes/built project)]
    (try
      (-> (project/merge-profiles project [:compiled])
          ;; Leiningen begins the class path with these.
          (update :test-paths #(concat jars %))
          (update :jvm-opts concat server-classes/quiet [(str "-XX:SharedArchiveFile=" archive)])
          (eval/eval-in `((requiring-resolve 'quorate.ring.main/-main) ~@arguments)))
      (catch clojure.lang.ExceptionInfo e
        ;; The server has said why.
        (main/exit (or (:exit-code (ex-data e)) (throw e)))))))
