(ns quorate.chat-test
  "The chat of examples/chat, on three servers of which one is closed."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [examples.chat :as chat]
            [quorate.clusters :as clusters]
            [ring.util.codec :as codec])
  (:import (java.net URI)
           (java.net.http HttpClient HttpRequest HttpRequest$BodyPublishers HttpResponse HttpResponse$BodyHandlers)))

(def ^:private ^HttpClient client (HttpClient/newHttpClient))

(defn- request [server method path form]
  (let [request (-> (HttpRequest/newBuilder (URI. (str "http://127.0.0.1:" (:port (meta server)) path)))
                    (.header "Content-Type" "application/x-www-form-urlencoded")
                    (.method method (HttpRequest$BodyPublishers/ofString (codec/form-encode form)))
                    .build)
        ^HttpResponse answer (.send client ^HttpRequest request (HttpResponse$BodyHandlers/ofString))]
    [(.statusCode answer) (.body answer)]))

(defn- heard [server]
  (map (comp (juxt #(get % "who") #(get % "text")) codec/form-decode)
       (str/split-lines (second (request server "GET" "/messages" {})))))

(deftest what-is-said-on-one-server-is-heard-on-all-and-outlives-a-server
  (clusters/with-directory
   (fn [directory]
     (let [servers (zipmap ["a" "b" "c"] (for [address (clusters/free-addresses 3)] {:address address, :port 0}))
           start   (fn [server] (chat/start servers server (str (io/file directory server))))
           [a b c] (doall (pmap start ["a" "b" "c"]))]
       (try
         (is (= 200 (first (request a "GET" "/" {}))))
         (is (= [200 "Welcome."] (request a "POST" "/people" {"who" "Ada"})))
         (is (= 409 (first (request b "POST" "/people" {"who" "Ada"}))) "the name is taken on every server")
         (is (= 400 (first (request b "POST" "/messages" {"who" "Ada", "text" ""}))))
         (a)
         (is (= [200 "Said."] (request b "POST" "/messages" {"who" "Bob", "text" "<b>still & here</b>"})))
         (is (= [["Ada" "is here."] ["Bob" "<b>still & here</b>"]] (heard b)))
         (let [again (start "a")]
           (try
             (is (= 2 (count (chat/hear (:chat (meta again)) 0 20000))))
             (finally (again))))
         (finally (run! #(%) [b c])))))))
