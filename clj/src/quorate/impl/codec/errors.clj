(ns quorate.impl.codec.errors
  "Creates all ex-infos of Quorate, and maps the engine's error codes to keywords.

  An ex-info of Quorate always has `:error`, a keyword, in its data."
  (:require [quorate.impl.codec.abi :as abi]))

(set! *warn-on-reflection* true)

(defn code
  "The engine's code of an `:error` keyword."
  [error]
  (some (fn [[code keyword]] (when (= error keyword) code)) abi/error-keywords))

(def ^:private sentences
  "fluree/raft's messages for errors that it has, too; its users may compare them."
  {:raft/command-timeout "Command timed out."
   :raft/shutdown        "Raft server shut down."})

(defn error
  "An ex-info with `:error` `keyword`, a `message`, and more `data`."
  ([keyword message] (error keyword message nil))
  ([keyword message data] (ex-info message (merge data {:error keyword})))
  ([keyword message data cause] (ex-info message (merge data {:error keyword}) cause)))

(defn closed?
  "True if `e` says that the node was closed, or that the client has failed permanently. Retrying cannot help."
  [e]
  (let [data (ex-data e)]
    (or (= :raft/shutdown (:error data)) (true? (:closed? data)))))

(defn brief
  "`x` as text for a message, abbreviated."
  [x]
  (let [text (binding [*print-length* 8, *print-level* 3] (pr-str x))]
    (if (< 400 (count text)) (str (subs text 0 400) "...") text)))

(defn- without-value
  "The message of `failure`, minus that of a tag's reader, which tends to quote the value."
  [failure]
  (let [tag (:tag (ex-data failure))]
    (if-let [thrown (and tag (ex-cause failure))]
      (str "The reader of the tag #" tag " threw " (.getName (class thrown)) "; fix its function in :readers.")
      (ex-message failure))))

(defn undecodable
  "Adds the key `k`, and more `data`, to `cause`, a failure to decode that key's value."
  ([cause k] (undecodable cause k nil))
  ([cause k data]
   (ex-info (str "The value of the key " (brief k) " cannot be decoded. " (without-value cause)
                 " To discard the value, overwrite or delete the key.")
            (merge {:error :raft/undecodable, :key k} data (ex-data cause))
            cause)))

(defn with-timeout-reason
  "The ex-info `e` of a timeout, with the engine's message if that continues fluree/raft's with a cause."
  [e]
  (let [{:keys [error ^String reason] :as data} (ex-data e)]
    (if (and reason (= :raft/command-timeout error) (.startsWith reason (ex-message e)))
      (ex-info reason data)
      e)))

(defn may-take-effect
  "Adds to the ex-info `e` of the entry `id`, if it is a timeout, that the entry may still take effect."
  [e id]
  (if (and id (= :raft/command-timeout (:error (ex-data e))))
    (ex-info (str (ex-message e) " It may still take effect; (quorate.raft/outcome node " (pr-str id)
                  ") returns its outcome.") (ex-data e))
    e))

(defn may-take-effect-in
  "[[may-take-effect]] for a write to the partition `number`, whose outcome cannot be asked for."
  [e number]
  (if (= :raft/command-timeout (:error (ex-data e)))
    (ex-info (str (ex-message e) " It may still take effect in partition " number
                  "; retry it only with a condition, such as :if-revision.")
             (assoc (ex-data e) :partition number))
    e))

(defn may-take-effect-unseen
  "[[may-take-effect]] for a write whose outcome cannot be asked for, such as a client's."
  [e]
  (if (= :raft/command-timeout (:error (ex-data e)))
    (ex-info (str (ex-message e) " It may still take effect; retry it only if it is idempotent or conditional.")
             (ex-data e))
    e))

(defn from-code
  "The ex-info for an engine `code` (a number) with the engine's `message`. An unknown code becomes `:raft/internal`. If
  fluree/raft has its own message for the same error, that one is used, and the engine's is under `:reason`."
  ([code message] (from-code code message nil))
  ([code message data]
   (let [kind     (get abi/error-keywords (long code) :raft/internal)
         sentence (get sentences kind)
         reason   (not-empty message)]
     (error kind
            (or sentence reason (str "The engine reported error " code "."))
            (cond-> data
              (and sentence reason (not= sentence reason)) (assoc :reason reason))))))
