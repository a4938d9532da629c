(ns quorate.ring.server-test
  "The protocol of the HTTP server, with raw requests."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is use-fixtures]]
            [quorate.clusters :as clusters]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.server :as server])
  (:import (java.io File)
           (java.net InetAddress Socket)
           (java.nio.channels Channels FileChannel)
           (java.nio.charset StandardCharsets)
           (java.nio.file OpenOption StandardOpenOption)
           (java.time ZonedDateTime)
           (java.time.format DateTimeFormatter)
           (java.util Random)
           (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)

(def ^:dynamic *port* nil)

(def ^:private file "What /file answers with, late." (atom nil))

(defn- open-file! ^FileChannel []
  (reset! file (FileChannel/open (.toPath (File. "LICENSE")) (into-array OpenOption [StandardOpenOption/READ]))))

(defn- answer [{:keys [request-method uri query-string]} ^bytes body]
  (let [text (str (name request-method) " " uri (when query-string (str "?" query-string)) " "
                  (String. body StandardCharsets/ISO_8859_1) ";")]
    {:status 200, :headers {"X-Stored" "a\r\nSet-Cookie: b"}, :body (.getBytes text StandardCharsets/ISO_8859_1)}))

(defn- letters ^String [n]
  (str/join (map #(char (+ 97 (mod % 23))) (range n))))

(defn- sized [{:keys [query-string]}]
  (let [[head body] (map parse-long (str/split query-string #","))]
    {:status 200, :headers {"X" (str/join (repeat head "h"))}, :body (.getBytes (letters body))}))

(defn- handler
  "Repeats the request; /later and odd numbers answer on another thread, /unread does without the body, /small tells the
  length of a small one, /sized?HEAD,BODY has so many bytes in a header and in the body, /fail throws."
  [{:keys [uri read-body small-body] :as request} respond _]
  (case uri
    "/unread" (respond {:status 403, :headers {}, :body (.getBytes "no;")})
    "/small"  (respond {:status 200, :headers {}, :body (.getBytes (str "put " (some-> small-body count) ";"))})
    "/file"   (future (Thread/sleep 200)
                      (respond {:status 200, :headers {}, :body (Channels/newInputStream (open-file!))}))
    "/sized"  (respond (sized request))
    "/fail"   (throw (ex-info "defect" {}))
    (.whenComplete ^CompletableFuture (read-body (constantly true))
                   (reify BiConsumer
                     (accept [_ body thrown]
                       (let [answer! #(respond (if thrown {:status 400, :headers {}
                                                           :body (.getBytes "broken")} (answer request body)))]
                         (cond (= "/later" uri)                   (future (Thread/sleep 200) (answer!))
                               (re-matches #"/\d*[13579]" uri) (future (answer!))
                               :else                              (answer!))))))))

(defn- start [port]
  (server/start handler {:listen "127.0.0.1", :port port, :http server/defaults}))

(use-fixtures :once
  (fn [tests]
    (let [[port] (clusters/free-ports 1)
          server (start port)]
      (try (binding [*port* port] (tests))
           (finally (server/stop server))))))

(defn- talk-with-pauses
  "Sends the texts, with pauses, then ends the sending side; returns all that comes. In place of a text, `:await` waits
  until a response begins to arrive."
  [pause-ms texts]
  (with-open [socket (Socket. (InetAddress/getLoopbackAddress) (int *port*))]
    (.setSoTimeout socket 10000)
    (.setTcpNoDelay socket true)
    (doseq [text texts]
      (if (= :await text)
        (is (clusters/eventually #(pos? (.available (.getInputStream socket)))) "a response arrives")
        (doto (.getOutputStream socket)
          (.write (.getBytes ^String text StandardCharsets/ISO_8859_1))
          (.flush)))
      (Thread/sleep (long pause-ms)))
    (.shutdownOutput socket)
    (String. (.readAllBytes (.getInputStream socket)) StandardCharsets/ISO_8859_1)))

(defn- talk [& texts] (talk-with-pauses 20 texts))

(defn- statuses [text] (map (comp parse-long second) (re-seq #"HTTP/1\.1 (\d+)" text)))
(defn- bodies [text] (re-seq #"(?:get|put|post) [^;]*;|no;" text))

(deftest requests-in-a-row-are-answered-in-their-order
  (let [text (talk (str "GET /later HTTP/1.1\r\nHost: x\r\n\r\n"
                        "PUT /b?c HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc"
                        "GET /d HTTP/1.1\r\nHost: x\r\n\r\n"))]
    (is (= ["get /later ;" "put /b?c abc;" "get /d ;"] (bodies text)) "the client has ended its side meanwhile")))

(deftest bodies-come-in-pieces
  (let [large (str/join (repeat 300000 "x"))]
    (is (= [(str "put /a " large ";") "get /b ;"]
           (bodies (talk "PUT /a HT" "TP/1.1\r\nHost: x\r\nContent-Length: 300000\r\n" "\r\nx" (subs large 1 70000)
                         (subs large 70000) "GET /b HTTP/1.1\r\nHost: x\r\n\r\n")))))
  (is (= ["put /a abcdef;" "get /b ;"]
         (bodies (talk "PUT /a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nab"
                       "c\r\n3;e=1\r\ndef\r\n0\r" "\nTrailer: 1\r\n\r\nGET /b HTTP/1.1\r\nHost: x\r\n\r\n"))))
  (is (= [400] (statuses (talk "PUT /a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nab"))))
  (is (= [400] (statuses (talk "PUT /a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\nabc")))))

(deftest a-small-body-is-handed-over-if-it-came-with-its-head
  (let [put (fn [headers n] (str "PUT /small HTTP/1.1\r\nHost: x\r\n" headers "\r\n\r\n" (str/join (repeat n "x"))))]
    (is (= ["put 0;" "put 4096;" "put ;" "put 3;"]
           (bodies (talk (str/join (map #(put (str "Content-Length: " %) %) [0 4096 4097 3]))))))
    (is (= ["put ;"] (bodies (talk (put "Content-Length: 3" 2)))))
    (is (= ["put ;"] (bodies (talk (str (put "Transfer-Encoding: chunked" 0) "1\r\nx\r\n0\r\n\r\n")))))))

(deftest the-connection-stays-usable-if-the-body-was-read
  (is (= ["no;" "get /b ;"]
         (bodies
          (talk "PUT /unread HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabcGET /b HTTP/1.1\r\nHost: x\r\n\r\n"))))
  (let [text (talk "PUT /unread HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n"
                   :await "GET /b HTTP/1.1\r\nHost: x\r\n\r\n")]
    (is (= ["no;"] (bodies text)) "what follows is not taken for a request")
    (is (str/includes? text "Connection: close")))
  (is (= [200] (statuses (talk "GET /a HTTP/1.0\r\n\r\nGET /b HTTP/1.0\r\n\r\n"))))
  (is (= [200 200] (statuses (talk "GET /a HTTP/1.0\r\nConnection: keep-alive\r\n\r\nGET /b HTTP/1.0\r\n\r\n"))))
  (is (= [200]
         (statuses
          (talk "GET /a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\nGET /b HTTP/1.1\r\nHost: x\r\n\r\n")))))

(deftest the-client-is-asked-for-a-body-that-is-wanted
  (is (= [100 200]
         (statuses (talk "PUT /a HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\n"
                         :await "abc"))))
  (is (= [403]
         (statuses (talk "PUT /unread HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\n")))))

(deftest ambiguous-requests-are-refused
  (are [status lines] (= [status] (statuses (talk (str (str/join "\r\n" lines) "\r\n\r\n"
                                                       "0\r\n\r\nGET /smuggled HTTP/1.1\r\nHost: x\r\n\r\n"))))
    400 ["GET /a HTTP/1.1"]
    400 ["GET /a HTTP/1.1" "Host: x" "Host: y"]
    400 ["GET /a HTTP/1.1" "Host: x" "X : y"]
    400 ["GET /a HTTP/1.1" "Host: x" "nonsense"]
    400 ["PUT /a HTTP/1.1" " Content-Length: 5" "Host: x"]
    400 ["PUT /a HTTP/1.1" "Host: x" "Content-Length: 5" "Transfer-Encoding: chunked"]
    400 ["PUT /a HTTP/1.1" "Host: x" "Content-Length: 5" "Content-Length: 6"]
    400 ["PUT /a HTTP/1.1" "Host: x" "Content-Length: -5"]
    400 ["PUT /a HTTP/1.0" "Host: x" "Transfer-Encoding: chunked"]
    501 ["PUT /a HTTP/1.1" "Host: x" "Transfer-Encoding: gzip, chunked"]
    417 ["PUT /a HTTP/1.1" "Host: x" "Content-Length: 5" "Expect: more"]
    505 ["GET /a HTTP/2.0" "Host: x"]))

(deftest a-header-has-one-line
  (is (not (re-find #"(?m)^Set-Cookie" (talk "GET /a HTTP/1.1\r\nHost: x\r\n\r\n")))))

(defn- seconds-of-date []
  (let [[_ date] (re-find #"\r\nDate: (.*)\r\n" (talk "GET /a HTTP/1.1\r\nHost: x\r\n\r\n"))]
    (.toEpochSecond (ZonedDateTime/parse date DateTimeFormatter/RFC_1123_DATE_TIME))))

(deftest answers-tell-the-present-time
  (dotimes [_ 2]
    (Thread/sleep 1000)
    (is (<= (quot (System/currentTimeMillis) 1000) (seconds-of-date) (quot (System/currentTimeMillis) 1000)))))

(deftest answers-of-all-sizes-come-whole
  (doseq [head [0 1 100 200 70000], body [0 1 150 65000 65536 200000]
          :let [[_ header content]
                (re-find #"(?s)\r\nX: (h*)\r\n.*?\r\n\r\n(.*)"
                         (talk-with-pauses 0 [(str "GET /sized?" head "," body " HTTP/1.1\r\nHost: x\r\n\r\n")]))]]
    (is (true? (and (= head (count header)) (= (letters body) content))) (str head " and " body))))

(deftest clients-of-http-1-0-are-told-that-the-connection-stays
  (is (str/includes? (talk "GET /a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n") "Connection: keep-alive\r\n"))
  (is (not (str/includes? (talk "GET /a HTTP/1.1\r\nHost: x\r\n\r\n") "Connection:"))))

(deftest a-file-is-closed-although-its-client-has-gone
  (reset! file nil)
  (with-open [socket (Socket. (InetAddress/getLoopbackAddress) (int *port*))]
    (.write (.getOutputStream socket) (.getBytes "GET /file HTTP/1.1\r\nHost: x\r\n\r\n"))
    (Thread/sleep 50)
    ;; The server learns of it at once, by a reset.
    (.setSoLinger socket true 0))
  (is (clusters/eventually #(when-let [^FileChannel opened @file] (not (.isOpen opened))))))

(deftest a-defect-is-answered
  (is (= [500 200] (statuses (talk "GET /fail HTTP/1.1\r\nHost: x\r\n\r\nGET /a HTTP/1.1\r\nHost: x\r\n\r\n")))))

(deftest a-stop-waits-for-running-requests-only
  (let [[port]  (clusters/free-ports 1)
        arrived (promise)
        server  (server/start (fn [request respond raise] (handler request respond raise) (arrived true))
                              {:listen "127.0.0.1", :port port, :http server/defaults})
        idle    (Socket. (InetAddress/getLoopbackAddress) (int port))
        running (future (binding [*port* port] (talk "GET /later HTTP/1.1\r\nHost: x\r\n\r\n")))]
    (is (deref arrived 60000 false))
    (server/stop server 10000)
    (is (= ["get /later ;"] (bodies @running)))
    (is (= -1 (.read (.getInputStream idle))))
    (.close idle)
    (server/stop (start port))))

;; --- any requests, in any pieces

(defn- any-of [^Random random choices] (nth choices (.nextInt random (count choices))))

(defn- any-request
  "A request, and what its answer repeats."
  [^Random random]
  (let [body   (str/join (repeatedly (.nextInt random 40) #(char (+ 97 (.nextInt random 26)))))
        path   (str "/" (.nextInt random 1000))
        method (any-of random ["PUT" "POST"])
        head   (str method " " path " HTTP/1.1\r\nHost: x\r\n" (any-of random ["" "X: \u00e4\r\n" "Accept:\r\n"]))]
    [(any-of random
             [(str head "Content-Length: " (count body) "\r\n\r\n" body)
              (str head "Transfer-Encoding: chunked\r\n\r\n"
                   (when (seq body) (str (Integer/toHexString (count body)) "\r\n" body "\r\n"))
                   "0\r\n\r\n")])
     (str (str/lower-case method) " " path " " body ";")]))

(defn- in-pieces [^Random random text]
  (let [cuts (sort (distinct (concat [0 (count text)] (repeatedly 4 #(.nextInt random (count text))))))]
    (map #(subs text %1 %2) cuts (rest cuts))))

(deftest requests-may-be-cut-anywhere
  (let [seed (System/nanoTime), random (Random. seed)]
    (dotimes [_ 300]
      (let [requests (vec (repeatedly (inc (.nextInt random 5)) #(any-request random)))
            pieces   (in-pieces random (str/join (map first requests)))]
        (is (= (map second requests) (bodies (talk-with-pauses 0 pieces))) (str "seed " seed ": " (pr-str pieces)))))))

(defn- valid-path? [path]
  (try (request/check-path path)
       (request/path-key path)
       (catch clojure.lang.ExceptionInfo _ false)))

(deftest every-valid-path-reaches-the-handler-unchanged
  (let [random (Random. 1)
        parts  ["/" "/" "/" "." ".." ";" "a" "%2F" "%2e" "%25" "%5C" "%01" "%3B" "%C3%A9" "\\" ":" "@" "["
                "|" "\"" "*"]]
    (doseq [path  (repeatedly 1500 #(apply str "/" (repeatedly (.nextInt random 8) (partial any-of random parts))))
            :when (valid-path? path)]
      (is (str/ends-with? (talk-with-pauses 0 [(str "GET " path " HTTP/1.1\r\nHost: x\r\n\r\n")])
                          (str "get " path " ;"))))))

(deftest framing-is-strict
  (doseq [chunks ["+2\r\nab\r\n-0\r\n\r\n" "2\nab\n0\n\n" "zz\r\n0\r\n\r\n"]
          :let   [text (talk (str "PUT /a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" chunks
                                  "GET /smuggled HTTP/1.1\r\nHost: x\r\n\r\n"))]]
    (is (= [400] (statuses text)) chunks)
    (is (str/includes? text "Connection: close")))
  (is (= [400] (statuses (talk "GET /a HTTP/1.1\r\nHost: x\r\nIf Match: x\r\n\r\n"))))
  (is (= [400] (statuses (talk "DELETE /a#b HTTP/1.1\r\nHost: x\r\n\r\n"))))
  (is (= [501] (statuses (talk "delete /a HTTP/1.1\r\nHost: x\r\n\r\n")))))

(deftest a-rejected-upload-is-drained-so-that-its-client-sees-the-response
  (is (= [403] (statuses (talk "POST /unread HTTP/1.1\r\nHost: x\r\nContent-Length: 12000000\r\n\r\n"
                               (.repeat "x" 12000000))))))

(deftest waiting-for-the-handler-is-not-idleness
  (let [slow   (fn [request respond _] (future (Thread/sleep 2500) (respond (answer request (byte-array 0)))))
        server (server/start slow {:listen "127.0.0.1", :port 0, :http (assoc server/defaults :idle-ms 1000)})]
    (try (binding [*port* (:port server)]
           (is (= [200] (statuses (talk "GET /a HTTP/1.1\r\nHost: x\r\n\r\n")))))
         (finally (server/stop server)))))

(deftest a-stop-sends-no-error-that-would-end-an-event-source
  (let [waiting (promise)
        server  (server/start (fn [_ _ _] (waiting true)) {:listen "127.0.0.1", :port 0, :http server/defaults})
        poll    (future (binding [*port* (:port server)] (talk "GET /a HTTP/1.1\r\nHost: x\r\n\r\n")))]
    (is (deref waiting 10000 false))
    (server/stop server)
    (is (= "" @poll))
    (is (nil? (server/join server)))))

(deftest nothing-that-is-sent-harms-the-server
  (let [seed (System/nanoTime), random (Random. seed)]
    (dotimes [_ 300]
      (let [text    (StringBuilder. (str/join (repeatedly 2 #(first (any-request random)))))
            damage! #(.setCharAt text (.nextInt random (.length text))
                                 (char (any-of random [0 10 13 32 44 45 57 58 127 200 (.nextInt random 256)])))
            _       (dotimes [_ (inc (.nextInt random 3))] (damage!))
            answers (statuses (talk-with-pauses 0 [(str text)]))]
        (is (every? #{200 400 414 417 431 501 505} answers) (str "seed " seed ": " (pr-str (str text))))))
    (is (= [200] (statuses (talk "GET /a HTTP/1.1\r\nHost: x\r\n\r\n"))))))

(deftest connections-are-bounded-even-if-all-have-requests
  (let [held    (atom [])
        ;; Each request is either held by the handler or ends without an answer.
        decided (java.util.concurrent.CountDownLatch. 30)
        server  (server/start (fn [{:keys [uri]} respond _]
                                (if (= "/held" uri)
                                  (do (swap! held conj respond) (.countDown decided))
                                  (respond {:status 204, :headers {}})))
                              {:listen "127.0.0.1", :port 0, :http (assoc server/defaults :connections-max 2)})
        ask     #(binding [*port* (:port server)]
                   (try (statuses (talk (str "GET " % " HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")))
                        (catch java.io.IOException _ nil)))]
    (try
      (let [requests (doall (repeatedly 30 #(future (ask "/held") (.countDown decided))))]
        (is (.await decided 60 java.util.concurrent.TimeUnit/SECONDS))
        (is (<= 1 (count @held) 4) "twice the limit")
        (run! #(% {:status 204, :headers {}}) @held)
        (run! deref requests))
      ;; The server notices a closed connection a little later than its client.
      (is (some #{[204]} (repeatedly 200 #(do (Thread/sleep 50) (ask "/a")))) "there is room again")
      (finally (server/stop server)))))
