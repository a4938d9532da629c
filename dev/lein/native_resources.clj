(ns leiningen.native-resources
  "The Leiningen task `native-resources`: builds the native library for jars."
  (:require [clojure.java.io :as io]
            [leiningen.core.main :as main]))

(defn native-resources
  "Put the fully optimised native library where jars get it from; see dev/native-resources.sh."
  [{:keys [root]} & _]
  (let [status (-> (ProcessBuilder. ["dev/native-resources.sh"])
                   (.directory (io/file root)) .inheritIO .start .waitFor)]
    (when-not (zero? status)
      (main/abort "The native library could not be built; see above."))))
