(ns quorate.reference.routes
  "docs/reference/routes.md."
  (:require [clojure.string :as str]
            [quorate.reference.markdown :as md]
            [quorate.ring.openapi :as openapi]
            [quorate.ring.routes.table :as table]))

(set! *warn-on-reflection* true)

(def ^:private components (:components openapi/description))

(defn- referent [x] (some->> (:$ref x) (re-find #"\w+$")))

(defn- bounds [{:keys [minimum maximum]}]
  (cond (and maximum (< 1 (count (str maximum)) 19) (not= Integer/MAX_VALUE maximum)) (str ", " minimum " to " maximum)
        (= 1 maximum)                                                                 (str ", " minimum " to 1")
        (= 1 minimum)                                                                 ", positive"))

(defn- type-of [{:keys [type oneOf enum items format] :as schema}]
  (cond (referent schema)      (md/link (referent schema) (referent schema))
        oneOf                  (str/join " or " (map type-of oneOf))
        (vector? type)         (str (type-of (assoc schema :type (first type))) ", or null")
        enum                   (md/codes enum)
        items                  (str "array of " (type-of items))
        (:properties schema)   (str "object with " (md/codes (map name (keys (:properties schema)))))
        (= "date-time" format) "RFC 3339 time"
        :else                  (str (or type "any") (bounds schema))))

(defn- values [schema]
  (str (type-of schema) (some->> (:maxLength schema) (str ", maximum length "))
       (some->> (:maxItems schema) (str ", at most ")) (some->> (:default schema) md/code (str "; default "))))

(defn- content [by-media-type]
  (str/join " or " (for [[media-type {:keys [schema]}] by-media-type]
                     (cond (not (referent schema))           (md/code media-type)
                           (= "application/json" media-type) (type-of schema)
                           :else                             (str (md/code media-type) " of " (type-of schema))))))

(defn- header-names [{:keys [headers]}] (md/codes (sort (keys headers))))

(defn- operation [{:keys [path method]}] (get-in openapi/description [:paths path (name method)]))

(defn- request-line [{:keys [method path]}] (md/code (str (str/upper-case (name method)) " " path)))

(defn- heading
  "The summary, since paths that differ only in punctuation would share an anchor."
  [route]
  (first (str/split (:summary route) #"[;,] ")))

(def ^:private common-errors
  (into #{} (comp (filter (comp referent val)) (map key))
        (apply merge (for [route openapi/documented :when (= "getNode" (:id route))] (:responses (operation route))))))

(defn- parameter-row [{:keys [name in schema description]}]
  [(md/code name) in (values schema) description])

(def ^:private shared
  "The row of each parameter name's most common meaning, if at least three routes have it."
  (let [rows (frequencies (map parameter-row (mapcat (comp :parameters operation) openapi/documented)))]
    (into (sorted-map) (for [[row n] (sort-by (juxt val (comp str key)) rows) :when (<= 3 (long n))]
                         [(first row) row]))))

(defn- shared? [parameter]
  (let [row (parameter-row parameter)]
    (= row (shared (first row)))))

(defn- required-mark [{:keys [in required]} mark]
  (when (and required (not= "path" in)) mark))

(defn- parameter-list [parameters]
  (let [{common true, own false} (group-by shared? parameters)]
    [(some->> (seq (for [parameter common] (str (md/code (:name parameter)) (required-mark parameter " (required)"))))
              (str/join ", ")
              (str (md/link "Shared parameters" "Shared parameters") ": "))
     (md/table ["Parameter" "In" "Values" "Description"]
               (for [parameter own] (update (parameter-row parameter) 1 str (required-mark parameter ", required"))))]))

(defn- result-line [[status {:keys [description] :as response}]]
  (str "- **" status "** " description
       (some->> (not-empty (content (:content response))) (str ": "))
       (some->> (not-empty (header-names response)) (str ", with "))))

(defn- section [{:keys [right summary] :as route}]
  (let [{:keys [parameters requestBody responses description]} (operation route)
        {errors true, results false} (group-by (comp some? referent val) responses)]
    [(str "### " (heading route))
     (str (request-line route) " · right: " (md/link (name right) "Rights"))
     (when (not= summary (heading route)) (str summary "."))
     (not-empty (str/trim (str/replace (str description) "Requires an admin token." "")))
     (parameter-list parameters)
     (some->> requestBody :content content (str "Body: "))
     (str/join "\n" (map result-line results))
     (some->> (map key errors) (remove common-errors) seq (str/join ", ") (str (md/link "Errors" "Errors") ": "))]))

(defn- schema-section [[schema-name {:keys [description properties required] :as schema}]]
  [(str "### " (name schema-name))
   description
   (if (seq properties)
     (md/table ["Field" "Type" "Description"]
               (for [[field schema] properties]
                 [(md/code (name field)) (str (values schema) (when (some #{(name field)} required) "; required"))
                  (:description schema)]))
     (str "One of " (type-of schema) "."))])

(def ^:private chapters
  {"keys" "Keys", "locks" "Locks", "queues" "Queues", "logs" "Logs", "admin" "Administration", "status" "Server state"})

(defn page []
  (md/page "HTTP routes" "the route table and the OpenAPI description"
           "[HTTP API](http-api.md) is the guide to these requests. `HEAD` works wherever `GET` does."
           (for [routes (partition-by :tag openapi/documented)]
             [(str "## " (chapters (:tag (first routes))))
              (md/table ["Request" "Purpose" "Right"]
                        (for [route routes]
                          [(request-line route) (md/link (heading route) (heading route)) (name (:right route))]))
              (map section routes)])
           "## Shared parameters"
           (md/table ["Parameter" "In" "Values" "Description"] (vals shared))
           "## Rights"
           "Once the cluster has [tokens](security.md#tokens), each request needs a right."
           (md/table ["Right" "Who has it"] (for [[right who] table/rights] [(name right) who]))
           "## Errors"
           (str "Any request can fail with " (str/join ", " (sort common-errors)) ".")
           (md/table ["Status" "Cause" "Headers"]
                     (for [[status response] (:responses components)]
                       [status (:description response) (header-names response)]))
           "## Response headers"
           (md/table ["Header" "Values" "Description"]
                     (for [[header {:keys [schema description]}] (sort-by key (:headers components))]
                       [(md/code header) (values schema) description]))
           "## JSON bodies"
           (map schema-section (:schemas components))))
