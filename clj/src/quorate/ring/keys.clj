(ns quorate.ring.keys
  "Reads about keys: `/_keys`, `/_ttl` and `/_changes`."
  (:require [clojure.string :as str]
            [quorate.ring.futures :refer [done then then-compose]]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.store :as store]
            [quorate.ring.values :as values])
  (:import (java.util Arrays Base64)))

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

(defn- named
  "A key for JSON, like a value: text, or base64."
  [k]
  (let [[[kind text]] (seq (values/as-json k))]
    {(if (= :value kind) :key :key-base64) text}))

(def ^:private after-internal "Sorts just after all reserved keys." (byte-array [(int \_) -1]))

(defn- internal?
  "Whether the server itself has stored the entry, such as a token."
  [{k :key}]
  (= (int \_) (first k)))

(defn- past-internal
  "Moves `k` past the reserved keys, so that a cursor never reveals a token's name."
  ^bytes [^bytes k]
  (if (and (internal? {:key k}) (neg? (Arrays/compareUnsigned k ^bytes after-internal))) after-internal k))

(defn- scan
  "`store/scan`. In a partitioned store, reserved keys form their own pages, which are skipped."
  [store prefix opts]
  (then-compose (store/scan store prefix opts)
                (fn [{:keys [entries next] :as page}]
                  (if (and next (every? internal? entries) (store/partitioned? store))
                    (store/scan store prefix (assoc opts :after after-internal))
                    (done page)))))

(defn listing
  "The answer to `GET /_keys`, a future."
  [store {:keys [query-string]}]
  (let [{:strs [prefix cursor limit values consistency]}
        (request/parameters query-string ["prefix" "cursor" "limit" "values" "consistency"])
        values?     (request/flag "values" values)
        consistency (request/consistency (when consistency (str "consistency=" consistency)))]
    (then (scan store (request/key-bytes (or prefix ""))
                (cond-> {:limit (request/whole "limit" limit 1 keys-max keys-default), :keys-only? (not values?)
                         :consistency consistency}
                  cursor (assoc :after (cursor-of cursor))))
          (fn [{:keys [revision entries next]}]
            (response/json 200 (cond-> {:revision revision
                                        :keys     (mapv (fn [{:keys [mod-revision value] k :key}]
                                                          (merge (named k) {:revision mod-revision}
                                                                 (when values? (values/as-json value))))
                                                        (remove internal? entries))}
                                 next (assoc :next (quorate.ring.keys/cursor (past-internal next)))))))))

(defn ttl
  "The answer to `GET /_ttl/KEY`, a future."
  [store {:keys [uri query-string]}]
  (request/no-query query-string)
  (let [k (subs (request/path-key uri) (count "_ttl/"))]
    (when (str/starts-with? k "_")
      (request/refuse 400 "Keys that start with _ are reserved."))
    (then (store/ttl store (request/key-bytes k))
          #(if %
             (response/json 200 (cond-> % (:expires-at %) (update :expires-at str)))
             (response/sentence 404 "There is no such key.")))))

;; --- changes

(defn- change [{:keys [type revision value] k :key}]
  (merge (named k) {:type (name type), :revision revision} (when (= :put type) (values/as-json value))))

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
                     (cond-> {:event (name (:type one)), :data (str/trimr (values/json-text (change one)))}
                       ;; A transaction is seen as a whole.
                       (nil? more) (assoc :id (:revision one)))))))

(defn changes
  "The answer to `GET /_changes`, a future."
  [polls store {:keys [query-string headers]}]
  (let [{:strs [prefix after wait]} (request/parameters query-string ["prefix" "after" "wait"])
        sse?   (values/event-stream? headers)
        after  (or (get headers "last-event-id") after)
        prefix (request/key-bytes (or prefix ""))
        wait   (request/whole "wait" wait 0 values/wait-seconds-max (if sse? values/wait-seconds-max 0))
        after  (when after (request/whole "after" after 0 Long/MAX_VALUE 0))]
    (then (long-polls/track polls (store/changes store prefix after (* 1000 (long wait))))
          (fn [{:keys [compacted? next] :as found}]
            (if sse?
              (as-events (update found :changes (partial remove internal?)))
              (response/json 200 {:changes (mapv change (remove internal? (:changes found)))
                                  :compacted (boolean compacted?), :next next}))))))
