(ns quorate.tools.dumps
  "Reads the output of `etcdctl get -w json` and `consul kv export`, one key at a time, and counts what Quorate cannot
  carry over. Each is a single JSON document, so a record's `:number` is its position, not a line."
  (:require [clojure.string :as str]
            [quorate.common.text :refer [fmt]]
            [quorate.ring.json :as json]
            [quorate.tools.answers :refer [stop]]
            [quorate.tools.entries :as entries]
            [quorate.tools.keys :as keys])
  (:import (clojure.lang ExceptionInfo)
           (java.io InputStream InputStreamReader StringReader)
           (java.nio.charset CharacterCodingException StandardCharsets)
           (java.util Base64)
           (tools.jackson.core JacksonException JsonParser JsonToken)
           (tools.jackson.core.exc JacksonIOException)))

(set! *warn-on-reflection* true)

(def sources "The name of each format's program." {"etcd" "etcd", "consul" "Consul"})

;; --- detection

(defn- next-is? [^JsonParser in token]
  (identical? token (.nextToken in)))

(defn- extracted [format]
  {:problem (str "looks like an entry of a dump from " (sources format) ", whose values are base64; import the whole "
                 "dump, in its original structure")})

(defn- by-fields [^JsonParser in array?]
  (when-let [field (.nextName in)]
    (case field
      ("header" "kvs")                   (when-not array? {:format "etcd"})
      "flags"                            (if array? {:format "consul"} (extracted "consul"))
      ("create_revision" "mod_revision") (extracted "etcd")
      "LockIndex"                        {:problem "looks like a response of Consul's HTTP API; use consul kv export"}
      (do (.nextToken in)
          (.skipChildren in)
          (recur in array?)))))

(defn recognize
  "What the beginning of some input, `text`, shows: the `:format` of a dump, which may be `:empty?`; the `:problem` that
  it is only a part of one; `:undecided?` if more text could tell; or nil. Only a field that Quorate's own format lacks
  counts, because much text is also valid base64."
  [text]
  (try
    (with-open [in (json/parser (StringReader. text))]
      (condp identical? (.nextToken in)
        JsonToken/START_OBJECT (by-fields in false)
        JsonToken/START_ARRAY  (condp identical? (.nextToken in)
                                 JsonToken/START_OBJECT (by-fields in true)
                                 JsonToken/END_ARRAY    (when-not (.nextToken in) {:format "consul", :empty? true})
                                 nil)
        nil))
    (catch JacksonException e
      (when (json/cut-short? e)
        {:undecided? true}))))

;; --- items: `:key` and `:value` as bytes, and the `:losses` that are particular to their source

(defn- field-text ^String [item field default]
  (let [text (if (some? (item field)) (item field) default)]
    (if (string? text) text (entries/reject "has no " field " that is a string"))))

(defn- field-number
  "jq rounds 64-bit integers, so they are compared as doubles. etcd's HTTP gateway writes them as strings."
  ^double [item field]
  (let [found (item field)]
    (double (or (cond (nil? found) 0, (number? found) found, (string? found) (parse-double found))
                (entries/reject "has the " field " " (json/shown found) ", which must be a number")))))

(defn- etcd-item [item]
  (json/only #{"key" "value" "create_revision" "mod_revision" "version" "lease"} item)
  {:key    (entries/decoded (field-text item "key" nil))
   :value  (entries/decoded (field-text item "value" ""))
   :losses (cond-> #{:revisions} (not (zero? (field-number item "lease"))) (conj :leased))})

(def ^:private lock-flags
  "The flags with which Consul's clients mark the keys of locks and of semaphores."
  #{(double 0x2ddccbc058a50c18) (double 0xe0f69a2baa414de0)})

(defn- consul-item [item]
  (json/only #{"key" "flags" "value" "namespace" "partition"} item)
  (let [k     (field-text item "key" nil)
        flags (field-number item "flags")
        scope (mapv #(or (not-empty (field-text item % "")) "default") ["partition" "namespace"])]
    {:key    (.getBytes k StandardCharsets/UTF_8)
     :value  (entries/decoded (field-text item "value" ""))
     :scope  scope
     :losses (cond-> #{:sessions}
               (lock-flags flags)                 (conj :locks)
               (not (zero? flags))                (conj :flags)
               (not= ["default" "default"] scope) (conj :namespaces)
               ;; Consul writes this character in place of bytes that are not UTF-8.
               (str/includes? k "\uFFFD")         (conj :mangled))}))

;; --- what becomes of an item

(def ^:private ^:const key-bytes-max "The engine's limit, less the byte that selects the keyspace." 65535)
(def ^:private ^:const item-bytes-max "The engine's limit for a command, less its framing." (- (* 8 1024 1024) 64))

(defn- stored-length
  "A typed key has a tag and an end, and its zero bytes are escaped."
  ^long [^bytes k keyspace]
  (+ (alength k) (long (if keyspace (+ 2 (count (filter zero? k))) 0))))

(defn- obstacle
  "Why an item is skipped, or nil."
  [{:keys [keyspace lease-ttl]} {:keys [^bytes value losses], ^bytes k :key} text]
  (let [length (stored-length k keyspace)]
    (cond (and (losses :leased) (nil? lease-ttl))       :leased
          (losses :locks)                               :locks
          (losses :mangled)                             :mangled
          (and keyspace (nil? text))                    :binary
          (and (nil? keyspace) (keys/reserved? (or text (String. k StandardCharsets/UTF_8)))) :reserved
          (< key-bytes-max length)                      :too-long
          (< item-bytes-max (+ length (alength value))) :too-large)))

(defn- entry [{:keys [keyspace lease-ttl]} {:keys [value losses], k :key} text]
  (let [base64 #(.encodeToString (Base64/getEncoder) ^bytes %)
        plain  (entries/text-of value)]
    (cond-> (merge (if text {"key" text} {"key_base64" (base64 k)})
                   (if (and plain (not (entries/binary? plain))) {"value" plain} {"base64" (base64 value)}))
      (losses :leased) (assoc "ttl" lease-ttl)
      keyspace         (assoc "keys" keyspace))))

(defn- tally [findings loss ^bytes k]
  (update-in findings [:losses loss]
             #(if % (update % :count inc) {:count 1, :example (String. k 0 (min 60 (alength k)) "UTF-8")})))

(defn- add-item [findings options f {:keys [^bytes value losses scope], ^bytes k :key, :as item}]
  (when (zero? (alength k))
    (entries/reject "has an empty key"))
  (when (not= scope (:scope findings scope))
    (entries/reject "is in another namespace or partition than the entries before it, so their keys could collide; "
                    "export and import each one separately"))
  (let [text     (entries/text-of k)
        findings (cond-> (assoc findings :scope scope) (pos? (alength value)) (assoc :values? true))]
    (if-let [reason (obstacle options item text)]
      (update (tally findings reason k) :skipped inc)
      (do (f {:number (:read findings), :entry (entry options item text)})
          (reduce #(tally %1 (if (= :leased %2) :lease-ttl %2) k) findings losses)))))

;; --- documents

(defn- invalid [& phrase]
  (stop 1 "The dump " (apply str phrase) "."))

(defn- read-items
  "Reads the array at the parser's current token."
  [findings ^JsonParser in parse options f]
  (when-not (identical? JsonToken/START_ARRAY (.currentToken in))
    (invalid "has no array of keys where one is expected; check --format"))
  (loop [findings findings]
    (if (next-is? in JsonToken/END_ARRAY)
      findings
      (let [findings (update findings :read inc)]
        (recur (try (add-item findings options f (parse (json/value in)))
                    (catch ExceptionInfo e
                      (stop 1 "Entry " (:read findings) " " (or (entries/problem e) (throw e)) "."))))))))

(defn- read-etcd [findings ^JsonParser in options f]
  (let [foreign #(invalid "is not the output of etcdctl get -w json" %)]
    (when-not (identical? JsonToken/START_OBJECT (.currentToken in))
      (foreign nil))
    (loop [findings findings]
      (if-let [field (.nextName in)]
        (do (.nextToken in)
            (recur (case field
                     "header" (do (.skipChildren in) findings)
                     "kvs"    (read-items findings in etcd-item options f)
                     "more"   (assoc findings :limited? (identical? JsonToken/VALUE_TRUE (.currentToken in)))
                     "count"  (assoc findings :total (unchecked-long (or (parse-double (.getString in))
                                                                         (foreign ": its count is no number"))))
                     (foreign (str ": it has the field " (json/shown field))))))
        findings))))

(defn- read-document [format ^JsonParser in options f]
  (when-not (.nextToken in)
    (invalid "is empty; check that the command that wrote it succeeded"))
  (let [start    {:format format, :read 0, :skipped 0, :losses {}}
        findings (case format
                   "etcd"   (read-etcd start in options f)
                   "consul" (read-items start in consul-item options f))]
    (when (.nextToken in)
      (invalid "is followed by more JSON; import one dump at a time"))
    (when (and (zero? (long (:read findings))) (pos? (long (:total findings 0))))
      (invalid "has none of the keys that etcd counted. Take it again, without --count-only or filters"))
    ;; etcd omits an empty value, so only the whole dump can tell.
    (when (and (= "etcd" format) (pos? (long (:read findings))) (not (or (:values? findings) (:empty-values? options))))
      (invalid "has no values, like one taken with --keys-only. Take it again without that option, or give "
               "--empty-values if all its values really are empty"))
    findings))

(defn read!
  "Calls `f` with a record of `quorate.tools.entries` for each key that can be imported from the UTF-8 `stream`, and
  returns findings for [[report]] and [[counts]], with the number of keys `:skipped`. An invalid dump ends the command,
  possibly after its last key.

  `options`: the `:keyspace`, nil or \"text\"; `:lease-ttl`, the seconds for keys with a lease, which are otherwise
  skipped; `:empty-values?` to accept an etcd dump without any value."
  [format ^InputStream stream options f]
  (try
    (with-open [in (json/parser (InputStreamReader. stream (.newDecoder StandardCharsets/UTF_8)))]
      (read-document format in options f))
    (catch JacksonIOException e
      (if (instance? CharacterCodingException (ex-cause e))
        (invalid "is not UTF-8; save it in that encoding, or take it again")
        (throw (ex-cause e))))
    (catch JacksonException e
      (if (json/cut-short? e)
        (invalid "is truncated; take it again")
        (invalid "is invalid JSON: " (json/reason e))))))

;; --- the report

(def ^:private sentences
  "For each kind of loss, in the order of the report: a format for the number of keys and the first of them."
  [[:leased "Skipped %s with a lease, such as %s. Their owners should write them again, or give --lease-ttl SECONDS."]
   [:locks "Skipped %s of Consul's locks and semaphores, such as %s. Use Quorate's locks instead."]
   [:mangled "Skipped %s that Consul exported with replacement characters, such as %s. Copy them by hand."]
   [:binary "Skipped %s that --keys text cannot hold, such as %s. Only raw keys can be binary."]
   [:reserved (str "Skipped %s with a reserved name, such as %s. Raw keys cannot be metrics or start with _; "
                   "rename them, or give --keys text.")]
   [:too-long "Skipped %s with a name of 64 KiB or more, such as %s. Shorten the names."]
   [:too-large "Skipped %s with about 8 MiB of data or more, such as %s. Store them in parts."]
   [:lease-ttl "Replaced the lease of %s, such as %s, by a TTL that nothing renews."]
   [:flags "Dropped the flags of %s, such as %s."]
   [:namespaces "Dropped the namespace and admin partition of %s, such as %s."]
   [:revisions "Dropped the revisions and versions of %s; Quorate assigns its own revisions."]
   [:sessions "Consul does not export sessions: if one held any of the %s, that key is permanent here."]])

(defn- missing ^long [{:keys [total read]}]
  (max 0 (- (long (or total 0)) (long read))))

(defn report
  "What was not carried over, as sentences."
  [{:keys [losses limited? total read] :as findings}]
  (concat (when (or limited? (pos? (missing findings)))
            [(str "The dump is incomplete"
                  (when (pos? (missing findings)) (fmt ": it has %,d of the %,d keys in its range" read total))
                  ". Take it without " (if limited? "--limit" "filters") " to get the rest.")])
          (for [[loss sentence] sentences
                :let            [{n :count, :keys [example]} (losses loss)]
                :when           n]
            (fmt sentence (fmt "%,d key%s" n (if (= 1 n) "" "s")) (json/write example)))))

(defn gaps
  "The sentences of the [[report]] about keys that are skipped or missing."
  [findings]
  (report (update findings :losses dissoc :lease-ttl :flags :namespaces :revisions :sessions)))

(defn left-behind
  "The number of permanent keys that were skipped. Those of leases and locks would not have outlived their owners."
  ^long [{:keys [losses skipped] :or {skipped 0}}]
  (- (long skipped) (long (get-in losses [:leased :count] 0)) (long (get-in losses [:locks :count] 0))))

(defn counts
  "The number of keys for each kind of loss; `:missing` ones were left out of the dump."
  [{:keys [losses] :as findings}]
  (cond-> (update-vals (dissoc losses :sessions) :count)
    (pos? (missing findings)) (assoc :missing (missing findings))))
