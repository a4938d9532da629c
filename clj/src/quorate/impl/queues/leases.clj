(ns quorate.impl.queues.leases
  "Jobs for external clients, such as HTTP clients. A client leases a job with a visibility timeout and can finish it
  on any server by presenting its *ticket*, a URL-safe encoding of the job's key suffix and revision."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.layout :as layout])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defn- parsed
  "Parses a ticket into `[key revision]`, or returns nil."
  [{:keys [held]} text]
  (when-let [[_ place revision] (re-matches #"([A-Za-z0-9_-]{1,4096})\.([0-9]{1,18})" text)]
    (when-let [place (layout/text->bytes place)]
      [(layout/key-at held place) (parse-long revision)])))

(defn lease!
  "Leases a newly taken `job` for `ms`, independently of this process. Returns a CompletableFuture of the ticket. If
  that fails, the job is released."
  ^CompletableFuture [job ms]
  (job/settle! job {:kind :lease, :ms ms} nil #(str (layout/bytes->text (:place (:inside job))) "." (:revision %))))

(defn- lost-error [{:keys [name]}]
  (errors/error :queues/lost
                (str "This ticket is not valid: the job was already finished or cancelled, was requeued when its lease"
                     " expired, or its queue was deleted.")
                {:queue name}))

(defn job!
  "A CompletableFuture of the job with this ticket. Fails with ex-info `:queues/lost`."
  ^CompletableFuture [{queue :inside} text]
  (if-let [[k revision] (parsed queue text)]
    (futures/then (layout/read! queue :linearizable k)
                  (fn [{:keys [value mod-revision]}]
                    (if (= revision mod-revision)
                      (job/job queue {:key k, :value value} {:token revision})
                      (throw (lost-error queue)))))
    (futures/failed (lost-error queue))))
