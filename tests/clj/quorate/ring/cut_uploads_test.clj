(ns quorate.ring.cut-uploads-test
  "Uploads that end at every byte. One that ended between the CR and LF after a chunk used to be stored."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is use-fixtures]]
            [quorate.ring :as ring]
            [quorate.ring.api :as api]
            [quorate.ring.raw :as raw])
  (:import (java.io ByteArrayInputStream SequenceInputStream)
           (org.apache.commons.io.input BrokenInputStream)))

(set! *warn-on-reflection* true)

(use-fixtures :once api/share-server)

(defn- fixed [line pieces]
  (let [body    (str/join pieces)
        request (str (raw/head line (str "Content-Length: " (count body))) body)]
    {:request request, :complete-at (count request)}))

(defn- chunked
  "A body is complete with the line of its last chunk, whatever happens to the trailers (RFC 9112, 8)."
  [line pieces]
  (let [chunk   (fn [piece extension] (str "0" (Integer/toHexString (count piece)) extension "\r\n" piece "\r\n"))
        content (str (raw/head line "Transfer-Encoding: chunked")
                     (str/join (map chunk pieces (cycle ["" ";a=b;c=\"d \\\" e\""]))) "0;last\r\n")]
    {:request (str content "Checksum: 1\r\nOther: 2\r\n\r\n"), :complete-at (count content)}))

(defn- cut!
  "Sends `text` and ends the connection. Returns the status, if the `ending` lets the client read one."
  [server text ending]
  (with-open [socket (raw/connect server)]
    (raw/send! socket text)
    (case ending
      :close           nil
      :reset           (.setSoLinger socket true 0)
      :half-close      (.shutdownOutput socket)
      ;; The server then meets the end in a later read than the data.
      :late-half-close (do (Thread/sleep 20) (.shutdownOutput socket)))
    (when (.isOutputShutdown socket)
      (raw/status (raw/receive socket)))))

(defn- jobs!
  "Takes all jobs of `queue`."
  [server queue]
  (vec (for [{:keys [status text location]} (repeatedly 1000 #(api/call server (str "POST /_queues/" queue "/take")))
             :while (not= 204 status)]
         (do (is (= [200 204] [status (api/status server (str "DELETE " location))]))
             text))))

(deftest an-incomplete-upload-stores-nothing
  (api/with-shared-server [_ server]
    ;; Each body would also be valid without its later pieces.
    (doseq [[line pieces stored] [["PUT /k" ["first" "second" "third"] #(api/text server "GET /k")]
                                  ["POST /_queues/q" ["first" "second" "third"] #(jobs! server "q")]
                                  ["POST /_logs/l" ["first" "second"] #(api/text server "GET /_logs/l")]
                                  ["POST /_keys" (map #(str "{\"key\":\"b" % "\",\"value\":\"v\"}\n") [1 2])
                                   #(:keys (api/data server "GET /_keys?prefix=b"))]]
            :let [before   (stored)
                  requests [(fixed line pieces) (chunked line pieces)]]]
      (doseq [ending                        [:close :reset :late-half-close :half-close]
              {:keys [request complete-at]} requests
              :let [body-at (+ 4 (long (str/index-of request "\r\n\r\n")))]]
        (is (empty? (vec (for [cut   (range 1 complete-at)
                               :let  [text (subs request 0 cut)]
                               :when (or (not= :late-half-close ending) (str/ends-with? text "\r"))
                               :let  [status (cut! server text ending)]
                               :when (if (and (<= body-at (long cut)) (#{:half-close :late-half-close} ending))
                                       (not= 400 status)
                                       (not (contains? #{nil 400} status)))]
                           [text status]))))
        (is (= before (stored)) (str line " " ending)))
      (doseq [{:keys [request]} requests]
        (is (#{200 201} (cut! server request :half-close)) request))
      (is (not= before (stored))))))

;; The uploads of closed connections may be stored after this test has ended, so it has a key and a queue of its own.
(deftest an-upload-that-ends-in-its-trailers-is-stored-whole-or-rejected
  (api/with-shared-server [_ server]
    (doseq [[line take!] [["PUT /late" #(let [{:keys [status text]} (api/call server "GET /late")]
                                       (api/call server "DELETE /late")
                                       (if (= 200 status) [text] []))]
                          ["POST /_queues/late" #(jobs! server "late")]]
            :let [{:keys [request complete-at]} (chunked line ["first" "second"])
                  texts                         (map #(subs request 0 %) (range complete-at (inc (count request))))]]
      (doseq [text texts]
        (is (#{[201 ["firstsecond"]] [400 []]} [(cut! server text :half-close) (take!)]) text))
      (run! #(cut! server % :close) texts)
      (is (every? #{"firstsecond"} (take!))))))

(deftest a-mounted-handler-stores-nothing-from-a-stream-that-ends-early
  (api/with-shared-server [store server]
    (let [handler (ring/handler store {:insecure? true, :timeout-ms 50000})
          send    #(:status (handler {:request-method %1, :uri %2, :headers %3, :body %4}))
          part    #(ByteArrayInputStream. (.getBytes "firstsecond") 0 (int %))]
      (doseq [[method uri] [[:put "/k"] [:post "/_queues/q"]], cut (range 11)]
        (is (= 415 (send method uri {"content-length" "11"} (part cut))))
        (is (= 400 (send method uri {"transfer-encoding" "chunked"}
                         (SequenceInputStream. (part cut) (BrokenInputStream.))))))
      (is (= [404 []] [(api/status server "GET /k") (jobs! server "q")])))))
