(ns quorate.ring.formats.payloads
  "The values of jobs and log entries. A body is stored as bytes, or as the value it denotes if it is EDN or
  the request has `format=json`."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.common.text :refer [lower]]
            [quorate.ring.formats.expansion :as expansion]
            [quorate.ring.formats.json-values :as json-values]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.spi :as spi])
  (:import (java.io PushbackReader StringReader)
           (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private edn-type "application/edn")

(defn- next-edn [what in]
  (let [invalid #(request/refuse 400 "Invalid EDN in the " what ": " (ex-message %) ".")]
    (try
      (edn/read {:readers spi/edn-readers, :default tagged-literal, :eof in} in)
      (catch RuntimeException e (invalid e))
      ;; The reader of #uuid asserts that it gets a string.
      (catch AssertionError e (invalid e))
      (catch StackOverflowError _
        (request/refuse 400 "The " what " is nested too deeply.")))))

(defn read-edn
  "The only value in `text`. `what` names that part of the request."
  [what text]
  (expansion/parsing text #(let [in    (PushbackReader. (StringReader. text))
                                 value (next-edn what in)]
                             (when (or (identical? in value) (not (identical? in (next-edn what in))))
                               (request/refuse 400 "The " what " must be exactly one EDN value."))
                             value)))

(defn edn?
  "Whether the body of a request is EDN."
  [{:keys [headers]}]
  (str/starts-with? (lower (get headers "content-type" "")) edn-type))

(defn json?
  "Whether a request exchanges values as JSON. Its headers cannot say so: released clients send and accept
  application/json, and mean bytes."
  [{{:strs [format]} :params}]
  (case format
    nil    false
    "json" true
    (request/refuse 400 "format must be json, or omitted.")))

(defn sent
  "The value that a client sent."
  [request octets]
  (cond (json? request) (json-values/read-value (values/body-text octets))
        (edn? request)  (read-edn "body" (values/body-text octets))
        :else           octets))

(defn as-json
  "[[values/as-json]] for any value `x` from `handle`, a queue or log."
  [handle x]
  (if (bytes? x) (values/as-json x) {:edn (spi/write-edn handle x)}))

(defn answer
  "The response with the value `x` from `handle`, a queue or log."
  [handle x]
  (if (bytes? x)
    (response/answer 200 "application/octet-stream" x)
    (response/answer 200 edn-type (.getBytes (spi/write-edn handle x) StandardCharsets/UTF_8))))

(defn json-answer
  "Like [[answer]], for `format=json`."
  [_ x]
  (response/answer 200 "application/json" (json-values/write-value x)))

(defn path-name
  "The name in a path `segment`, which is EDN if the query has `edn=true`."
  [segment {:strs [edn]}]
  (if (request/flag "edn" edn) (read-edn "name" segment) segment))
