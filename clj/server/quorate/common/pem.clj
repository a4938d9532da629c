(ns quorate.common.pem
  "Reads certificates and private keys from PEM files. Errors are ex-infos with `:error :ring/config`."
  (:require [clojure.string :as str]
            [quorate.common.files :as files])
  (:import (java.io ByteArrayInputStream IOException)
           (java.security KeyFactory PublicKey)
           (java.security.cert CertificateException CertificateFactory)
           (java.security.spec PKCS8EncodedKeySpec)
           (java.util Base64)))

(set! *warn-on-reflection* true)

(defn- refuse [& message]
  (throw (ex-info (apply str message) {:error :ring/config})))

(defn- text-of [file]
  (try (files/text file)
       (catch IOException e
         (refuse "Cannot read " (ex-message e) "; check the path and its permissions."))))

(defn- decode [file label body]
  (when (str/includes? body "\\n")
    (refuse file " has \\n in place of line breaks; save it with real ones."))
  (try (.decode (Base64/getDecoder) (str/replace body #"[\h\v]" ""))
       (catch IllegalArgumentException _
         (refuse file " has invalid Base64 in its " label " block; copy the file again."))))

(defn- why-missing [text]
  (let [label (second (re-find #"-----BEGIN ([A-Z0-9 ]+)-----" text))]
    (cond label                          (str "it contains BEGIN " label "; check that it is the right file")
          (str/blank? text)              "it is empty; copy the file again"
          (re-find #"[\x00-\x08]" text)  "it is binary, perhaps DER or PKCS#12; convert it to PEM with openssl"
          (re-find #"(?i)BEGIN" text)    "its BEGIN line was altered; it needs capitals between five plain hyphens"
          :else                          "it has no -----BEGIN line; use a PEM file")))

(defn- blocks
  "`[label bytes]` for each block whose label matches `labels`; at least one."
  [file what labels]
  (let [text (text-of file)]
    (or (seq (for [section (rest (str/split text #"-----BEGIN\h"))
                   :let    [[_ label more] (re-matches #"(?s)([A-Z0-9 ]+)-----(.*)" section)]
                   :when   (and label (re-matches labels label))
                   :let    [end (str/index-of more "-----END")]]
               (cond (re-find #"^ENCRYPTED|Proc-Type:\s*4,ENCRYPTED" section)
                     (refuse file " is encrypted; remove the passphrase: openssl pkey -in " file " -out NEW.")

                     (nil? end) (refuse file " is truncated: its " label " has no END line; copy the file again.")
                     :else      [label (decode file label (subs more 0 end))])))
        (refuse file " has no " what ": " (why-missing text) "."))))

(defn certificates
  "The X.509 certificates in `file`, in order; at least one."
  [file]
  (mapv (fn [[_ content]]
          (try (.generateCertificate (CertificateFactory/getInstance "X.509") (ByteArrayInputStream. content))
               (catch CertificateException _
                 (refuse file " has a damaged certificate; copy the file again."))))
        (blocks file "certificate" #"CERTIFICATE")))

(defn- der
  "The bytes of a DER element (X.690, 8.1)."
  [tag content]
  (let [size   (count content)
        digits (drop-while #{0} (.toByteArray (biginteger size)))]
    (concat [tag] (if (< size 128) [size] (cons (+ 128 (count digits)) digits)) content)))

(defn- der-content
  "The content of the DER element that a sequence of bytes starts with."
  [[_ length & more]]
  (if (neg? (long length))
    (let [[digits content] (split-at (bit-and (long length) 127) more)]
      (take (BigInteger. 1 (byte-array digits)) content))
    (take length more)))

(defn- pkcs8
  "Wraps a PKCS#1 or SEC1 key in PKCS#8 (RFC 5208), the only format that the JDK reads. The wrapper's algorithm
  identifier is the first field of the public key."
  [content ^PublicKey public]
  (let [algorithm (der-content (der-content (seq (.getEncoded public))))]
    (byte-array (map unchecked-byte (der 0x30 (concat (der 0x02 [0]) (der 0x30 algorithm) (der 0x04 content)))))))

(defn private-key
  "The first PKCS#8, PKCS#1 or SEC1 key in `file`. Throws InvalidKeySpecException unless it has the type of `public`."
  [file ^PublicKey public]
  (let [[[label content]] (blocks file "private key" #"(?:RSA |EC |ENCRYPTED )?PRIVATE KEY")]
    (.generatePrivate (KeyFactory/getInstance (.getAlgorithm public))
                      (PKCS8EncodedKeySpec. (cond-> content (not= "PRIVATE KEY" label) (pkcs8 public))))))
