(ns quorate.impl.queues.opening
  "Opens queues and logs for a program. The first open confirms the options with a quorum. Later ones only compare them
  with the local replica, so programs can open a queue or log for every use, also in an outage."
  (:require [quorate.impl.node :as node]
            [quorate.impl.queues.opening.handles :as handles]
            [quorate.impl.queues.opening.settings :as settings]
            [quorate.impl.queues.queue :as queue]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const check-ms "How long a repeated open waits for the local replica, or a client's gateway." 1000)

(defn handle-key
  "See `quorate.impl.queues.opening.handles`."
  [kind target-name timeout-ms opts]
  {:id         (catalog/id kind target-name)
   :changes    (catalog/canonical-changes opts)
   :timeout-ms timeout-ms})

(defn- locally
  "The result of `(read!)`, a future of a local read, or ::unknown if the replica cannot be read now."
  [rt read!]
  (if (and (:client? rt) (nil? (:leader (node/status rt))))
    ::unknown
    (try
      (deref (read!) check-ms ::unknown)
      (catch clojure.lang.ExceptionInfo e
        (if (entries/outage? e) ::unknown (throw e))))))

(defn- current?
  "False if another process is known to have deleted or changed the options that the handle was opened with."
  [{{:keys [rt] :as target} :inside} opts]
  (let [changes (catalog/storable opts)
        stored  (if changes (locally rt #(catalog/options! target :local)) ::unknown)]
    (or (= ::unknown stored) (catalog/includes? stored changes))))

(defn- open-anew! [rt k opts open!]
  (let [{fresh :inside, :as handle} (open!)
        handle                      (handles/intern! rt k handle)]
    (settings/warn-of-unnamed! fresh opts)
    (handles/confirm! rt handle)))

(defn handle!
  "The confirmed handle with the key `k` if it is still current, or else one from `(open!)`."
  [rt k opts open!]
  (let [handle (when-not (node/closed? rt) (handles/confirmed rt k))]
    (if (and handle (current? handle opts))
      handle
      (open-anew! rt k opts open!))))

(defn queue
  "See [[quorate.queues/queue]]."
  [rt queue-name timeout-ms opts]
  (handle! rt (handle-key :queue queue-name timeout-ms opts) opts #(queue/open rt queue-name timeout-ms opts)))

(defn sibling
  "The handle for a `layout/sibling`, which is the one that opening it by name gives."
  [{:keys [rt name timeout-ms] :as target}]
  (handles/intern! rt (handle-key :queue name timeout-ms nil) (queue/handle target)))
