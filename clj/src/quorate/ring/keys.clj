(ns quorate.ring.keys
  "Reads about keys: `/_keys`, `/_ttl` and `/_changes`."
  (:require [clojure.string :as str]
            [quorate.ring.futures :refer [done then then-compose]]
            [quorate.ring.hints :as hints]
            [quorate.ring.keyspaces :as keyspaces]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.scans :as scans]
            [quorate.ring.store :as store]
            [quorate.ring.values :as values])
  (:import (java.util Base64)))

(set! *warn-on-reflection* true)

(def ^:private keys-default "Keys per response." 100)
(def ^:private keys-max 1000)

(defn- cursor-of
  "Decodes a cursor to the key after which a listing continues."
  ^bytes [^String text]
  (try
    (.decode (Base64/getUrlDecoder) text)
    (catch IllegalArgumentException _
      (request/refuse 400 "Invalid cursor \"" text "\"; use \"next\" from the previous response."))))

(defn- cursor ^String [^bytes k]
  (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) k))

(defn- checked-prefix [context text]
  (keyspaces/check context :read (keyspaces/prefix-bytes context text) text))

(defn- page-json [context values? {:keys [revision entries next]}]
  (cond-> {:revision revision
           :keys     (mapv (fn [{:keys [mod-revision value] k :key}]
                             (merge (keyspaces/key-json context k) {:revision mod-revision}
                                    (when values? (keyspaces/value-json context value))))
                           entries)}
    next (assoc :next (cursor next))))

(defn listing
  "The answer to `GET /_keys`, a future."
  [context {:keys [query-string] :as request}]
  (let [{:strs [prefix cursor limit values consistency] :or {prefix ""}}
        (request/parameters query-string ["prefix" "cursor" "limit" "values" "consistency"])
        values? (request/flag "values" values)
        opts    (cond-> {:limit       (request/whole "limit" limit 1 keys-max keys-default)
                         :keys-only?  (not values?)
                         :consistency (request/consistency (when consistency (str "consistency=" consistency)))}
                  cursor (assoc :after (cursor-of cursor)))]
    (then-compose (scans/page context (checked-prefix context prefix) opts)
                  (fn [{:keys [entries next] :as page}]
                    (then (if (or cursor next (seq entries)) (done nil) (hints/hint context request :prefix prefix))
                          #(response/json 200 (cond-> (page-json context values? page) % (assoc :hint %))))))))

(defn ttl
  "The answer to `GET /_ttl/KEY`, a future."
  [{:keys [store keyspace] :as context} {:keys [uri query-string] :as request}]
  (request/no-query query-string)
  (let [k (subs (request/path-key uri) (count "_ttl/"))]
    (when (and (nil? keyspace) (str/starts-with? k "_"))
      (request/refuse 400 "Keys that start with _ are reserved."))
    (then-compose (store/ttl store (keyspaces/checked-key context :read k))
                  #(if %
                     (done (response/json 200 (cond-> % (:expires-at %) (update :expires-at str))))
                     (hints/no-such-key context request k)))))

;; --- changes

(defn- change [context {:keys [type revision value] k :key}]
  (merge (keyspaces/key-json context k) {:type (name type), :revision revision}
         (when (= :put type) (keyspaces/value-json context value))))

(defn- as-events
  "Changes as server-sent events: the name of an event is the type of the change, its data are JSON, its id is the
  revision up to which the client has seen all."
  [{:keys [changes compacted? next]}]
  (values/events (cond
                   compacted?       [{:id next, :event "compacted", :data ""}]
                   (empty? changes) [{:id next}]
                   :else
                   (for [group (partition-by :revision changes)
                         [one more] (map vector group (concat (rest group) [nil]))]
                     (cond-> {:event (:type one), :data (str/trimr (values/json-text one))}
                       ;; A transaction is seen as a whole.
                       (nil? more) (assoc :id (:revision one)))))))

(defn changes
  "The answer to `GET /_changes`, a future."
  [{:keys [polls store] :as context} {:keys [query-string headers]}]
  (let [{:strs [prefix after wait]} (request/parameters query-string ["prefix" "after" "wait"])
        sse?   (values/event-stream? headers)
        after  (or (get headers "last-event-id") after)
        prefix (checked-prefix context (or prefix ""))
        wait   (request/whole "wait" wait 0 values/wait-seconds-max (if sse? values/wait-seconds-max 0))
        after  (when after (request/whole "after" after 0 Long/MAX_VALUE 0))]
    (then (long-polls/track polls (store/changes store prefix after (* 1000 (long wait))))
          (fn [{:keys [compacted? next] :as found}]
            (let [changes (mapv #(change context %) (scans/visible context (:changes found)))]
              (if sse?
                (as-events (assoc found :changes changes))
                (response/json 200 {:changes changes, :compacted (boolean compacted?), :next next})))))))
