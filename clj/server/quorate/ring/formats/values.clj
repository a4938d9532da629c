(ns quorate.ring.formats.values
  "Values in requests and responses, and server-sent events."
  (:require [clojure.string :as str]
            [quorate.common.input :as input]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.json :as json])
  (:import (java.io ByteArrayInputStream CharConversionException)
           (java.nio ByteBuffer)
           (java.nio.charset CharacterCodingException StandardCharsets)
           (java.util Base64)))

(set! *warn-on-reflection* true)

(def wait-seconds-max "The longest long poll; below the default idle timeout." 20)
(def ^:private reconnect-ms "The pause of an EventSource between two requests." 100)

(defn text-of
  "The bytes as a string, or nil if they are not UTF-8."
  [^bytes octets]
  (try
    (str (.decode (.newDecoder StandardCharsets/UTF_8) (ByteBuffer/wrap octets)))
    (catch CharacterCodingException _ nil)))

(defn body-text
  "The text of a body, as `input/utf-8` reads it. Rejects one that is not text."
  ^String [octets]
  (or (try (text-of (.readAllBytes (input/utf-8 (ByteArrayInputStream. octets))))
           (catch CharConversionException e (request/refuse 400 "The body cannot be read: " (ex-message e) ".")))
      (request/refuse 400 "The body is not UTF-8; save it in that encoding.")))

(defn base64
  "`octets` in base64."
  [^bytes octets]
  (.encodeToString (Base64/getEncoder) octets))

(defn as-json
  "Bytes as a JSON object with one key."
  [octets]
  (if-let [text (text-of octets)]
    {:value text}
    {:base64 (base64 octets)}))

(defn json-text
  "`x` as JSON."
  ^String [x]
  (json/write x))

(defn event-stream?
  "Whether the client wants server-sent events."
  [headers]
  (request/accepts? headers "text/event-stream"))

(defn events
  "A finite event stream of `{:id :event :data}`; an EventSource then reconnects with `Last-Event-ID`. An event without
  `:data` only sets that id, so that nothing is missed before the first real event."
  [all & [retry-ms]]
  (let [event (fn [{:keys [id event data]}]
                (str (when id (str "id: " id "\n"))
                     (when event (str "event: " event "\n"))
                     (when data (str/join (map #(str "data: " % "\n") (str/split data #"\r\n|\r|\n" -1))))
                     "\n"))]
    (-> (response/answer 200 "text/event-stream"
                         (.getBytes (str "retry: " (or retry-ms reconnect-ms) "\n\n" (str/join (map event all)))
                                    StandardCharsets/UTF_8))
        (response/header "Cache-Control" "no-store"))))
