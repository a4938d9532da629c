(ns quorate.cluster.page-test
  "The packaged server has all of the console's files. `quorate.console.*` tests them in a browser."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(deftest the-server-serves-the-whole-console
  (nodes/with-folder
    (fn [folder]
      (let [[server] (nodes/start (nodes/named folder {"a" (first (clusters/server-ports 1))} "a"))
            files    (keep #(second (re-find #"/page/(.*\.(?:js|css))$" (str %))) (file-seq (io/file "clj/resources")))
            index    (:text (http/fetch server "/" :headers {"Accept" "text/html"}))]
        (is (re-find #"src=\"_page/page.js\"" index))
        (is (nil? (re-find #"(?:src|href)=\"/" index)) "an absolute path would leave a proxy's prefix")
        (is (some #{"page.js"} files))
        (doseq [file (conj files "vendor/uplot.js" "vendor/uplot.css")]
          (is (= 200 (:status (http/fetch server (str "/_page/" file)))) file))))))
