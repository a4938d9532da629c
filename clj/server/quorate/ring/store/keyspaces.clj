(ns quorate.ring.store.keyspaces
  "Converts keys and values between a request and its store, and checks the rights to them.

  The context's `:keyspace` is nil for raw keys, `:text` for the JVM's string keys, and `:edn` for all of its keys.
  Typed values are never decoded on their way out, so a server needs none of the application's classes."
  (:require [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.ring.access :as access]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.spi :as spi])
  (:import (java.nio.charset StandardCharsets)
           (java.util Arrays)))

(set! *warn-on-reflection* true)

(defn- utf-8 [^bytes octets]
  (String. octets StandardCharsets/UTF_8))

;; --- rights

(defn- direct? [{:keys [remote-addr headers]}]
  (and remote-addr
       (or (= "127.0.0.1" remote-addr) (address/loopback? (str/replace remote-addr #"^::ffff:" "")))
       (not (access/proxy-header headers))))

(defn typed-allowed?
  "Whether an admitted request may reach typed keys, typed names and locks at all. They hold the data of JVM programs,
  which opening a server to anonymous clients does not expose."
  [{:keys [store operations-only? grant anonymous-typed]} request]
  (and store
       (not operations-only?)
       (or grant
           (= :all anonymous-typed)
           (and (= :loopback anonymous-typed) (direct? request)))))

(defn check-typed
  "Rejects a request that is not [[typed-allowed?]]."
  [{:keys [anonymous-typed] :as context} request]
  (when-not (typed-allowed? context request)
    (request/refuse 403 "Typed keys and locks require a token"
                    (when anonymous-typed ", except on a direct loopback connection")
                    "; create one with quorate token.")))

(defn may?
  "Whether the client may `:read` or `:write` `k`, the result of [[key-bytes]] or [[prefix-bytes]]."
  [{:keys [grant keyspace]} right k]
  (if keyspace
    (access/may-typed? grant right k)
    (access/may? grant right (utf-8 k))))

(defn check
  "Returns `k` if the client [[may?]] use it. `text` is how the client wrote it."
  ^bytes [{:keys [grant keyspace] :as context} right k text]
  (cond (nil? keyspace)              (access/check grant right text)
        (not (may? context right k)) (request/refuse 403 "The token " (:name grant) " is not allowed to " (name right)
                                                     " the typed key or prefix "
                                                     (if (and (= :edn keyspace) (seq text)) text (pr-str text))
                                                     "; it needs --" (name right) "-edn or --data."))
  k)

;; --- keys

(def ^:private raw-reserved (request/key-bytes "_"))

(defn reserved-prefix
  "The prefix of the keys that hold tokens, or locks, queues and logs."
  ^bytes [{:keys [keyspace]}]
  (if keyspace spi/internal-prefix raw-reserved))

(defn reserved?
  "Whether the bytes `k` begin with the [[reserved-prefix]]."
  [context ^bytes k]
  (let [prefix (reserved-prefix context), n (alength prefix)]
    (and (<= n (alength k)) (Arrays/equals k 0 n prefix 0 n))))

(defn- unreserved [context k]
  (when (reserved? context k)
    (request/refuse 400 "Vectors that start with a :quorate.* keyword are reserved; use /_locks, /_queues or /_logs."))
  k)

(defn key-bytes
  "The key that a client wrote as `text`."
  ^bytes [{:keys [keyspace store] :as context} text]
  (case keyspace
    nil   (request/key-bytes text)
    :text (spi/encode-key (:kv store) text)
    :edn  (unreserved context (spi/encode-key (:kv store) (payloads/read-edn "key" text)))))

(defn prefix-bytes
  "The prefix that a client wrote as `text`, which is empty for all keys."
  ^bytes [{:keys [keyspace] :as context} text]
  (case keyspace
    nil   (request/key-bytes text)
    :text (spi/encode-prefix text)
    :edn  (unreserved context (spi/encode-prefix (when (seq text) (payloads/read-edn "prefix" text))))))

(defn checked-key
  "[[key-bytes]], if the client has the `right` to it."
  ^bytes [context right text]
  (check context right (key-bytes context text) text))

(defn- canonical?
  "Any other bytes would break every scan that decodes them."
  [{:keys [store keyspace]} ^bytes k]
  (try (let [x (spi/decode-key k)]
         (and (or (= :edn keyspace) (string? x)) (Arrays/equals k (spi/encode-key (:kv store) x))))
       (catch RuntimeException _ false)
       (catch StackOverflowError _ false)))

(defn checked-bytes
  "Like [[checked-key]] for the bytes of a listing's `key_base64`."
  ^bytes [{:keys [keyspace] :as context} right k]
  (check context right k (if keyspace (values/base64 k) (utf-8 k)))
  (when (or (reserved? context k) (and keyspace (not (canonical? context k))))
    (request/refuse 400 "key_base64 is reserved or not a key of this keyspace; use the keys parameter of its listing."))
  k)

(defn key-json
  "The JSON field for the key `k`: the text that [[key-bytes]] accepts, or base64 if there is none."
  [{:keys [keyspace]} k]
  (if-let [text (case keyspace nil (values/text-of k), :text (spi/decode-key k), :edn (spi/key-edn k))]
    {:key text}
    {:key-base64 (values/base64 k)}))

;; --- values

(defn stored-value
  "What to store for the byte array `x`."
  [{:keys [keyspace store]} x]
  (if keyspace (spi/encode-value (:kv store) x) x))

(defn stored-edn
  "What to store under a typed key for the EDN `text`. `what` names that part of the request."
  [{:keys [store]} what text]
  (spi/encode-edn (:kv store) (payloads/read-edn what text) text))

(defn check-content-type
  "`curl -d` labels any body as a form. Storing EDN as bytes by mistake would break the application that reads it."
  [{:keys [keyspace]} headers]
  (when (and (= :edn keyspace) (re-find #"(?i)^application/x-www-form-urlencoded" (get headers "content-type" "")))
    (request/refuse 415 "Specify Content-Type: application/edn for a Clojure value, or application/octet-stream "
                    "for bytes.")))

(defn sent-value
  "What to store for the body of a PUT."
  [context request octets]
  (if (and (:keyspace context) (payloads/edn? request))
    (stored-edn context "body" (values/body-text octets))
    (stored-value context octets)))

(defn- content [{:keys [keyspace store]} stored]
  (if keyspace (spi/value-content (:kv store) stored) {:bytes stored}))

(defn value-json
  "The JSON field for a stored value."
  [context stored]
  (let [{:keys [edn bytes]} (content context stored)]
    (if edn {:edn (utf-8 edn)} (values/as-json bytes))))

(defn value-response
  "The response with a stored value."
  [context stored]
  (let [{:keys [edn bytes]} (content context stored)]
    (response/answer 200 (if edn "application/edn" "application/octet-stream") (or edn bytes))))
