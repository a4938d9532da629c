(ns quorate.cluster.conditions-test
  "Conditional requests to real servers, one with a Turkish locale, in which `If-Match` in lower case is not
  `if-match`."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(def ^:private languages ["en" "tr"])

(def ^:dynamic *servers* "Language → server." {})

(use-fixtures :once
  (fn [tests]
    (nodes/with-folder
      (fn [folder]
        (let [environment (fn [language port]
                            (assoc (nodes/variables folder [port] port) "JAVA_TOOL_OPTIONS"
                                   (str "-Duser.language=" language)))
              servers     (apply nodes/start (map environment languages (clusters/server-ports (count languages))))]
          (binding [*servers* (zipmap languages servers)]
            (tests)))))))

(defn- on-each
  "Calls `(f server)` for each server."
  [f]
  (doseq [[language server] *servers*]
    (testing language
      (f server))))

(deftest the-date-is-english
  (on-each
   (fn [server]
     (is (re-find #"\r\nDate: (Mon|Tue|Wed|Thu|Fri|Sat|Sun), \d\d [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d GMT\r\n"
                  (http/raw server (.getBytes "GET /_alive HTTP/1.0\r\n\r\n")))))))

(deftest preconditions-hold-or-answer-412
  (on-each
   (fn [server]
     (let [put #(http/put server "/c" "v" :headers %)
           tag (:etag (put {"If-None-Match" "*"}))]
       (is (some? tag))
       (is (= 412 (:status (put {"If-None-Match" "*"}))))
       (let [next-tag (:etag (put {"If-Match" tag}))]
         (is (some? next-tag))
         (is (= 412 (:status (put {"If-Match" tag}))))
         (is (= 412 (:status (put {"If-None-Match" next-tag}))))
         (is (= 201 (:status (put {"If-None-Match" tag}))))
         (is (= 304 (:status (http/fetch server "/c" :headers {"If-None-Match" (:etag (http/fetch server "/c"))}))))
         (is (= 412 (:status (http/delete server "/c" :headers {"If-Match" tag}))))
         (is (= 204 (:status (http/delete server "/c" :headers {"If-Match" "*"})))))))))

(deftest tags-come-in-lists-weak-and-strong
  (on-each
   (fn [server]
     (let [tag    (:etag (http/put server "/w" "v"))
           status (fn [method header value] (:status (http/ask server method "/w" :body "v" :headers {header value})))]
       (is (= 304 (:status (http/fetch server "/w" :headers {"If-None-Match" (str "W/" tag)}))))
       (is (= 412 (status "PUT" "If-None-Match" (str ", \"a,b\", W/" tag))))
       (is (= 412 (status "PUT" "If-Match" (str "W/" tag))))
       (is (= 201 (status "PUT" "If-Match" (str "\"999999\", " tag))))
       (is (= 404 (:status (http/delete server "/never" :headers {"If-Match" "*"}))))))))

(deftest a-resumed-upload-does-not-replace-the-value
  (on-each
   (fn [server]
     (http/put server "/u" "0123456789")
     (is (= 400 (:status (http/put server "/u" "56789" :headers {"Content-Range" "bytes 5-9/10"}))))
     (is (= "0123456789" (:text (http/fetch server "/u")))))))

(deftest a-body-that-is-not-wanted-is-not-asked-for
  (on-each
   (fn [server]
     (let [head (fn [& lines]
                  (http/raw server
                            (.getBytes (str (str/join "\r\n" (into ["PUT /e HTTP/1.1" "Host: localhost"
                                                                    "Expect: 100-continue"] lines)) "\r\n\r\n"))))]
       (is (= 201 (:status (http/put server "/e" "v" :wait-for-word? true))))
       (is (str/starts-with? (head "Content-Length: 99999999") "HTTP/1.1 413 "))
       (is (str/starts-with? (head "Content-Length: 9" "If-None-Match: *") "HTTP/1.1 412 "))
       (is (= "v" (:text (http/fetch server "/e"))))))))
