(ns quorate.impl.tokens
  "Writes a token's record; see `native/session/src/access/record.rs`. The engine cannot encode keys, so typed grants
  become prefixes in hex here. A record holds only strings and booleans, so that all releases can read and list it."
  (:require [clojure.string :as str]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.tokens.grants :as grants]
            [quorate.impl.tokens.placeholders :refer [placeholder?]])
  (:import (clojure.lang ExceptionInfo)
           (java.nio.charset StandardCharsets)
           (java.security MessageDigest)
           (java.util HexFormat List Set)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const token-bytes-max 1024)

(defn- hex [^bytes bytes]
  (.formatHex (HexFormat/of) bytes))

(defn- utf-8 ^bytes [^String text]
  (.getBytes text StandardCharsets/UTF_8))

(defn hashed
  "The SHA-256 of a token, in hex. Tokens are random, so they need no salt."
  [token]
  (hex (.digest (MessageDigest/getInstance "SHA-256") (utf-8 token))))

;; ----------------------------------------------------------------------------------------------------- prefixes

(defn- exactly [k] (keys/encode kv-op/typed-space k))
(defn- under [prefix] (keys/encode-prefix kv-op/typed-space prefix))
(defn- path? [x] (instance? List x))

(defn- key-prefixes [x]
  [(if (or (nil? x) (string? x) (path? x)) (under x) (exactly x))])

(defn- data-prefixes
  "An atom is the key itself; a map or set lies below it."
  [k]
  (if (path? k) [(under k)] [(exactly k) (under [k])]))

(defn- lock-prefixes
  "A vector also covers longer names, because locks are often named per entity: `[:order]` covers `[:order 17]`."
  [lock-name]
  [(cond-> (under [:quorate.locks/line lock-name]) (path? lock-name) (-> butlast byte-array))])

(defn- queue-prefixes
  "Includes the default dead-letter queue, that queue's own, and the one that the latter's statistics count."
  [queue-name]
  (for [queue  (take 4 (iterate #(vector % :dead) queue-name))
        prefix (queue-keys/of-queue queue)]
    (under prefix)))

(defn- log-prefixes
  "Includes the locks of its readers."
  [log-name]
  (concat (map under (queue-keys/of-log log-name)) (lock-prefixes (queue-keys/reader log-name))))

(defn- queue-prefix [queue-name] [(under (queue-keys/job queue-name))])
(defn- log-prefix [log-name] [(under (queue-keys/log-entry log-name))])

(def ^:private hex-fields
  "Each field in hex, with the typed grants that it holds and the function from one of their values to prefixes."
  (let [both [[:data data-prefixes] [:locks lock-prefixes] [:queues queue-prefixes] [:logs log-prefixes]]]
    {:read-hex       (cons [:read-edn key-prefixes] both)
     :write-hex      (cons [:write-edn key-prefixes] both)
     :produce-hex    [[:produce-queues queue-prefix] [:produce-logs log-prefix]]
     :consume-hex    [[:consume-queues queue-prefix] [:consume-logs log-prefix]]
     :administer-hex [[:administer-queues queue-prefix] [:administer-logs log-prefix]]}))

(def ^:private prefixes-of (into {} (mapcat val) hex-fields))

(def compiled-keys "The keys of a record that only the engine needs." (keys hex-fields))

(def ^:private tickets
  "Every user of shared data watches these; see `quorate.impl.data.turns`. The engine lets writers add their own."
  (under [:quorate.data/turn]))

;; --------------------------------------------------------------------------------------------------- validation

(def ^:private flags (concat grants/flags grants/root-flags))
(def ^:private known-keys (into (sorted-set :token :name) (map :key) (concat grants/lists flags)))

(defn- invalid! [k & message]
  (throw (errors/error :raft/invalid (apply str message) {:key k})))

(defn- check-grants! [kind grants]
  (when-not (or (nil? grants) (path? grants) (instance? Set grants))
    (invalid! kind "A token's " kind " must be a vector of names or prefixes."))
  (doseq [x grants]
    (when-not (or (prefixes-of kind) (string? x))
      (invalid! kind "A token's " kind " must contain only strings."))
    (when (and (= :data kind) (= [] x))
      (invalid! kind "A token's :data cannot contain [], which names nothing. Use :read-edn and :write-edn."))
    (try
      (dorun ((prefixes-of kind key-prefixes) x))
      (catch ExceptionInfo e
        (invalid! kind "A token's " kind " has an invalid element. " (ex-message e))))))

(defn- check!
  "No message quotes a value, which might be the secret."
  [{:keys [token] token-name :name :as spec}]
  (when-let [[k] (seq (remove #(and (keyword? %) (known-keys %)) (keys spec)))]
    (invalid! :tokens "A token has an unknown key" (when (keyword? k) (str ", " k)) ". Use "
              (str/join ", " known-keys) "."))
  (when-not (and (string? token) (<= 1 (alength (utf-8 token)) token-bytes-max))
    (invalid! :token "A token needs a :token, a secret string of 1 to " token-bytes-max " bytes."))
  (when (placeholder? token)
    (invalid! :token "A :token looks like a placeholder, but variables are not expanded here; pass the secret itself."))
  (when-not (or (nil? token-name) (and (string? token-name) (re-matches #"[A-Za-z0-9._-]{1,100}" token-name)))
    (invalid! :name "A token's :name must be a string of 1 to 100 letters, digits and . _ -"))
  (doseq [{k :key} flags :when (not (contains? #{nil true false} (spec k)))]
    (invalid! k "A token's " k " must be true or false."))
  (doseq [{kind :key} grants/lists]
    (check-grants! kind (spec kind))))

;; ------------------------------------------------------------------------------------------------------ records

(defn- compiled [spec [field kinds]]
  (let [shared (when (and (= :read-hex field) (some (comp seq spec) [:read-edn :data])) [tickets])]
    [field (into [] (comp cat (map hex) (distinct))
                 (cons shared (for [[kind prefixes] kinds, x (spec kind)] (prefixes x))))]))

(defn- listed
  "Typed grants are also kept as EDN text, for listings."
  [spec {kind :key, :keys [typed?]}]
  [kind (mapv #(if typed? (String. (codec/text-bytes %) StandardCharsets/UTF_8) %) (spec kind))])

(defn- only-keys
  "In a stored record, an empty prefix in `wide` also matches the paths of all queues and logs."
  [spec wide narrow]
  (if (some #{""} (spec wide))
    (-> spec (update wide #(remove #{""} %)) (update narrow #(distinct (cons "" %))))
    spec))

(defn printed
  "The record with this `hash` and the grants among `fields`, which are in their stored form."
  ^String [hash fields]
  (binding [*print-length* nil, *print-level* nil, *print-meta* false, *print-dup* false, *print-readably* true]
    (pr-str (into (cond-> {:read [], :write [], :admin? (= true (:admin? fields)), :hash hash}
                    (:metrics? fields) (assoc :metrics? true)
                    (:query? fields)   (assoc :query? true)
                    (:submit? fields)  (assoc :submit? true)
                    (:name fields)     (assoc :name (:name fields)))
                  (for [k (concat (map :key grants/lists) compiled-keys) :when (seq (get fields k))]
                    [k (vec (get fields k))])))))

(defn record
  "The record of `spec`, which has a `:token`, and optionally a `:name` and the keys of [[grants/lists]],
  [[grants/flags]] and [[grants/root-flags]], as EDN text. Only the token's hash is kept. Throws ex-info
  `:raft/invalid`."
  ^String [spec]
  (when-not (map? spec)
    (invalid! :tokens "A token must be a map, such as {:token \"secret\", :admin? true}."))
  (check! spec)
  (printed (hashed (:token spec))
           (-> spec (into (map #(listed spec %)) grants/lists) (into (map #(compiled spec %)) hex-fields)
               (only-keys :read :read-keys) (only-keys :write :write-keys))))
