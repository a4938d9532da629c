(ns quorate.tools.entries
  "An entry is a line of `POST /_keys` as a map with string keys, plus its keyspace under \"keys\" unless that is raw.
  A record is a line `:number` with either an `:entry` or a `:problem`, a phrase that follows \"Line N\"."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.ring.formats.times :as times]
            [quorate.ring.json :as json]
            [quorate.tools.keys :as keys])
  (:import (clojure.lang ExceptionInfo)
           (java.io PushbackReader StringReader)
           (java.nio ByteBuffer)
           (java.nio.charset CharacterCodingException StandardCharsets)
           (java.util Base64)))

(set! *warn-on-reflection* true)

(def record-bytes-max "Room for the largest value after escaping." (* 32 1024 1024))

(def key-fields "An entry has one of these." ["key" "key_base64"])
(def value-fields "An entry has one of these." ["value" "base64" "edn"])
(def fields "All fields." (into #{"keys" "revision" "ephemeral"} cat [key-fields value-fields times/expiry-fields]))

(defn reject
  "Makes the current [[record]] invalid."
  [& phrase]
  (throw (ex-info (apply str phrase) {::problem? true})))

(defn phrase
  "The message of `e` as the end of a problem."
  [e]
  (str/replace (str (ex-message e)) #"\.$" ""))

(defn problem
  "The phrase for what [[reject]] or `quorate.ring.json` threw; nil for any other exception."
  [e]
  (let [{::keys [problem?], :keys [error]} (ex-data e)]
    (when (or problem? error)
      (str (when-not problem? "is invalid. ") (phrase e)))))

(defn text-of
  "`octets` as text; nil if they are not UTF-8."
  [^bytes octets]
  (try (str (.decode (.newDecoder StandardCharsets/UTF_8) (ByteBuffer/wrap octets)))
       (catch CharacterCodingException _ nil)))

(defn utf-8
  "Decodes `octets`, or [[reject]]s them."
  ^String [octets]
  (or (text-of octets) (reject "is not UTF-8; save the file in that encoding")))

(defn binary?
  "Whether `text` is binary data that happens to be UTF-8. It would grow sixfold as a JSON string."
  [text]
  (some? (re-find #"[\p{Cc}&&[^\t\r\n]]" text)))

(defn decoded
  "The bytes of the base64 `text`, or [[reject]]s it."
  ^bytes [^String text]
  (try (.decode (Base64/getDecoder) text)
       (catch IllegalArgumentException _ (reject "has invalid base64: " (json/shown text)))))

(defn- check-one-of [entry choices]
  (let [[field other] (filter #(contains? entry %) choices)]
    (cond (nil? field)                    (reject "has no " (first choices))
          other                           (reject "has both " field " and " other "; keep one")
          (not (string? (entry field)))   (reject "has the " field " " (json/shown (entry field))
                                                  ", which must be a string")
          (str/ends-with? field "base64") (decoded (entry field)))))

(defn- checked [item default-keyspace]
  (let [entry    (into {} (remove (comp nil? val)) (json/only fields item))
        keyspace (entry "keys" (or default-keyspace "raw"))
        raw?     (= "raw" keyspace)]
    (run! #(check-one-of entry %) [key-fields value-fields])
    (times/expiry entry)
    (cond (not (#{"raw" "text" "edn"} keyspace))     (reject "has keys " (json/shown keyspace) "; use raw, text or edn")
          (not (boolean? (entry "ephemeral" false))) (reject "has an ephemeral field that is not true or false")
          (not raw?)                                 (assoc entry "keys" keyspace)
          (entry "edn")                              (reject "has an edn value, which needs keys to be text or edn")
          (= "" (entry "key"))                       (reject "has an empty key")
          (some-> (entry "key") keys/reserved?)    (reject "has the reserved key " (json/shown (entry "key")))
          :else                                      (dissoc entry "keys"))))

(defn record
  "The record for the entry that `(parse)` returns."
  [number default-keyspace parse]
  (try
    {:number number, :entry (checked (parse) default-keyspace)}
    (catch ExceptionInfo e
      {:number number, :problem (or (problem e) (throw e))})))

(defn- syntax-problem
  "What a tag means is left to the server, so this refuses nothing that it would accept."
  [what text]
  (let [in     (PushbackReader. (StringReader. text))
        opaque (fn [& _] (Object.))
        end?   #(identical? in (edn/read {:readers {'inst opaque, 'uuid opaque}, :default opaque, :eof in} in))]
    (try (when (or (end?) (not (end?)))
           (str "must have exactly one EDN value as its " what))
         (catch RuntimeException e (str "has invalid EDN in its " what ": " (phrase e)))
         (catch StackOverflowError _ (str "has EDN in its " what " that is nested too deeply")))))

(defn edn-problem
  "The phrase for malformed EDN in an entry, or nil. A [[record]] is not checked for that, since the server does it."
  [{keyspace "keys", k "key", value "edn"}]
  (or (when (and k (= "edn" keyspace)) (syntax-problem "key" k))
      (some->> value (syntax-problem "value"))))

(defn put-request
  "The `:target`, `:type` and `:body` of the PUT for an entry that has a \"key\"."
  [{:strs [value base64 edn] :as entry}]
  {:target (keys/key-target (entry "keys") (entry "key") (select-keys entry times/expiry-fields))
   :type   (when edn "application/edn")
   :body   (if base64 (decoded base64) (.getBytes (str (or value edn)) StandardCharsets/UTF_8))})
