(ns quorate.impl.queues.consuming.leases
  "Jobs for external clients, such as HTTP clients. A client leases a job with a visibility timeout, and can renew or
  finish it on any server by presenting its *ticket*, a URL-safe encoding of the job's key suffix and the revision at
  which it was first leased. A long suffix would not fit in a URL, so its ticket has only its start, and a digest.

  Each delivery creates the held key anew and each renewal rewrites it, so a ticket is valid while its revision lies
  between that key's creation and its last change."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.storage.ops :as ops])
  (:import (java.security MessageDigest)
           (java.util Arrays)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private ^:const whole-bytes-max "The longest suffix that a ticket spells out." 256)
(def ^:private ^:const start-bytes "Covers the job's position, which few jobs share." 32)

(defn- digest [place]
  (layout/bytes->text (.digest (MessageDigest/getInstance "SHA-256") ^bytes place)))

(defn- ticket-for [^bytes place revision]
  (if (<= (alength place) whole-bytes-max)
    (str (layout/bytes->text place) "." revision)
    (str (layout/bytes->text (Arrays/copyOf place start-bytes)) "." (digest place) "." revision)))

(defn- parsed
  "Parses a ticket into the `:start` of its key, the `:hashed` suffix unless that is all of it, and the `:revision`.
  Returns nil if it is malformed."
  [{:keys [held]} text]
  (when-let [[_ place hashed revision] (re-matches #"([\w-]{1,4096})(?:\.([\w-]{43}))?\.([0-9]{1,18})" text)]
    (when-let [place (layout/text->bytes place)]
      (when (or (nil? hashed) (= start-bytes (count place)))
        {:start (layout/key-at held place), :hashed hashed, :revision (parse-long revision)}))))

(defn- key-of!
  "A future of the key that a [[parsed]] ticket names, or of nil."
  [{:keys [held] :as queue} {:keys [start hashed]}]
  (if hashed
    (layout/reduce-pages! queue :linearizable start {:keys-only? true}
                          (fn [_ page]
                            (some #(when (= hashed (digest (layout/suffix-of held (:key %)))) (reduced (:key %))) page))
                          nil)
    (futures/done start)))

(defn lease!
  "Leases a newly taken `job` for `ms`, independently of this process. Listings show the string `holder`. Returns a
  CompletableFuture of the ticket. If that fails, the job is released."
  ^CompletableFuture [{{:keys [place]} :inside, :as job} ms holder]
  (job/settle! job
               (cond-> {:kind :lease, :ms ms} holder (assoc :holder (codec/encode holder)))
               nil
               #(ticket-for place (:revision %))))

(defn- lost-error [{:keys [name]}]
  (errors/error :queues/lost
                (str "This ticket is not valid: the job was already finished or cancelled, was requeued when its lease"
                     " expired, or its queue was deleted.")
                {:queue name}))

(defn- held!
  "A future of the held entry that `ticket` is valid for."
  [queue ticket]
  (if-let [{:keys [revision] :as ticket} (parsed queue ticket)]
    (-> (key-of! queue ticket)
        (futures/then (fn [k] (when k (futures/then (layout/read! queue :linearizable k) #(assoc % :key k)))))
        (futures/then (fn [{:keys [create-revision mod-revision] :as entry}]
                        (if (and mod-revision (<= (long create-revision) (long revision) (long mod-revision)))
                          entry
                          (throw (lost-error queue))))))
    (futures/failed (lost-error queue))))

(defn settle!
  "Applies `action` to the job with this `ticket`. It is one of `ops/settle`, with a `:reason` that is not yet encoded;
  the kind :lease renews. Returns a CompletableFuture, which fails with ex-info `:queues/lost`. Any other failure
  leaves the job to the client and its lease."
  ^CompletableFuture [{{:keys [rt timeout-ms held types] :as queue} :inside} ticket {:keys [kind] :as action}]
  (futures/then (held! queue ticket)
                (fn [{k :key, :keys [create-revision]}]
                  (let [action (cond-> action (contains? action :reason) (update :reason #(codec/encode types %)))]
                    ;; Unlike the key's last revision, this guard survives a concurrent renewal.
                    (futures/then (entries/submit! rt kind [[:create-revision k create-revision]]
                                                   [(ops/settle queue (layout/suffix-of held k) action)] timeout-ms)
                                  #(or (:succeeded? %) (throw (lost-error queue))))))))
