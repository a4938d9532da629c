(ns quorate.ring.https-test
  "PEM files, host names and expiry, with certificates from OpenSSL."
  (:require [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is use-fixtures]]
            [quorate.clusters :as clusters]
            [quorate.common.certificates :as certificates]
            [quorate.kv :as kv]
            [quorate.logged :as logged]
            [quorate.ring :as ring]
            [quorate.ring.cluster.peers :as peers]
            [quorate.ring.config :as config]
            [quorate.ring.config.flags :as flags]
            [quorate.ring.http.certificate :as certificate]
            [quorate.ring.http.server :as server])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable IOException)
           (java.net Socket)
           (java.time Instant)
           (java.util Random)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *folder* nil)

(use-fixtures :each (fn [run] (clusters/with-directory #(binding [*folder* (str %)] (run)))))

(defn- path [file] (str *folder* "/" file))

(defn- openssl [& parts]
  (let [{:keys [exit err]} (apply shell/sh "openssl" (conj (str/split (apply str parts) #" ") :dir *folder*))]
    (is (= 0 exit) err)))

(def ^:private p-256 "ecparam -genkey -name prime256v1")

(defn- issue!
  "The files of a self-signed certificate."
  [id & {:keys [keygen names from until]
         :or   {keygen p-256, names "IP:127.0.0.1", from "20200101", until "21000101"}}]
  (spit (path "index") "")
  (spit (path "ca.cnf") (str "[ca]\ndefault_ca=d\n[d]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\n"
                             "default_md=default\npolicy=p\ncopy_extensions=copy\n[p]\ncommonName=supplied\n"))
  (openssl keygen " -out " id ".key")
  (openssl "req -new -key " id ".key -subj /CN=" id " -addext subjectAltName=" names " -out csr")
  (openssl "ca -batch -notext -config ca.cnf -selfsign -keyfile " id ".key -in csr -out " id ".pem -startdate " from
           "000000Z -enddate " until "000000Z")
  {:cert (path (str id ".pem")), :key (path (str id ".key")), :ca (path (str id ".pem"))})

(defn- serving [tls f]
  (let [report  (pr-str {:name "a", :raft-port 1})
        running (server/start (fn [_ respond _] (respond {:status 200, :headers {}, :body report}))
                              {:listen "127.0.0.1", :port 0, :http server/defaults, :tls tls
                               :scheme (if tls "https" "http")})]
    (try (f (:port running))
         (finally (server/stop running 0)))))

(defn- dial [served trusted host]
  (serving served
           #(deref (peers/ask (peers/client {:scheme "https", :tls trusted}) (str "https://" host ":" %) 60000))))

(deftest the-usual-key-formats-serve
  (doseq [keygen ["genrsa -traditional" "genpkey -algorithm ed25519" p-256 "ecparam -genkey -name secp521r1"]
          :let   [tls (issue! "a" :keygen keygen)]]
    (is (= {:report {:name "a", :raft-port 1}} (dial tls tls "127.0.0.1")) keygen)))

(defn- load-text
  "The chain of a combined file with this content, or why it is rejected."
  [text & [encoding]]
  (spit (path "both") text :encoding (or encoding "UTF-8"))
  (try (:chain (certificates/own {:cert (path "both"), :key (path "both")}))
       (catch ExceptionInfo e (ex-message e))))

(deftest files-work-as-people-save-them-or-the-cause-is-named
  (let [tls      (issue! "a")
        cert     (slurp (:cert tls))
        both     (str cert (slurp (:key tls)))
        chain    (:chain (certificates/own tls))
        with-key #(do (openssl % " -out other") (str cert (slurp (path "other"))))]
    (doseq [line-end ["\r\n" "\r" "\n    " " " "\n\u00A0"], encoding ["UTF-8" "UTF-16LE"]]
      (is (= chain (load-text (str "\uFEFF" (str/replace both "\n" line-end)) encoding))))
    (are [text cause] (re-find cause (str (load-text text)))
      ""                                               #"it is empty"
      (subs both 0 200)                                #"truncated"
      cert                                             #"no private key: it contains BEGIN CERTIFICATE"
      (slurp (path "csr"))                             #"CERTIFICATE REQUEST"
      (str/replace both "\n" "\\n")                    #"in place of line breaks"
      (str/replace both "--" "\u2014")                 #"five plain hyphens"
      (subs (with-key "x509 -in a.pem -outform der") (count cert)) #"perhaps DER"
      (with-key "ec -in a.key -aes128 -passout pass:secret")       #"remove the passphrase"
      (with-key "pkey -in a.key -aes128 -passout pass:secret")     #"remove the passphrase"
      (with-key "genrsa -traditional")                 #"is not the key of"
      (with-key p-256)                                 #"is not the key of")
    (let [random (Random. 1)]
      (dotimes [_ 60]
        (let [at     (.nextInt random (count both))
              result (load-text (str (subs both 0 at) (char (.nextInt random 128)) (subs both (inc at))))]
          (is (or (vector? result) (str/starts-with? result (path "both")))))))))

(deftest a-failed-request-says-why
  (let [good (issue! "good")]
    (are [served host cause] (re-find cause (str (:failure (dial served good host))))
      good             "localhost" #"does not name this host"
      (issue! "other") "127.0.0.1" #"not trusted"
      nil              "127.0.0.1" #"plain HTTP")))

(deftest a-server-warns-of-names-that-other-clients-cannot-use
  (are [scheme host names warned]
       (= warned (logged/with-warnings
                   (fn [warnings]
                     (server/stop (server/start nil {:listen "127.0.0.1", :port 0, :http server/defaults, :host host
                                                     :scheme scheme, :tls (issue! "a" :names names)})
                                  0)
                     (keep #(second (re-find #"cannot connect to (.*), because.*underscores" %)) @warnings))))
    "https" "app_1.example" "DNS:*.example"       ["app_1.example"]
    "https" "127.0.0.1"     "DNS:app_1,DNS:app-1" ["app_1"]
    "https" "app-1"         "DNS:app-1"           []
    "http"  "app_1"         "DNS:app_1"           []))

(deftest names-with-underscores-are-verified
  (let [tls (issue! "a" :names "DNS:app_a_1,DNS:*.my_app.test,DNS:plain,DNS:*.test")]
    (serving tls
             (fn [port]
               (are [host accepted?] (= accepted?
                                        (with-open [socket (Socket. "127.0.0.1" (int port))]
                                          (.setSoTimeout socket 60000)
                                          (try (some? (certificates/handshake (certificates/trusting (:ca tls))
                                                                              socket host))
                                               (catch IOException _ false))))
                 "APP_a_1" true, "a.my_app.test" true, "plain" true
                 "app_b_1" false, "a.b.my_app.test" false, "my_app.test" false, "other" false)))))

(deftest a-joining-server-gets-the-flags-and-the-address-as-given
  (let [{:keys [cert key]} (issue! "a")
        a      (config/from-env {"HTTPS" "true", "TLS_CERT" cert, "TLS_KEY" key, "TLS_CA" cert, "STORAGE" "fjall"
                                 "ELECTION_TIMEOUT_MS" "900", "ADMIN_TOKEN" "0123456789abcdef"})
        b      (config/from-env (flags/variables (conj (flags/for-joining a) "--port=4000" "--cluster" (:url a))))
        shared (juxt :scheme :tls :tuning)]
    (is (= (shared a) (shared b)))
    (is (nil? (:admin-token b)))
    (is (= ["https://127.0.0.1:3000"] (map :url (:peers b))))))

(deftest the-notice-depends-on-the-lifetime
  (let [year  (certificates/own (issue! "a" :until "20210101"))
        brief (certificates/own (issue! "b" :until "20200109"))]
    (are [served day says] (re-find says (str (certificate/expiry-warning
                                               served (inst-ms (Instant/parse (str day "T12:00:00Z"))))))
      year  "2019-12-31" #"not valid until 2020-01-01"
      year  "2020-12-01" #"^$"
      year  "2020-12-02" #"expires at 2021-01-01"
      year  "2021-01-01" #"expired at 2021-01-01"
      brief "2020-01-06" #"^$"
      brief "2020-01-07" #"expires at")))

(deftest an-expired-certificate-is-reported-until-it-is-renewed
  (let [store (kv/open {:this-server "a", :servers ["a"], :log-directory (path "data"), :log-level :error})]
    (try
      (with-open [^Closeable http (ring/serve store {:port 0, :tls (issue! "a" :until "20210101")})]
        (let [page   #(:out (shell/sh "curl" "-sk" "--noproxy" "*" "-m" "60" (str (:url http) %)))
              shows? (fn [target text]
                       (clusters/eventually #(or (str/includes? (page target) text) (Thread/sleep 300))))]
          (is (shows? "/_cluster" "expired at 2021-01-01"))
          (is (shows? "/metrics" "\nquorate_https_certificate_expiry_timestamp_seconds 1609459200\n"))
          (spit (path "a.key") "")
          (is (shows? "/_node" "keeping the previous one"))
          (issue! "a")
          (is (shows? "/metrics" "_seconds 4102444800\n"))
          (is (not (str/includes? (page "/_node") "HTTPS")))))
      (finally (kv/close store)))))

;; A certificate of another CA was adopted silently, and no client could connect.
(deftest a-renewal-that-fails-a-check-is-reported-and-tried-again
  (let [tls       (assoc (issue! "a") :ca (path "ca.pem"))
        trust!    #(spit (:ca tls) (slurp (:cert tls)) :append true)
        served    (do (trust!) (atom (certificate/load! tls "127.0.0.1")))
        first-one (:chain @served)
        installed (atom 0)
        check!    #(do (certificate/check! tls served (fn [_] (swap! installed inc)))
                       (str (:reload-error @served)))]
    (issue! "a" :until "20210101")
    (trust!)
    (is (str/includes? (check!) "has expired"))
    (issue! "a")
    (is (str/includes? (check!) "does not verify against"))
    (is (= [0 first-one] [@installed (:chain @served)]))
    (trust!)
    (is (= ["" 1] [(check!) @installed]))
    (is (not= first-one (:chain @served)))))

(deftest a-certificate-that-the-ca-file-never-verified-is-still-renewed
  (let [tls    (assoc (issue! "a") :ca (:ca (issue! "other")))
        served (atom (certificate/load! tls "127.0.0.1"))
        before (:chain @served)]
    (issue! "a")
    (certificate/check! tls served identity)
    (is (not= before (:chain @served)))))

(defn- renewals
  "What a server at `host` does with certificates for each of `names` after the first: `[adopted? problem]`."
  [host & names]
  (let [tls    (dissoc (issue! "a" :names (first names)) :ca)
        served (atom (certificate/load! tls host))]
    (mapv (fn [names]
            (let [before (:chain @served)]
              (issue! "a" :names names)
              (dotimes [_ 2] (certificate/check! tls served identity))
              [(not= before (:chain @served))
               (some->> (:problem (certificate/with-problem {} @served)) (re-find #"is not valid for [^ ,;]+"))]))
          (rest names))))

(deftest a-renewal-for-another-host-is-refused-unless-some-clients-can-use-it
  (is (= [[false "is not valid for 127.0.0.2"] [true nil]]
         (renewals "127.0.0.2" "IP:127.0.0.2" "IP:127.0.0.3" "IP:127.0.0.2,DNS:kv.test")))
  (is (= [[true "is not valid for a.test"] [true "is not valid for a.test"] [true nil]]
         (renewals "a.test" "DNS:a.test,DNS:*.kv.test" "DNS:api.kv.test" "DNS:*.kv.test" "DNS:a.test")))
  (is (= [[true nil]] (renewals "127.0.0.1" "DNS:old.test" "DNS:new.test")) "it never was valid for the host"))

(deftest a-certificate-is-valid-for-its-names-in-any-spelling
  (let [leaf   #(first (:chain (certificates/own (issue! "common" :names %))))
        valid? (fn [certificate hosts] (mapv #(certificates/valid-for? certificate %) hosts))]
    (is (= [true true false true false false false]
           (valid? (leaf "IP:::1,DNS:*.KV.test")
                   ["::1" "[0::1]" "::2" "A_1.kv.test" "kv.test" "a.b.kv.test" "common"])))
    (is (= [true true false] (valid? (leaf "IP:127.0.0.1") ["127.0.0.1" "common" "localhost"])))))

(deftest a-server-checks-a-renewal-against-the-host-of-its-url
  (let [running (server/start (fn [_ _ _])
                              {:listen "127.0.0.1", :host "127.0.0.1", :url "https://a.test/kv", :port 0
                               :http server/defaults, :scheme "https"
                               :tls (dissoc (issue! "a" :names "DNS:a.test") :ca)})]
    (try
      (issue! "a" :names "DNS:b.test")
      (is (clusters/eventually #(re-find #"is not valid for a.test" (str (:reload-error @(:certificate running))))))
      (finally (server/stop running 0)))))
