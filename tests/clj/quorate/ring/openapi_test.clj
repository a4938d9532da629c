(ns quorate.ring.openapi-test
  "The description of the requests, held against the server."
  (:require [clojure.set :as set]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.raft :as raft]
            [quorate.ring.handler :as handler]
            [quorate.ring.json :as json]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.metrics :as metrics]
            [quorate.ring.openapi :as openapi]
            [quorate.ring.pages :as pages])
  (:import (java.util.concurrent CompletableFuture ForkJoinPool)))

(defn- with-server
  "`(f ask)`, where `(ask method path)` returns the response of a server with a store."
  [f]
  (clusters/with-directory
   (fn [directory]
     (let [store  (kv-store/open {:name "a", :servers {"a" (first (clusters/free-addresses 1))}, :data-dir directory
                                  :command-timeout-ms 5000})
           handle (handler/handler {:store-now (constantly store)
                                    :members #(CompletableFuture/completedFuture {:members []}), :report (constantly {})
                                    :trends (constantly {}), :tokens (constantly {}), :anybody? true
                                    :anonymous-typed :all
                                    :registry (metrics/registry), :command-timeout-ms 5000, :body-bytes-max 100000
                                    :body-ms 5000, :executor (ForkJoinPool/commonPool)})]
       (try
         (raft/sync (:kv store) {:timeout-ms 20000})
         (f (fn [method path]
              (let [answer (promise)]
                (handle {:request-method method, :uri path, :headers {}, :body nil} #(deliver answer %)
                        #(deliver answer {:raised %}))
                (deref answer 20000 :late))))
         (finally
           (kv-store/close store)))))))

(defn- allowed [response]
  (set (str/split (get-in response [:headers "Allow"] "") #", ")))

(deftest the-description-has-every-request-and-no-other
  (let [paths (:paths openapi/description)]
    (with-server
      (fn [ask]
        (doseq [[path operations] paths
                :let [target  (str/replace path #"\{([a-z]+)\}" "$1")
                      methods (set (map str/upper-case (keys operations)))]]
          ;; No path has a TRACE, so the answer lists its methods.
          (is (= methods (set/difference (allowed (ask :trace target)) #{"HEAD"})) path)
          (doseq [[method {:keys [responses]}] operations
                  :when (= "get" method)
                  :let [{:keys [status headers] :as answer} (ask :get target)
                        known (get responses (str status))]]
            (is known (str path " answers " (pr-str answer)))
            (is (contains? (set (keys (:content known))) (some-> (get headers "Content-Type") (str/split #";") first))
                path)))))
    (is (= #{} (set/difference (into #{} (map #(str "/" %)) (keys @#'pages/pages)) (set (keys paths))
                               #{"/_page/page.js" "/_page/page.css"}))
        "every page is described")
    (is (= "3.1.0" (get (json/read (String. (openapi/document) "UTF-8")) "openapi")))))
