(ns quorate.cluster.access-test
  "HTTPS and tokens, with the program `quorate` as its users run it."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.common.certificates :as certificates]
            [quorate.ring.http.server :as server]))

(set! *warn-on-reflection* true)

(defn- quorate
  "`[status output errors]` of a command line, with `env` in its environment."
  [env & arguments]
  (let [{:keys [exit out err]}
        (apply shell/sh (concat process/java ["-cp" (process/classpath) "quorate.cli.Main"] arguments
                                [:env (merge (into {} (System/getenv)) env)]))]
    [exit out err]))

(defn- certificate!
  "Makes a certificate for `server` in `folder`, with openssl; also the authority, if it is not there yet."
  [folder server]
  (let [openssl (fn [& arguments]
                  (let [{:keys [exit err]} (apply shell/sh "openssl" (concat arguments [:dir folder]))]
                    (is (= 0 exit) err)))
        key-of  ["-newkey" "ec" "-pkeyopt" "ec_paramgen_curve:prime256v1" "-nodes"]]
    (when-not (.exists (io/file folder "ca.pem"))
      (apply openssl "req" "-x509" "-days" "9" "-subj" "/CN=authority" "-keyout" "ca.key" "-out" "ca.pem" key-of))
    (apply openssl "req" "-subj" (str "/CN=" server) "-addext" "subjectAltName=DNS:localhost,IP:127.0.0.1" "-keyout"
           (str server ".key") "-out" (str server ".csr") key-of)
    (openssl "x509" "-req" "-in" (str server ".csr") "-CA" "ca.pem" "-CAkey" "ca.key" "-CAcreateserial" "-days" "9"
             "-copy_extensions" "copy"
             "-out" (str server ".pem"))))

(defn- serial [port]
  (let [{:keys [out]} (shell/sh "sh" "-c" (str "openssl s_client -connect localhost:" port
                                               " </dev/null 2>/dev/null | openssl x509 -noout -serial"))]
    (str/trim out)))

(deftest requests-are-encrypted-and-each-token-allows-what-it-says
  (nodes/with-folder
    (fn [folder]
      (run! #(certificate! folder %) ["a" "b"])
      (let [[a b]  (clusters/server-ports 2)
            env    (fn [server port other]
                     {"PORT" port, "CLUSTER" (str "https://localhost:" other), "DATA_DIR" (str folder "/" port)
                      "HTTPS" "true"
                      "TLS_CERT" (str folder "/" server ".pem"), "TLS_KEY" (str folder "/" server ".key")
                      "TLS_CA" (str folder "/ca.pem")})
            [one]  [(process/launch (env "a" a b)) (process/launch (env "b" b a))]
            url    (str "https://localhost:" a)
            ca     {"QUORATE_CA" (str folder "/ca.pem"), "QUORATE_SERVER" url}
            run    (fn [token & arguments] (apply quorate (cond-> ca token (assoc "QUORATE_TOKEN" token)) arguments))
            token! (fn [by & arguments] (let [[status out err] (apply run by "token" arguments)]
                                          (is (= [0 ""] [status err]))
                                          (str/trim out)))]
        (is (eventually nodes/ready-seconds #(= 0 (first (run nil "put" "app/k" "v")))))
        (is (= 3 (first (quorate {"QUORATE_SERVER" url} "get" "app/k"))) "the authority is not trusted by default")
        (testing "tokens"
          (is (= [1 "" "The first token must be an admin token, so that it can create others.\n"]
                 (run nil "token" "reader" "--read" "app/")))
          (let [admin  (token! nil "boss" "--admin")
                reader (token! admin "reader" "--read" "app/")
                writer (token! admin "writer" "--write" "app/" "--write" "_queues/")
                other  (assoc ca "QUORATE_SERVER" (str "https://localhost:" b))]
            (is (= [1 "" "Authentication required: set QUORATE_TOKEN to a valid token.\n"] (run nil "get" "app/k")))
            (is (= [1 "" "The token is invalid or has been revoked.\n"] (run "quorate_x" "get" "app/k")))
            (is (= [1 "" "Authentication required: set QUORATE_TOKEN to a valid token.\n"] (run nil "put" "app/k" "w")))
            (is (= [0 "v" ""] (run reader "get" "app/k")))
            (is (= [1 "" "The token reader is not allowed to write \"app/k\".\n"] (run reader "put" "app/k" "w")))
            (is (= [1 "" "The token reader is not allowed to read \"\".\n"] (run reader "keys")))
            (is (= [0 "app/k\n" ""] (run reader "keys" "app/")))
            (is (= [0 "" ""] (run writer "put" "app/k" "w")))
            (is (= 1 (first (run writer "get" "app/k")) (first (run writer "put" "other" "w"))
                   (first (run writer "backup" (str folder "/x")))))
            (is (= [0 "app/k\n" ""] (run admin "keys")) "tokens are no keys")
            (is (eventually #(= [0 "w" ""] (quorate (assoc other "QUORATE_TOKEN" reader) "get" "app/k")))
                "on every server")
            (is (= 0 (first (run admin "revoke" "reader"))))
            (is (= 1 (first (run reader "get" "app/k"))))
            (is (= [1 "" "This is the last admin token; create another one first.\n"] (run admin "revoke" "boss")))
            (is (str/includes? (second (run admin "status")) " leader "))
            (is (= 0 (first (run admin "revoke" "writer"))))
            (is (re-find #"last token.* --force" (last (run admin "revoke" "boss"))))
            (is (= 0 (first (run admin "revoke" "boss" "--force"))))
            (is (eventually #(str/includes? (process/err-text one) "The last token, boss, was revoked by force")))
            (is (= [0 "w" ""] (run nil "get" "app/k")))))
        (testing "a new certificate is used without a restart"
          (let [before (serial a)]
            (certificate! folder "a")
            (is (eventually #(not (contains? #{before ""} (serial a)))))))))))

(deftest https-sends-the-whole-response-before-it-closes
  (nodes/with-folder
    (fn [folder]
      (certificate! folder "a")
      (let [value   (.repeat "x" 2000000)
            running (server/start (fn [_ respond _] (respond {:status 200, :headers {}, :body value}))
                                  {:listen "127.0.0.1", :port 0, :http server/defaults, :scheme "https"
                                   :tls    {:cert (str folder "/a.pem"), :key (str folder "/a.key")}})
            sockets (.getSocketFactory (certificates/trusting (str folder "/ca.pem")))]
        (try
          (with-open [socket (.createSocket sockets "127.0.0.1" (int (:port running)))]
            (.setSoTimeout socket 30000)
            (.write (.getOutputStream socket) (.getBytes "GET /k HTTP/1.1\r\nHost: proxy\r\nConnection: close\r\n\r\n"))
            (Thread/sleep 1000) ; a client that is slower than the server
            (is (true? (str/ends-with? (slurp socket) value))))
          (finally (server/stop running)))))))

(deftest a-key-of-another-certificate-is-refused
  (nodes/with-folder
    (fn [folder]
      (doseq [kind [["ec" "-pkeyopt" "ec_paramgen_curve:prime256v1"] ["rsa:2048"] ["ed25519"]]]
        (doseq [server ["a" "b"]]
          (apply shell/sh "openssl" "req" "-x509" "-nodes" "-subj" "/CN=s" "-keyout" (str server ".key") "-out"
                 (str server ".pem") "-newkey"
                 (concat kind [:dir folder])))
        (let [own #(certificates/own {:cert (str folder "/a.pem"), :key (str folder "/" % ".key")})]
          (is (some? (own "a")) kind)
          (is (thrown-with-msg? clojure.lang.ExceptionInfo #"b.key is not the key of .*a.pem" (own "b")) kind))))))

(deftest a-page-of-another-site-changes-nothing
  (nodes/with-folder
    (fn [folder]
      (let [[port] (clusters/server-ports 1)
            server (first (nodes/start (assoc (nodes/variables folder [port] port) "ALLOWED_HOSTS" "proxy.example")))
            put    #(http/raw server (.getBytes (str "PUT /k HTTP/1.1\r\n" % "\r\nConnection: close\r\n"
                                                     "Content-Length: 1\r\n\r\nv")))
            post   (fn [site]
                     (:status (http/ask server "POST" "/_txn" :body "{\"then\":[{\"put\":\"k\",\"value\":\"v\"}]}"
                                        :headers {"Sec-Fetch-Site" site})))]
        (is (= 403 (post "cross-site")))
        (doseq [headers ["Host: other.example" "Host: localhost\r\nOrigin: http://other.example"]]
          (is (re-find #"(?s)^HTTP/1.1 403 .*ALLOWED_HOSTS" (put headers))))
        (is (= 404 (:status (http/fetch server "/k"))))
        (is (str/starts-with? (put "Host: proxy.example\r\nOrigin: https://proxy.example") "HTTP/1.1 201 "))
        (is (= 200 (post "same-origin")))))))
