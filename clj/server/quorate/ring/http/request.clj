(ns quorate.ring.http.request
  "Parses requests: key, query and body. Pure, except for reading the body.

  A bad request throws an ex-info with `:error :ring/request`, `:status`, and a message of one sentence."
  (:require [clojure.string :as str]
            [quorate.common.text :refer [lower]]
            [quorate.impl.futures :as futures])
  (:import (java.io ByteArrayOutputStream InputStream IOException)
           (java.net SocketTimeoutException)
           (java.nio ByteBuffer)
           (java.nio.charset CharacterCodingException CodingErrorAction StandardCharsets)
           (java.util Base64)
           (java.util.concurrent CompletableFuture RejectedExecutionException TimeoutException)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)

(defn refuse
  "Rejects a request: throws an ex-info with the HTTP `status` and a message."
  [status & sentence]
  (throw (ex-info (apply str sentence) {:error :ring/request :status status})))

(defn peer
  "The address that the request came from, which may be a proxy's."
  [request]
  (or (:quorate.ring/peer request) (:remote-addr request)))

;; --- the key

(defn- hex-digit
  "The value of the hexadecimal digit at `at`, or -1. Only ASCII counts, although Character accepts digits of other
  scripts."
  ^long [^String text ^long at]
  (if (and (< at (.length text)) (< (int (.charAt text at)) 128))
    (long (Character/digit (.charAt text at) 16))
    -1))

(defn- hex-pair
  "The byte of the escape at `at`."
  ^long [^String text ^long at]
  (let [high (hex-digit text (+ at 1))
        low  (hex-digit text (+ at 2))]
    (when (or (neg? high) (neg? low))
      (refuse 400 "The path has a % that is not followed by two hexadecimal digits."))
    (+ (* 16 high) low)))

(defn- percent-decoded
  "The bytes of the text, with escapes decoded and everything else in UTF-8."
  ^bytes [^String text]
  (let [out (ByteArrayOutputStream.)]
    (loop [at 0]
      (when (< at (.length text))
        (let [point (.codePointAt text at)]
          (if (= point (int \%))
            (do (.write out (int (hex-pair text at)))
                (recur (+ at 3)))
            (do (.writeBytes out (.getBytes (Character/toString point) StandardCharsets/UTF_8))
                (recur (+ at (Character/charCount point))))))))
    (.toByteArray out)))

(defn- utf-8
  "The bytes as a string; rejects bytes that are not UTF-8."
  [^bytes octets]
  (try
    (-> (.newDecoder StandardCharsets/UTF_8)
        (.onMalformedInput CodingErrorAction/REPORT)
        (.onUnmappableCharacter CodingErrorAction/REPORT)
        (.decode (ByteBuffer/wrap octets))
        str)
    (catch CharacterCodingException _
      (refuse 400 "The path is not UTF-8."))))

(defn path-key
  "The key in the undecoded path `uri`, as a string: everything after the first slash, decoded. Nothing is normalised:
  `a/../b` and `a//b` are keys."
  [^String uri]
  (when-not (str/starts-with? uri "/")
    (refuse 400 "The path must start with a slash."))
  ;; Servers replace raw bytes that are not UTF-8 by U+FFFD, which would silently change the key.
  (when (str/includes? uri "\uFFFD")
    (refuse 400 "The path is not UTF-8; escape its bytes with %."))
  (if (str/includes? uri "%")
    (utf-8 (percent-decoded (subs uri 1)))
    (subs uri 1)))

(defn- above-root?
  "Whether `..` segments lead above the root, as a proxy would read them. An escaped slash separates no segments."
  [path]
  (->> (rest (str/split path #"/" -1))
       (map #(str/replace (str/replace % #";.*" "") #"(?i)%2e" "."))
       (reductions (fn [depth segment] (case segment ".." (dec (long depth)), "." depth, (inc (long depth)))) 0)
       (some neg?)))

(defn- bad-path
  "The error message for a path that no client should send, or nil."
  [path]
  (cond (re-find #"%(?![0-9a-fA-F]{2})|%00|\uFFFD" path)
        "The path cannot be decoded: it must be UTF-8, with two hexadecimal digits other than 00 after each %."

        (not (str/starts-with? path "/"))
        "The path must start with a slash."

        (re-find #"[\x00-\x20\x7f#]" path)
        "Illegal character in the path: escape control characters and # with %."

        (above-root? path)
        (str "A path must not climb above the root with a .. segment (including %2E%2E and ..;x), because clients and "
             "proxies would rewrite it; use another key, or escape its slashes and semicolons.")))

(defn check-path
  "Rejects a path that no client should send."
  [path]
  (when (or (not (re-matches #"/[!\"$&-~]*+" path)) (str/includes? path ".."))
    (some->> (bad-path path) (refuse 400))))

(defn key-bytes
  "The bytes under which the key is stored."
  ^bytes [^String k]
  (.getBytes k StandardCharsets/UTF_8))

(defn segments
  "The parts of the path `uri` between its slashes, each decoded."
  [^String uri]
  (mapv #(path-key (str "/" %)) (rest (str/split uri #"/" -1))))

;; --- the query

(def ^:private consistencies
  {"linearizable" :linearizable, "lease" :lease, "local" :local})

(defn consistency
  "The consistency in the query string of a read; `:linearizable` by default. Rejects unknown parameters, which may be a
  part of the key that should have been escaped."
  [query]
  (reduce (fn [_ pair]
            (let [[parameter value] (str/split pair #"=" 2)]
              (when-not (= "consistency" parameter)
                (refuse 400 "Unknown parameter \"" parameter "\"; write a question mark in a key as %3F."))
              (or (consistencies value)
                  (refuse 400 "consistency must be linearizable, lease or local."))))
          :linearizable
          (remove str/blank? (str/split (or query "") #"&"))))

(defn force?
  "True if the query string of a removal is `force=true`."
  [query]
  (case (lower (or query ""))
    ("" "force=false") false
    "force=true"       true
    (refuse 400 "This request accepts only the parameter force=true.")))

(defn parameters
  "The parameters in `query`, as a map from names to decoded texts; a plus is a space, as forms and most clients write
  it. Rejects those that are not in `known`, and repeated ones, except that each of the `lists` has a vector of texts.
  `hint` ends the message for an unknown one."
  [query known & [hint lists]]
  (reduce (fn [found pair]
            (let [[parameter value] (str/split pair #"=" 2)
                  decoded           #(path-key (str/replace (str "/" value) "+" " "))]
              (cond (not-any? #{parameter} known)
                    (refuse 400 "Unknown parameter \"" parameter "\"; this request takes "
                            (if (seq known) (str/join ", " known) "none") hint ".")

                    (contains? lists parameter)
                    (update found parameter (fnil conj []) (decoded))

                    (contains? found parameter)
                    (refuse 400 "The parameter " parameter " may be given only once.")

                    :else (assoc found parameter (decoded)))))
          {}
          (remove str/blank? (str/split (or query "") #"&"))))

(defn whole
  "The whole number in the text `value` of the parameter `parameter`, from `least` to `most`; `default` for nil."
  [parameter value least most default]
  (let [n (if value (parse-long (str/replace value #"\.0+\z" "")) default)]
    (if (and n (<= (long least) (long n) (long most)))
      n
      (refuse 400 parameter " must be an integer from " least " to " most "."))))

(defn flag
  "The boolean in the text `value` of the parameter `parameter`; false for nil."
  [parameter value]
  (case (some-> value lower)
    (nil "false") false
    "true"        true
    (refuse 400 parameter " must be true or false.")))

(defn no-query
  "Rejects any query string."
  [query]
  (when-not (str/blank? query)
    (refuse 400 "This request takes no parameters; write a question mark in a key as %3F.")))

;; --- content negotiation

(defn accepts?
  "Whether the Accept header names `media-type` with a weight above zero."
  [headers ^String media-type]
  (some (fn [choice]
          (let [[named & parameters] (map str/trim (str/split choice #";"))]
            (and (.equalsIgnoreCase media-type named)
                 (not-any? #(re-matches #"(?i)q=0(\.0*)?" %) parameters))))
        (some-> (get headers "accept") (str/split #","))))

;; --- the body

(defn no-encoding
  "Rejects a compressed body, which would be stored as it is and served without its Content-Encoding."
  [headers]
  (when-let [encoding (get headers "content-encoding")]
    (when-not (re-matches #"(?i)\s*(identity)?\s*" encoding)
      (refuse 415 "Content-Encoding is not supported; send the body uncompressed, or omit the header."))))

(defn declared-length
  "The Content-Length, or nil when there is none."
  [headers]
  (some-> (get headers "content-length") str/trim parse-long))

(defn check-length
  "Rejects with 413 if the headers announce a body of more than `most` bytes."
  [headers most]
  (let [length (declared-length headers)]
    (when (and length (< (long most) (long length)))
      (refuse 413 "The value has " length " bytes; at most " most " are allowed."))))

(defn expects-continue?
  "True if the client waits for `100 Continue` before it sends the body (RFC 9110, 10.1.1). The server rejects any other
  expectation."
  [headers]
  (contains? headers "expect"))

(defn no-part
  "Rejects partial values, such as from a resumed upload: they would replace the whole value (RFC 9110, 14.5)."
  [headers]
  (when (contains? headers "content-range")
    (refuse 400 "A PUT replaces the whole value, so Content-Range is not allowed; send the whole value.")))

(defn- broken-off
  "Rejects a body that the client did not finish, which is not an error of the server."
  []
  (refuse 400 "The body is incomplete or its chunks are malformed."))

(defn- copy
  "The bytes of `from`; nil once `(taken? n)` refuses n more bytes."
  ^bytes [^InputStream from taken? body-ms]
  (let [buffer   (byte-array 16384)
        octets   (ByteArrayOutputStream.)
        deadline (+ (System/nanoTime) (* 1000000 (long body-ms)))]
    (loop []
      (let [got (.read from buffer)]
        (cond (neg? got)                     (.toByteArray octets)
              (< deadline (System/nanoTime)) (throw (TimeoutException.))
              (taken? got)                   (do (.write octets buffer 0 got)
                                                 (recur)))))))

(defn- consumed
  "Rejects a request whose body middleware has read: storing what is left would silently corrupt the value."
  []
  (refuse 415 "Middleware has already consumed the body; send it with Content-Type: application/octet-stream, "
          "or add quorate.ring/wrap-raw-body to the application."))

(defn- truncated?
  "Without a Content-Length, an empty body is trusted only if it has a type that no middleware parses."
  [{:keys [headers protocol]} ^bytes octets]
  (if-let [length (declared-length headers)]
    (< (alength octets) (long length))
    (and (zero? (alength octets))
         (or (contains? headers "transfer-encoding") (not (str/starts-with? (or protocol "HTTP/1") "HTTP/1")))
         (re-find #"(?i)form|json|edn|xml|yaml|transit|msgpack" (get headers "content-type" "")))))

(defn- stream-body
  "The body from a stream, as in requests of other ring adapters."
  [{:keys [body] :as request} taken? body-ms]
  (try
    (let [octets (cond (nil? body)                  (byte-array 0)
                       (instance? InputStream body) (copy body taken? body-ms)
                       :else                        (consumed))]
      (when (and octets (truncated? request octets))
        (consumed))
      (CompletableFuture/completedFuture octets))
    (catch TimeoutException e (CompletableFuture/failedFuture e))
    (catch IOException _ (broken-off))))

(defn- late
  "Rejects a request whose body could not be read."
  [failure body-ms]
  (condp instance? failure
    TimeoutException       (refuse 408 "The body took longer than " (/ (long body-ms) 1000.0) " seconds. "
                                   "Send it faster, or raise the server's HTTP_BODY_MS (:body-ms).")
    SocketTimeoutException (refuse 408 (ex-message failure))
    Error                  (throw failure)
    RejectedExecutionException
    (throw (ex-info "This server is stopping, so nothing was written; use another server." {:error :raft/shutdown}))
    (broken-off)))

(defn body
  "A future of the whole body, a byte array of at most `most` bytes. `(taken? n)` decides whether there is room for n
  more bytes; reading stops when it returns false. The future fails if the body is not complete after `body-ms`."
  ^CompletableFuture [{:keys [read-body] :as request} most body-ms taken?]
  (let [room    (AtomicLong. (long most))
        within? (fn [n] (and (not (neg? (.addAndGet room (- (long n)))))
                             (taken? n)))
        read    (if read-body (read-body within?) (stream-body request within? body-ms))]
    (futures/handle (futures/fail-after read body-ms)
                    (fn [octets failure]
                      (cond failure            (late failure body-ms)
                            (neg? (.get room)) (refuse 413 "The value is larger than " most " bytes.")
                            :else              octets)))))

(defn encode-cursor
  "The cursor for the bytes after which a listing continues."
  ^String [^bytes position]
  (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) position))

(defn decode-cursor
  "The inverse of [[encode-cursor]]."
  ^bytes [^String text]
  (try
    (.decode (Base64/getUrlDecoder) text)
    (catch IllegalArgumentException _
      (refuse 400 "Invalid cursor \"" text "\"; use \"next\" from the previous response."))))
