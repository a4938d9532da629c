(ns leiningen.notices
  "The Leiningen task `notices`. Its implementation is loaded on demand, so other tasks do not wait for it."
  (:require [cemerick.pomegranate :as pomegranate]
            [clojure.java.io :as io]
            [leiningen.core.classpath :as classpath]))

(def ^:private folder (.getParent (io/file *file*)))

(defn notices
  "Write the licence notices of the `native` library or the `server` jar to target/jar-resources."
  [project part]
  (pomegranate/add-dependencies :coordinates '[[org.clojure/data.json "2.5.2" :exclusions [org.clojure/clojure]]]
                                :repositories (map classpath/add-repo-auth (:repositories project))
                                :mirrors (:mirrors project)
                                :local-repo (:local-repo project))
  (doseq [file ["jars.clj" "third_party.clj"]]
    (load-file (str (io/file folder file))))
  ((ns-resolve 'leiningen.third-party 'write!) project part))
