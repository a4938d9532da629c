(ns quorate.cli.slow-link-test
  "The server closes the connection long before a rejected upload has crossed a slow link. The loader used to report
  that as a broken connection."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cli.support :refer [certificate! failure]]
            [quorate.clusters :as clusters]
            [quorate.common.connection :as connection]
            [quorate.load-stub :as stub]
            [quorate.ring.api :as api])
  (:import (java.io IOException)
           (java.net InetSocketAddress ServerSocket Socket)))

(set! *warn-on-reflection* true)

(defn- pump!
  "Copies until either side ends, pausing after each 16 KiB."
  [^Socket from ^Socket to pause-ms]
  (let [buffer (byte-array 16384)]
    (try (loop []
           (let [got (.read (.getInputStream from) buffer)]
             (if (neg? got)
               (.shutdownOutput to)
               (do (.write (.getOutputStream to) buffer 0 got)
                   (Thread/sleep (long pause-ms))
                   (recur)))))
         (catch IOException _ nil))))

(defn- slow-link
  "Relays connections to the server at `url`, with uploads at about 500 kB/s, until it is closed."
  ^ServerSocket [url]
  (let [listener (doto (ServerSocket.) (.setReceiveBufferSize 65536) (.bind (InetSocketAddress. "127.0.0.1" 0)))]
    (future (while true
              (let [client (.accept listener)]
                (future (with-open [client client, server (Socket. "127.0.0.1" (int (:port (connection/endpoint url))))]
                          (let [response (future (pump! server client 0))]
                            (pump! client server 30)
                            @response))))))
    listener))

(deftest a-rejected-upload-is-reported-with-its-reason
  (clusters/with-directory
   (fn [directory]
     (api/with-server [store admin nil {:admin-token api/admin}]
       (let [tls    (certificate! directory)
             value  (.repeat "x" 8000000)
             file   #(str (doto (io/file directory %1) (spit %2)))
             token  (file "token" (:token (api/with-token admin {:write ["mine/"]})))
             access ["--token-file" token "--ca" (:ca tls) "--timeout" "60"]
             serve  #(:url (api/serve store (merge % {:limits {:body-bytes-max 1000000}})))]
         (with-open [plain (slow-link (serve nil)), secure (slow-link (serve {:tls tls}))]
           (doseq [{:keys [reason loaded put imported]}
                   (vec (for [[scheme ^ServerSocket link] {"http" plain, "https" secure}
                              [k reason] {"mine/k" "The value has 8000000 bytes", "other" "is not allowed to write"}
                              :let [url (str scheme "://127.0.0.1:" (.getLocalPort link))
                                    csv (file (str (random-uuid)) (str "key,value\n" k "," value))]]
                          {:reason   reason
                           :loaded   (future (apply stub/run-load (str "mine/a 1\n" k " " value "\nmine/b 2\n")
                                                    url "-c" "1" "--retry-ms" "0" access))
                           :put      (future (apply failure url "put" k value access))
                           :imported (future (apply failure url "import" csv access))}))]
             (is (= [2 1 {}] ((juxt :operations :invalid-lines :errors) @loaded)))
             (is (some #(and (str/starts-with? % "Line 2 was rejected") (str/includes? % reason)) (:said @loaded)))
             (is (re-find (re-pattern (str "^1 .*" reason)) @put))
             (is (re-find (re-pattern (str "(?s)^1 .*" reason ".*line 2")) @imported)))))))))
