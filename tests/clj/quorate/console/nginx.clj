(ns quorate.console.nginx
  "A real nginx in front of a server."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.clusters :as clusters]
            [quorate.ring.client :as client])
  (:import (java.io File)
           (java.util List)))

(set! *warn-on-reflection* true)

(def program
  "The path of nginx, or nil. dev/deps.sh puts it in target."
  (->> (cons "target/nginx" (str/split (System/getenv "PATH") #":"))
       (map #(io/file % "nginx"))
       (some (fn [^File file] (when (.canExecute file) (.getAbsolutePath file))))))

(defn- configuration [address port]
  (-> (str "daemon off; master_process off; pid pid; events {}
            http { access_log off; gzip on; gzip_types *; gzip_min_length 1;"
           (str/join (map #(str % "_temp_path " % ";") ["client_body" "proxy" "fastcgi" "uwsgi" "scgi"]))
           "server { listen " address "; location /plain/ { proxy_pass http://127.0.0.1:3000/; }"
           (second (re-find #"(?s)```nginx(.*?)```" (slurp "docs/deployment.md"))) "}}")
      (str/replace #":3000\b" (str ":" port))))

(defn with-proxy
  "Calls `f` with the proxy's origin. `/quorate` is configured as in the manual, and `/plain` normalizes paths."
  [{:keys [url]} f]
  (clusters/with-directory
    (fn [directory]
      (let [[address] (clusters/free-addresses 1)
            origin    (str "http://" address)
            _         (spit (io/file directory "conf") (configuration address (re-find #"\d+$" url)))
            command   [program "-p" (str directory) "-c" "conf" "-e" "stderr"]
            process   (.start (.inheritIO (ProcessBuilder. ^List command)))]
        (try
          (clusters/eventually #(= 200 (client/status "GET" (str origin "/quorate/_alive"))))
          (f origin)
          (finally (.waitFor (.destroyForcibly process))))))))
