(ns quorate.ring.certificates
  "Keys and certificates in PEM files, for HTTPS."
  (:require [clojure.java.io :as io])
  (:import (java.io ByteArrayInputStream File)
           (java.security KeyFactory KeyStore PrivateKey Signature)
           (java.security.cert Certificate CertificateFactory)
           (java.security.spec PKCS8EncodedKeySpec)
           (java.util Base64)
           (javax.net.ssl KeyManagerFactory SSLContext TrustManager TrustManagerFactory)))

(set! *warn-on-reflection* true)

(def ^:private password "Key stores need one; these are never written." (.toCharArray "quorate"))

(defn- refuse [& sentence]
  (throw (ex-info (apply str sentence) {:error :ring/config})))

(defn- blocks
  "The blocks of a PEM file, as `[kind bytes]`."
  [file]
  (for [[_ kind content] (re-seq #"-----BEGIN ([A-Z0-9 ]+)-----([^-]+)-----END" (slurp file))]
    [kind (.decode (Base64/getMimeDecoder) ^String content)]))

(defn- certificates [file]
  (let [factory (CertificateFactory/getInstance "X.509")
        found   (for [[kind ^bytes content] (blocks file) :when (= "CERTIFICATE" kind)]
                  (.generateCertificate factory (ByteArrayInputStream. content)))]
    (when (empty? found)
      (refuse file " has no certificate."))
    (vec found)))

(defn- private-key [file ^Certificate certificate]
  (let [[kind ^bytes content] (first (filter #(re-find #"PRIVATE KEY" (first %)) (blocks file)))]
    (case kind
      "PRIVATE KEY" (.generatePrivate (KeyFactory/getInstance (.getAlgorithm (.getPublicKey certificate)))
                                      (PKCS8EncodedKeySpec. content))
      nil           (refuse file " has no private key.")
      (refuse file " has an \"" kind "\", which HTTPS cannot use; convert it: openssl pkcs8 -topk8 -nodes -in " file
              " -out NEW."))))

(defn- belongs?
  "Whether `secret` is the key of `certificate`. A KeyStore takes any, and then every handshake fails."
  [^PrivateKey secret ^Certificate certificate]
  (let [kind      (.getAlgorithm secret)
        signature #(Signature/getInstance (get {"RSA" "SHA256withRSA", "EC" "SHA256withECDSA"} kind kind))
        ;; JDK 17 verifies no EdDSA signature of nothing.
        text      (byte-array 1)
        signed    (.sign (doto ^Signature (signature) (.initSign secret) (.update text)))]
    (try
      (.verify (doto ^Signature (signature) (.initVerify (.getPublicKey certificate)) (.update text)) signed)
      ;; Keys of different sizes.
      (catch java.security.SignatureException _ false))))

(defn- empty-store ^KeyStore []
  (doto (KeyStore/getInstance "PKCS12")
    (.load nil nil)))

(defn own
  "An SSLContext for a server with the certificate and the key of `:cert` and `:key`. Throws an ex-info with a message
  of one sentence if they cannot be used."
  ^SSLContext [{:keys [cert key]}]
  (let [[certificate :as chain] (certificates cert)
        secret  (private-key key certificate)
        _       (when-not (belongs? secret certificate)
                  (refuse key " is not the key of " cert "; replace one of them."))
        store   (doto (empty-store)
                  (.setKeyEntry "server" secret password (into-array Certificate chain)))
        manager (doto (KeyManagerFactory/getInstance (KeyManagerFactory/getDefaultAlgorithm))
                  (.init store password))]
    (doto (SSLContext/getInstance "TLS")
      (.init (.getKeyManagers manager) nil nil))))

(defn trusting
  "An SSLContext for clients of servers whose certificates the authority in the file `ca` has signed."
  ^SSLContext [ca]
  (let [store (empty-store)
        trust (TrustManagerFactory/getInstance (TrustManagerFactory/getDefaultAlgorithm))]
    (doseq [[i certificate] (map-indexed vector (certificates ca))]
      (.setCertificateEntry store (str "ca" i) certificate))
    (.init trust store)
    (doto (SSLContext/getInstance "TLS")
      (.init nil (.getTrustManagers trust) nil))))

(defn trusting-nobody
  "An SSLContext for clients that only use http. Avoids loading the JDK's trust store."
  ^SSLContext []
  (doto (SSLContext/getInstance "TLS")
    (.init nil (make-array TrustManager 0) nil)))

(defn changed
  "When the files of `:cert` and `:key` were changed last; differs whenever one of them was replaced."
  [{:keys [cert key]}]
  (mapv #(.lastModified ^File (io/file %)) [cert key]))
