(ns quorate.ring.openapi.types
  "Building blocks of JSON Schemas.")

(set! *warn-on-reflection* true)

(defn integer
  "An integer from `least` to `most`."
  [least most]
  {:type "integer", :format "int64", :minimum least, :maximum most})

(def string "Any string." {:type "string"})
(def flag "A boolean." {:type "boolean"})
(def natural "A count or revision." (integer 0 Long/MAX_VALUE))
(def positive "A positive integer." (integer 1 Long/MAX_VALUE))
(def timestamp "An RFC 3339 time." {:type "string", :format "date-time"})

(defn matching
  "A string that matches all of `pattern`."
  [pattern]
  {:type "string", :pattern (str "^" pattern "$")})

(defn base64-of
  "Base64 in `alphabet`, a character class, with optional padding."
  [alphabet]
  (matching (str "(" alphabet "{4})*(" alphabet "{2}(==)?|" alphabet "{3}=?)?")))

(defn choice
  "One of the strings `values`."
  [& values]
  {:type "string", :enum values})

(defn doc
  "`schema` with a description."
  [schema & text]
  (assoc schema :description (apply str text)))

(defn named
  "A reference to a component."
  [schema-name]
  {:$ref (str "#/components/schemas/" (name schema-name))})

(defn nullable
  "`schema`, or null."
  [schema]
  (if (:type schema) (update schema :type vector "null") {:oneOf [schema {:type "null"}]}))

(defn array
  "An array of `items`."
  [items]
  {:type "array", :items items})

(defn object
  "An object with the `required` fields and those of the `optional` maps. Later releases may add more."
  [required & optional]
  (cond-> {:type "object", :properties (apply merge (sorted-map) required optional)}
    (seq required) (assoc :required (sort (map name (keys required))))))

(defn closed
  "An [[object]] in a request, where unknown fields are rejected."
  [& fields]
  (assoc (apply object fields) :additionalProperties false))

(defn partial-object
  "An [[object]] whose other fields are documented elsewhere."
  [& fields]
  (assoc (apply object fields) :additionalProperties true))
