(ns quorate.impl.tokens
  "Compiles a token's grants into the record that servers check; see `native/engine/src/access/record.rs`.

  Typed grants become the byte prefixes `:read-hex` and `:write-hex`. Servers of 0.3.0 ignore those, and can still read
  and list the record, because it holds only strings and booleans."
  (:require [clojure.string :as str]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op])
  (:import (clojure.lang ExceptionInfo)
           (java.nio.charset StandardCharsets)
           (java.security MessageDigest)
           (java.util HexFormat List Set)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const token-bytes-max 1024)

(defn hex [^bytes bytes]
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
  (for [queue (take 4 (iterate #(vector % :dead) queue-name))
        root  [[:quorate.queues/queue] [:quorate.queues/id] [:quorate.queues/schedule]
               [:quorate.queues/options :queue] [:quorate.queues/worker]]]
    (under (conj root queue))))

(defn- log-prefixes
  "Includes the locks of its readers."
  [log-name]
  (concat (for [root [[:quorate.queues/log] [:quorate.queues/reader] [:quorate.queues/readers]
                      [:quorate.queues/options :log]]]
            (under (conj root log-name)))
          (lock-prefixes [:quorate.queues/reader log-name])))

(def prefixes-of
  "For each kind of typed grant, a function from a name to its encoded prefixes. The first is that of its entries."
  {:read-edn key-prefixes, :write-edn key-prefixes, :data data-prefixes
   :locks lock-prefixes, :queues queue-prefixes, :logs log-prefixes})

(def ^:private tickets
  "Every user of shared data watches these; see `quorate.impl.data.turns`. The engine lets writers add their own."
  (under [:quorate.data/turn]))

;; --------------------------------------------------------------------------------------------------- validation

(def ^:private text-kinds [:read :write :groups])
(def ^:private known-keys (into (sorted-set :token :name :admin?) (concat text-kinds (keys prefixes-of))))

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
  [{:keys [token admin?] token-name :name :as spec}]
  (when-let [[k] (seq (remove #(and (keyword? %) (known-keys %)) (keys spec)))]
    (invalid! :tokens "A token has an unknown key" (when (keyword? k) (str ", " k)) ". Use "
              (str/join ", " known-keys) "."))
  (when-not (and (string? token) (<= 1 (alength (utf-8 token)) token-bytes-max))
    (invalid! :token "A token needs a :token, a secret string of 1 to " token-bytes-max " bytes."))
  (when-not (or (nil? token-name) (and (string? token-name) (re-matches #"[A-Za-z0-9._-]{1,100}" token-name)))
    (invalid! :name "A token's :name must be a string of 1 to 100 letters, digits and . _ -"))
  (when-not (or (nil? admin?) (boolean? admin?))
    (invalid! :admin? "A token's :admin? must be true or false."))
  (doseq [[kind grants] (dissoc spec :token :name :admin?)]
    (check-grants! kind grants)))

;; ------------------------------------------------------------------------------------------------------ records

(defn- compiled [spec own-kind extra]
  (into [] (comp cat (map hex) (distinct))
        (cons extra (for [kind [own-kind :data :locks :queues :logs], x (spec kind)]
                      ((prefixes-of kind) x)))))

(defn- optional-fields
  "Typed grants are also kept as EDN text, for listings."
  [spec]
  (into {:name      (:name spec)
         :groups    (vec (:groups spec))
         :read-hex  (compiled spec :read-edn (when (some (comp seq spec) [:read-edn :data]) [tickets]))
         :write-hex (compiled spec :write-edn nil)}
        (for [kind (keys prefixes-of)]
          [kind (mapv #(String. (codec/text-bytes %) StandardCharsets/UTF_8) (spec kind))])))

(defn record
  "The record of `{:token :name :admin? :read :write :read-edn :write-edn :data :locks :queues :logs :groups}`, as EDN
  text. Only `:token` is required, and only its hash is kept. Throws ex-info `:raft/invalid`."
  ^String [spec]
  (when-not (map? spec)
    (invalid! :tokens "A token must be a map, such as {:token \"secret\", :admin? true}."))
  (check! spec)
  (binding [*print-length* nil, *print-level* nil, *print-meta* false, *print-dup* false, *print-readably* true]
    (pr-str (into {:read (vec (:read spec)), :write (vec (:write spec)), :admin? (= true (:admin? spec))
                   :hash (hashed (:token spec))}
                  (filter (comp seq val))
                  (optional-fields spec)))))
