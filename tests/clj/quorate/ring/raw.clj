(ns quorate.ring.raw
  "Requests that no HTTP client would send. Each character of a string is one byte."
  (:require [clojure.string :as str])
  (:import (java.net InetSocketAddress Socket URI)
           (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(defn utf-8
  "The bytes of `text` in UTF-8."
  [^String text]
  (String. (.getBytes text StandardCharsets/UTF_8) StandardCharsets/ISO_8859_1))

(defn connect
  "A socket to a server of `quorate.ring.api`. Its receive buffer is small, so that the server notices a slow reader."
  ^Socket [{:keys [url]}]
  (doto (Socket.)
    (.setReceiveBufferSize 16384)
    (.setSoTimeout 60000)
    (.setTcpNoDelay true)
    (.connect (InetSocketAddress. "127.0.0.1" (.getPort (URI. url))))))

(defn send! [^Socket socket ^String text]
  (.write (.getOutputStream socket) (.getBytes text StandardCharsets/ISO_8859_1)))

(defn receive
  "The next `n` bytes, or all until the server closes the connection."
  ([socket] (receive socket Integer/MAX_VALUE))
  ([^Socket socket n] (String. (.readNBytes (.getInputStream socket) (int n)) StandardCharsets/ISO_8859_1)))

(defn head
  "The request `line`, such as \"GET /k\", with `headers`, which are lines too."
  [line & headers]
  (str line " HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n" (str/join (map #(str % "\r\n") headers)) "\r\n"))

(defn ask
  "The response to the request with this [[head]]."
  [server line & headers]
  (with-open [socket (connect server)]
    (send! socket (apply head line headers))
    (receive socket)))

(defn status [response]
  (some-> (re-find #"^HTTP/1.1 (\d+)" response) second parse-long))

(defn header [response header-name]
  (second (re-find (re-pattern (str "\r\n" header-name ": ([^\r]*)")) response)))

(defn body [response]
  (second (str/split response #"\r\n\r\n" 2)))
