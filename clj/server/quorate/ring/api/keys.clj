(ns quorate.ring.api.keys
  "Reads about keys: `/_keys`, `/_ttl` and `/_changes`."
  (:require [clojure.string :as str]
            [quorate.impl.futures :refer [all done then then-compose]]
            [quorate.ring.access.audit :as audit]
            [quorate.ring.api.tree :as tree]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.long-polls :as long-polls]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]
            [quorate.ring.store.hints :as hints]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.ring.store.scans :as scans]))

(set! *warn-on-reflection* true)

(def ^:private keys-default "Keys per response." 100)
(def ^:private keys-max 1000)
(def ^:private rereads-max 100)

(defn- checked-prefix [context text]
  (keyspaces/check context :read (keyspaces/prefix-bytes context text) text))

(defn- expiry-json [expiry]
  (cond-> expiry (:expires-at expiry) (update :expires-at str)))

(defn- with-expiry
  "A future of the entry of `k` that the future `read` yields, or of a newer one, with the expiry of that very revision.
  nil if the key has vanished, which an export would otherwise make permanent."
  [{:keys [store keyspace] :as context} values? k read rereads]
  (then-compose
   (all [read (store/local-ttl store k)])
   (fn [[{:keys [value revision] :as entry} ttl]]
     (cond (not (and entry ttl))                               (done nil)
           (or (not values?) (= revision (:mod-revision ttl))) (done (assoc ttl :key k, :value value))
           (< (long rereads) (long rereads-max))
           (with-expiry context values? k (store/fetch store k :local) (inc (long rereads)))

           :else (throw (ex-info "A key kept changing while its value and expiry were read; try again."
                                 {:error :raft/unavailable}))))))

(defn- with-expiries [context values? {:keys [entries] :as page}]
  (then (all (mapv #(with-expiry context values? (:key %) (done (assoc % :revision (:mod-revision %))) 0) entries))
        #(assoc page :entries (filterv some? %))))

(defn entry-json
  "An entry of a listing."
  [context values? {:keys [mod-revision value expiry] k :key}]
  (merge (keyspaces/key-json context k)
         {:revision mod-revision}
         (when values? (keyspaces/value-json context value))
         ;; A key that is due must still load.
         (expiry-json (cond-> expiry (:ttl-ms expiry) (update :ttl-ms max 1)))))

(defn- page-json [context {:keys [prefix values? rights?]} {:keys [revision entries folders next]}]
  (let [marked (fn [json k] (cond-> json rights? (assoc :writable (keyspaces/may? context :write k))))]
    (cond-> (marked {:revision revision, :keys (mapv #(marked (entry-json context values? %) (:key %)) entries)} prefix)
      folders (assoc :prefixes (mapv #(marked (:json %) (:prefix %)) folders))
      next    (assoc :next (request/encode-cursor next)))))

(defn listing
  "The answer to `GET /_keys`, a future."
  [{:keys [store] :as context} {:keys [params] :as request}]
  (let [{:strs [prefix incomplete delimiter cursor limit values ttl rights consistency watch] :or {prefix ""}} params
        ttl?   (request/flag "ttl" ttl)
        view   {:prefix  (if incomplete
                           (keyspaces/check context :read (tree/incomplete-prefix context prefix incomplete) prefix)
                           (checked-prefix context prefix))
                :values? (request/flag "values" values)
                :rights? (request/flag "rights" rights)}
        opts   (cond-> {:limit       (request/whole "limit" limit 1 keys-max keys-default)
                        :keys-only?  (not (:values? view))
                        :consistency (request/consistency (when consistency (str "consistency=" consistency)))}
                 cursor (assoc :after (request/decode-cursor cursor)))
        folder (when delimiter (tree/folder-fn context prefix incomplete delimiter))
        answer (fn [after]
                 (-> (if folder
                       (tree/page context (:prefix view) folder opts)
                       (scans/page context (:prefix view) opts))
                     (cond-> ttl? (then-compose #(with-expiries context (:values? view) %)))
                     (then-compose
                      (fn [{:keys [entries folders next] :as page}]
                        (then (if (or cursor next (seq entries) (seq folders))
                                (done nil)
                                (hints/hint context request :prefix prefix))
                              #(response/json 200 (cond-> (page-json context view page)
                                                    after (assoc :after after)
                                                    %     (assoc :hint %))))))))]
    (audit/note! context :listing {:values? (:values? view), :whole? (and (= "" prefix) (nil? folder))
                                   :continued? (some? cursor), :ttl? ttl?})
    (if (request/flag "watch" watch)
      (then-compose (store/changes store (:prefix view) :now 0) (comp answer :next))
      (answer nil))))

(defn ttl
  "The answer to `GET /_ttl/KEY`, a future."
  [{:keys [store keyspace] :as context} {{k :key} :path-params, :as request}]
  (when (and (nil? keyspace) (str/starts-with? k "_"))
    (request/refuse 400 "Keys that start with _ are reserved."))
  (then-compose (store/ttl store (keyspaces/checked-key context :read k))
                #(if %
                   (done (response/json 200 (expiry-json %)))
                   (hints/no-such-key context request k))))

;; --- changes

(defn- change [context {:keys [type revision value] k :key}]
  (merge (keyspaces/key-json context k) {:type (name type), :revision revision}
         (when (= :put type) (keyspaces/value-json context value))))

(defn- as-events
  "Changes as server-sent events: the name of an event is the type of the change, its data are JSON, its id is the
  position up to which the client has seen all."
  [{:keys [changes compacted? next]}]
  (values/events (cond
                   compacted?       [{:id next, :event "compacted", :data ""}]
                   (empty? changes) [{:id next}]
                   :else
                   (for [group (if (string? next) [changes] (partition-by :revision changes))
                         [one more] (map vector group (concat (rest group) [nil]))]
                     (cond-> {:event (:type one), :data (str/trimr (values/json-text one))}
                       ;; A transaction is seen as a whole.
                       (nil? more) (assoc :id (if (string? next) next (:revision one))))))))

(defn- position
  "The revision, cursor or `:now` in `text`. A script that cuts `next` out of the JSON leaves a cursor's quotes on."
  [text]
  (let [[_ cursor] (re-matches #"\"?(c[^\"]*|[\w-]{21,})\"?" text)]
    (cond (= "now" text) :now
          cursor         cursor
          :else          (request/whole "after" text 0 Long/MAX_VALUE 0))))

(defn changes
  "The answer to `GET /_changes`, a future."
  [{:keys [polls store] :as context} {{:strs [prefix after wait]} :params, :keys [headers] :as request}]
  (let [sse?   (values/event-stream? headers)
        after  (or (not-empty (get headers "last-event-id")) after)
        prefix (checked-prefix context (or prefix ""))
        wait   (request/whole "wait" wait 0 values/wait-seconds-max (if sse? values/wait-seconds-max 0))
        after  (when after (position after))]
    (when (and after (not= :now after))
      (long-polls/begin! request wait))
    (then (long-polls/track polls (store/changes store prefix after (* 1000 (long wait))))
          (fn [{:keys [compacted? next] :as found}]
            (let [changes (mapv #(change context %) (scans/visible context (:changes found)))]
              (if sse?
                (as-events (assoc found :changes changes))
                (response/json 200 {:changes changes, :compacted (boolean compacted?), :next next})))))))
