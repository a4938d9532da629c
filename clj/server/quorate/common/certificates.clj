(ns quorate.common.certificates
  "TLS contexts and host name verification for HTTPS."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.common.pem :as pem]
            [quorate.common.text :refer [lower]])
  (:import (java.net InetAddress Socket UnknownHostException)
           (java.security GeneralSecurityException KeyStore KeyStoreException PrivateKey Signature)
           (java.security.cert Certificate X509Certificate)
           (java.security.spec InvalidKeySpecException)
           (javax.net.ssl HostnameVerifier KeyManagerFactory SSLContext SSLPeerUnverifiedException SSLSocket
                          TrustManagerFactory)))

(set! *warn-on-reflection* true)

(def ^:private password "Key stores need one; these are never written." (.toCharArray "quorate"))

(defn- refuse [& sentence]
  (throw (ex-info (apply str sentence) {:error :ring/config})))

(defn- belongs?
  "Whether `secret` is the key of `certificate`. A KeyStore takes any, and then every handshake fails."
  [^PrivateKey secret ^Certificate certificate]
  (let [kind      (.getAlgorithm secret)
        signature #(Signature/getInstance (get {"RSA" "SHA256withRSA", "EC" "SHA256withECDSA"} kind kind))
        signed    (.sign (doto ^Signature (signature) (.initSign secret)))]
    (try
      (.verify (doto ^Signature (signature) (.initVerify (.getPublicKey certificate))) signed)
      ;; Keys of different sizes.
      (catch java.security.SignatureException _ false))))

(defn- empty-store ^KeyStore []
  (doto (KeyStore/getInstance "PKCS12")
    (.load nil nil)))

(defn- key-of [{:keys [cert key]} ^Certificate certificate]
  (let [mismatch #(refuse key " is not the key of " cert % "; replace one of them. In a chain, the server's "
                          "certificate must come first.")]
    (try
      (let [secret (pem/private-key key (.getPublicKey certificate))]
        (if (belongs? secret certificate) secret (mismatch nil)))
      (catch InvalidKeySpecException _
        (mismatch ", or is damaged"))
      (catch GeneralSecurityException e
        (refuse key " is not usable with " cert " (" (ex-message e) "); use a matching RSA, P-256, P-384 or Ed25519 "
                "key.")))))

(defn own
  "A server's SSLContext, as `:context`, with the `:chain` that it presents and that chain's `:file`. Throws ex-info
  `:ring/config` if the files `:cert` and `:key` cannot be used."
  [{:keys [cert] :as tls}]
  (let [chain   (vec (distinct (pem/certificates cert)))
        store   (try (doto (empty-store)
                       (.setKeyEntry "server" (key-of tls (first chain)) password (into-array Certificate chain)))
                     (catch KeyStoreException e
                       (refuse cert " cannot be used (" (ex-message e) "); follow each certificate with its issuer.")))
        manager (doto (KeyManagerFactory/getInstance (KeyManagerFactory/getDefaultAlgorithm))
                  (.init store password))]
    {:file    cert
     :chain   chain
     :context (doto (SSLContext/getInstance "TLS")
                (.init (.getKeyManagers manager) nil nil))}))

(defn trust-managers
  "The array of TrustManagers that accepts the certificates which the authority in the file `ca` has signed."
  [ca]
  (let [store (empty-store)
        trust (TrustManagerFactory/getInstance (TrustManagerFactory/getDefaultAlgorithm))]
    (doseq [[i certificate] (map-indexed vector (pem/certificates ca))]
      (.setCertificateEntry store (str "ca" i) certificate))
    (.init trust store)
    (.getTrustManagers trust)))

(defn trusting
  "An SSLContext for clients of servers whose certificates the authority in the file `ca` has signed."
  ^SSLContext [ca]
  (doto (SSLContext/getInstance "TLS")
    (.init nil (trust-managers ca) nil)))

(def ^:private dns-name "The tag of a DNS name among subject alternative names (RFC 5280)." 2)

(defn host-names
  "The DNS names that `certificate` is valid for."
  [^X509Certificate certificate]
  (for [[tag value] (.getSubjectAlternativeNames certificate)
        :when (= dns-name tag)]
    (lower value)))

(def ^:private ip-address "The tag of an IP address among them." 7)

(defn- canonical
  "One spelling for each host. Looks nothing up."
  [host]
  (let [host (lower (address/without-brackets host))]
    (if (str/includes? host ":")
      (try (.getHostAddress (InetAddress/getByName (str "[" host "]")))
           (catch UnknownHostException _ host))
      host)))

(defn- wildcard [host]
  (str/replace-first host #"^[^.]+(?=\.[^.]+\.[^.])" "*"))

(defn- common-names [^X509Certificate certificate]
  (for [[_ common] (re-seq #"(?:^|[,+])CN=([^,+]+)" (.getName (.getSubjectX500Principal certificate)))]
    (lower common)))

(defn- addresses [^X509Certificate certificate]
  (for [[tag value] (.getSubjectAlternativeNames certificate)
        :when (= ip-address tag)]
    (canonical value)))

(defn subjects
  "The DNS names and IP addresses that `certificate` was issued for; without any, its common name."
  [certificate]
  (or (seq (concat (host-names certificate) (addresses certificate))) (common-names certificate)))

(defn valid-for?
  "Whether `certificate` names `host`. Without DNS names, the JDK accepts its common name."
  [certificate host]
  (let [host  (canonical host)
        names (concat (or (seq (host-names certificate)) (common-names certificate)) (addresses certificate))]
    (boolean (some (set names) [host (wildcard host)]))))

(def ^HostnameVerifier host-verifier
  "Verifies host names with underscores, which the JDK rejects whatever the certificate says. HttpsURLConnection
  consults it only after the JDK's own check has failed."
  (reify HostnameVerifier
    (verify [_ host session]
      (let [^X509Certificate leaf (first (.getPeerCertificates session))
            host                  (lower host)
            accepted              (hash-set host (wildcard host))]
        (boolean (and (str/includes? host "_")
                      (some accepted (host-names leaf))))))))

(defn handshake
  "Starts TLS on a connected `socket` and verifies that the server is `host`. Throws IOException."
  ^SSLSocket [^SSLContext context ^Socket socket host]
  (let [^String host      (address/without-brackets host)
        underscore?       (str/includes? host "_")
        ^SSLSocket secure (.createSocket (.getSocketFactory context) socket host (.getPort socket) true)]
    (when-not underscore?
      (.setSSLParameters secure (doto (.getSSLParameters secure) (.setEndpointIdentificationAlgorithm "HTTPS"))))
    (.startHandshake secure)
    (when (and underscore? (not (.verify host-verifier host (.getSession secure))))
      (.close secure)
      (throw (SSLPeerUnverifiedException. (str "No subject alternative name matches " host))))
    secure))

(defn modified
  "A value that changes when `file` is rewritten, becomes readable, or is linked to another file."
  [file]
  (let [target (.getCanonicalFile (io/file file))]
    [target (.lastModified target) (.length target) (.canRead target)]))

(defn changed
  "[[modified]] for the files `:cert` and `:key`."
  [{:keys [cert key]}]
  (mapv modified [cert key]))
