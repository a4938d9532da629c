(ns quorate.ring.http.cursors
  "The `next` field and `cursor` parameter of listings."
  (:require [quorate.ring.http.request :as request])
  (:import (java.util Base64)))

(set! *warn-on-reflection* true)

(defn encode
  "The cursor for the bytes after which a listing continues."
  ^String [^bytes position]
  (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) position))

(defn decode
  "The inverse of [[encode]]."
  ^bytes [^String text]
  (try
    (.decode (Base64/getUrlDecoder) text)
    (catch IllegalArgumentException _
      (request/refuse 400 "Invalid cursor \"" text "\"; use \"next\" from the previous response."))))
