(ns quorate.load-formats-test
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [clojure.test.check.clojure-test :refer [defspec]]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.common.input :as input]
            [quorate.ring.formats.times :as times]
            [quorate.ring.json :as json]
            [quorate.tools.entries :as entries]
            [quorate.tools.formats :as formats]
            [quorate.tools.separator :as separator])
  (:import (java.io ByteArrayInputStream)))

(set! *warn-on-reflection* true)

(defn- parsed
  "The entries and problems; or, for plain lines, the notice or else the text."
  [^String text & {:keys [^String charset] :or {charset "UTF-8"} :as options}]
  (let [{:keys [lines notice next-record]}
        (formats/open (input/utf-8 (ByteArrayInputStream. (.getBytes text charset))) options)]
    (if lines
      (or notice (slurp lines))
      (vec (for [{:keys [number entry problem]} (take-while some? (repeatedly 1000 next-record))]
             (or entry (str number " " problem)))))))

(defn- texts [pieces]
  (gen/fmap str/join (gen/vector (gen/elements pieces) 0 12)))

(def ^:private pieces ["a" " " "," ";" "\t" "|" "\"" "\\" "\n" "\r" "{" "#" "\u00e0" "\u0085" "\ud834\udd1e"])

(defn- csv-row [delimiter cells]
  (str/join delimiter (for [cell cells]
                        (if (or (str/includes? cell delimiter) (re-find #"[\"\r\n]" cell))
                          (str \" (str/replace cell "\"" "\"\"") \")
                          cell))))

(defspec entries-are-read-as-they-were-written {:num-tests 300, :seed 1}
  (prop/for-all [rows      (gen/vector (gen/tuple (gen/fmap #(str "k" % "k") (texts pieces)) (texts pieces)) 1 6)
                 delimiter (gen/elements [nil nil "," ";" "\t" "|"])
                 line-end  (gen/elements ["\n" "\r\n" "\n\n" "\r"])
                 [mark charset] (gen/elements [["" "UTF-8"] ["\ufeff" "UTF-8"] ["\ufeff" "UTF-16LE"] ["" "UTF-16"]])]
    (let [entries (map #(zipmap ["key" "value"] %) rows)
          lines   (if delimiter (map #(csv-row delimiter %) (cons ["key" "value"] rows)) (map json/write entries))]
      (= entries (parsed (str mark (str/join line-end lines)) :charset charset)))))

(defspec any-input-ends-with-entries-or-problems {:num-tests 500, :seed 2}
  (prop/for-all [start   (gen/elements ["" "key,value\n" "key;base64;ttl\n" "{\"key\":" "{\"key\":\"k\",\"value\":"])
                 text    (texts (conj pieces "}" "null" "1" "\"v\"" ",\"ttl\":" "key"))
                 charset (gen/elements ["UTF-8" "ISO-8859-1"])]
    (let [found (parsed (str start text) :charset charset, :structured? true)]
      (and (< (count found) 20) (every? #(or (string? %) (bytes? (:body (entries/put-request %)))) found)))))

(deftest what-would-be-misread-is-refused-with-its-line
  (are [text options pattern] (let [[problem & more] (parsed text options)]
                                (and (string? problem) (re-find pattern problem) (nil? more)))
    "My export\n\nkey,value\na,1"         {}                      #"^1 .*--skip 2"
    "# keys\n{\"key\": \"a\"}"            {}                      #"^1 .*--skip 1"
    "[{\"key\": \"a\"}]"                  {}                      #"JSON document"
    "{\n  \"key\": \"a\"\n}"              {}                      #"JSON document"
    "{'key': 'a', 'value': 'b'}"          {}                      #"Invalid JSON"
    "{\"id\": \"a\"}"                     {}                      #"Unknown field"
    "\n{\"key\": \"a\", \"value\": 1.10}" {}                      #"^2 .*must be a string"
    "PK\u0003\u0004 x"                    {}                      #"not text"
    "a 1\rb 2\r"                          {}                      #"carriage return"
    "key, value\na, 1"                    {}                      #"spaces around"
    "key,value,tll\na,1,5"                {}                      #"unknown column \"tll\""
    "key,value,Value\na,1,2"              {}                      #"twice"
    "key,value\n\na,1,5"                  {}                      #"^3 .*field count of 3"
    "key,value,\na,1,5"                   {}                      #"without a name"
    "key,value\nkey,value"                {}                      #"^2 repeats"
    "key,value\na ,1"                     {}                      #"whitespace"
    "key,value\na,\"1\nb,2"               {}                      #"^2 .*quotation"
    "key,value\na,\"1\"2\nb,2"            {}                      #"^2 .*quotation"
    "key,value,ttl\na,1,1.000"            {}                      #"ttl must be"
    "key,value\na,\u00fc"                 {:charset "ISO-8859-1"} #"^2 is not UTF-8"
    "title\nkey,base64\na,?"              {:skip 1}               #"^3 .*base64"
    "id,name\n1,Ada"                      {:structured? true}     #"--key-column")
  (with-redefs [entries/record-bytes-max 100]
    (doseq [start ["key,value\na," "{\"key\":"]]
      (is (re-find #"long" (first (parsed (str start (.repeat "x" 100000)))))))))

(deftest skipped-lines-may-end-in-any-way
  (doseq [end ["\n" "\r\n" "\r"]]
    (is (= [{"key" "a", "value" "1"}] (parsed (str/join end ["title" "" "key,value" "a,1"]) :skip 2)) (pr-str end))))

(deftest an-expiry-may-have-any-usual-offset
  (doseq [text ["2030-01-31T09:00:00+0000" "2030-01-31 10:00:00+01" "2030-01-31 07:30:00 -0130"
                "2030-01-31T10:00 01:00"]]
    (is (= "2030-01-31T09:00:00Z" (str (:expires-at (times/expiry {"expires_at" text})))) text))
  (doseq [text ["2030-02-30T09:00:00Z" "2030-01-31T09:00:00" "0001-01-01T00:00:00Z"]]
    (is (re-find #"RFC 3339" (first (parsed (str "key,value,expires_at\na,1," text)))) text)))

(deftest columns-can-be-chosen
  (is (= [{"key" "a", "value" "Ada"}]
         (parsed "key,name,ttl,expires_at,ephemeral,keys\na,Ada,1,2020-01-01T00:00:00Z,true,edn" :value-column "name")))
  (is (= [{"key" "a", "value" "1.0", "ttl" 60}] (parsed "ttl,key,value\n60.0,a,1.0")))
  (is (= [{"key" "1", "value" "Ada"}] (parsed "value;ID;name\nx;1;Ada" :key-column "id", :value-column "name")))
  (is (= [{"key" "a", "value" "1"}] (parsed "key, value\ra, 1\r" :separator (separator/of-text ", ")))))

(deftest plain-lines-stay-plain
  (doseq [text ["key value\n" "{user}:1 Ada\n" "[1] x\n" "a {\"key\": 1}\n" "k v\r" "a 1\ncolumns id,key,value\n"]]
    (is (= text (parsed text))))
  (is (= "key,value\n" (parsed "key,value\n" :format "lines")))
  (is (re-find #"Line 1 is stored as data" (parsed "id,name\n1,Ada" :separator (separator/of-text ",")))))
