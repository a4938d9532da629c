(ns quorate.stock-ring-test
  "`quorate.ring/handler` in Ring's own Jetty adapter, on a class path without the server's Jetty."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.ring :as ring]
            [quorate.ring.client :refer [quorate request status]]
            [ring.adapter.jetty :as jetty]
            [ring.middleware.content-type :refer [wrap-content-type]]
            [ring.middleware.head :refer [wrap-head]]
            [ring.middleware.keyword-params :refer [wrap-keyword-params]]
            [ring.middleware.not-modified :refer [wrap-not-modified]]
            [ring.middleware.params :refer [wrap-params]])
  (:import (org.eclipse.jetty.server Server)))

(set! *warn-on-reflection* true)

(def ^:private form {"Content-Type" "application/x-www-form-urlencoded"})

(defn- with-app
  "Calls `(f origin directory)` with a synchronous adapter, then with an asynchronous one."
  [outermost f]
  (doseq [async? [false true]]
    (clusters/with-directory
     (fn [directory]
       (with-open [store (kv/open {:this-server "a", :servers ["a"], :log-directory (io/file directory "a")
                                   :log-level :error, :default-command-timeout 30000})]
         (let [app            (-> (ring/handler store {:prefix "/ops/kv", :allow-local? true})
                                  wrap-keyword-params wrap-params wrap-content-type wrap-not-modified wrap-head
                                  outermost)
               ^Server server (jetty/run-jetty app {:host "127.0.0.1", :port 0, :join? false, :async? async?})]
           (try (testing (str "async? " async?)
                  (f (str "http://localhost:" (.getPort (.getURI server))) directory))
                (finally (.stop server)))))))))

(deftest the-api-page-and-cli-work-under-a-prefix
  (with-app identity
    (fn [origin directory]
      (let [url  (str origin "/ops/kv")
            file (str (io/file directory "backup"))]
        (is (= 201 (status "PUT" (str url "/a%2Fb?ttl=600") :body "value")))
        (is (= "value" (:text (request "GET" (str url "/a/b?consistency=lease")))))
        (is (= 404 (status "GET" (str origin "/ops/kva/b"))))
        (is (= "./kv/" (:location (request "GET" url))))
        (let [page  (:text (request "GET" (str url "/") :headers {"Accept" "text/html"}))
              links (map second (re-seq #"(?:src|href)=\"([^\":]+)\"" page))]
          (is (= [200 200 200 200] (map #(status "GET" (str (.resolve (java.net.URI. (str url "/")) ^String %)))
                                        links))))
        (is (= 201 (status "POST" (str url "/_queues/q") :body "job")))
        (is (= 204 (status "DELETE" (str origin (:location (request "POST" (str url "/_queues/q/take?wait=20")))))))
        (is (re-find #"a +- +leader" (quorate url "status")))
        (quorate url "backup" file)
        (is (= [true] (map :ok? (backup/verify file))))
        (let [token (quorate url "token" "ops" "--admin")]
          (is (= [401 200] (map #(status "GET" (str url "/a/b") :token %) [nil token]))))))))

(deftest a-body-that-middleware-consumed-is-never-stored
  (with-app identity
    (fn [origin _]
      (doseq [chunked? [false true]]
        (is (= 415 (status "PUT" (str origin "/ops/kv/k") :body "a=b", :headers form, :chunked? chunked?))))
      (is (= 404 (status "GET" (str origin "/ops/kv/k")))))))

(deftest wrap-raw-body-keeps-a-form-intact
  (with-app #(ring/wrap-raw-body % "/ops/kv")
    (fn [origin _]
      (is (= 201 (status "PUT" (str origin "/ops/kv/k") :body "a=b&%41", :headers form)))
      (is (= "a=b&%41" (:text (request "GET" (str origin "/ops/kv/k"))))))))
