(ns quorate.impl.codec.write-options
  "The options of a write to one key. The checks of `quorate.kv` and `quorate.data`, the HTTP API's parameters and JSON
  fields, their OpenAPI entries and the fields of imported files follow from [[all]]. `kv-txn` encodes them."
  (:require [quorate.impl.codec.errors :as errors]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def all
  "One row for each option:

    :key         its keyword
    :type        :flag, :ms, :instant or :revision
    :guard       makes it a condition, checked by this kind of guard. The others belong to a :put or :add itself
    :lifetime?   a write has at most one such option
    :field :doc  its name and description in the HTTP API, if it has one"
  [{:key :if-revision, :type :revision, :guard :mod-revision}
   {:key :if-absent?, :type :flag, :guard :absent}
   {:key :if-exists?, :type :flag, :guard :exists}
   {:key :ttl-ms, :type :ms, :lifetime? true, :field "ttl_ms", :doc "The TTL in milliseconds."}
   {:key :expires-at, :type :instant, :lifetime? true
    :field "expires_at", :doc "When the key is deleted; after 1970."}
   {:key :while-alive?, :type :flag, :lifetime? true}
   {:key :keep-ttl?, :type :flag
    :field "keep_ttl", :doc "An existing key keeps its expiry; the given one applies only to a new key."}])

(def ^:private condition-rows (into {} (comp (filter :guard) (map (juxt :key identity))) all))
(def ^:private lifetimes (mapv :key (filter :lifetime? all)))

(def condition-keys "The options that become guards." (set (keys condition-rows)))
(def expiry-keys "The options that determine when the key expires." (set (map :key (remove :guard all))))

(defn guards
  "The guards on the key `k` for the conditions in `opts`. A missing key has the revision nil."
  [k opts]
  (when opts
    (reduce-kv (fn [found option value]
                 (let [{:keys [guard type]} (get condition-rows option)]
                   (case type
                     nil       found
                     :flag     (cond-> found value (conj [guard k]))
                     :revision (conj found (if value [guard k value] [:absent k])))))
               [] opts)))

(defn expiry
  "The [[expiry-keys]] that are set in `opts`; nil if there is none."
  [opts]
  (when opts
    (reduce-kv (fn [found option value] (cond-> found (and value (contains? expiry-keys option)) (assoc option value)))
               nil opts)))

(defn keeps-expiry?
  "Whether a write that derives from the key's value keeps its expiry: by default, unless `opts` has another one."
  [opts]
  (if-some [keep? (:keep-ttl? opts)]
    (boolean keep?)
    (or (nil? opts) (not-any? opts lifetimes))))

(defn kept-expiry
  "[[expiry]] for a write that derives from the key's value."
  [opts]
  (assoc (expiry opts) :keep-ttl? (keeps-expiry? opts)))

(defn check-expiry
  "Throws ex-info `:raft/invalid` if `opts` has more than one lifetime."
  [opts]
  (when (< 1 (count opts))
    (reduce (fn [one other]
              (cond (not (get opts other)) one
                    (nil? one)             other
                    :else (throw (errors/error :raft/invalid
                                               (str "A key has only one expiry: use either " one " or " other
                                                    ", not both.")
                                               {:key other}))))
            nil lifetimes)))
