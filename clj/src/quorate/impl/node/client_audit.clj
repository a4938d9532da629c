(ns quorate.impl.node.client-audit
  "Passes the client port's entries to the audit log. The engine writes their keys in hex; see `gateway/audit.rs`."
  (:require [clojure.string :as str]
            [quorate.impl.audit :as audit]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.codec.wire :as wire]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- without-ticket
  "The UUID in a lock's key is the secret part of a ticket."
  [k]
  (if (and (vector? k) (= :quorate.locks/line (first k))) (vec (take 2 k)) k))

(defn- readable
  "`[keys text]` for a key or prefix in `hex`, as an HTTP request would write it. `keys` is nil for a raw one."
  [hex]
  (or (cond (split-keys/raw? hex) (let [k (split-keys/readable hex)] (when (string? k) [nil k]))
            (= "01" hex)          ["edn" ""]
            (str/starts-with? hex "01")
            ;; A prefix lacks the zeros that end its texts and vectors.
            (try (let [k (keys/decode (split-keys/stored (str hex "0000000000000000")))]
                   (if (string? k) ["text" k] ["edn" (pr-str (without-ticket k))]))
                 (catch RuntimeException _ nil)))
      ["hex" hex]))

(defn- with-keys [{:keys [target] :as entry}]
  (let [text (comp second readable)]
    (cond-> entry
      target          (merge (zipmap [:keys :target] (readable target)))
      (:before entry) (update :before text)
      (:last entry)   (update :last text)
      (:reason entry) (update :reason str/replace #"#x((?:[0-9a-f]{2})*+)" #(str \" (text (second %)) \")))))

(defn log!
  "Logs the record with this `level` and `message` for `server`. Never blocks."
  [server level message]
  (let [entry (codec/read-text (wire/utf-8 message))]
    (if-let [kind (case (long level) 1 nil, 2 :refusal, 3 :administrative, 4 :write)]
      ((if (= "exportKeys" (:operation entry)) audit/log-read! audit/log!)
       kind
       (assoc entry :server server, :port "client", :address (str/replace (:address entry) #":\d+$" ""))
       with-keys)
      (audit/lost! entry))))
