(ns quorate.impl.queues.leases
  "Jobs for external clients, such as HTTP clients. A client leases a job with a visibility timeout, and can renew or
  finish it on any server by presenting its *ticket*, a URL-safe encoding of the job's key suffix and the revision at
  which it was first leased.

  Each delivery creates the held key anew and each renewal rewrites it, so a ticket is valid while its revision lies
  between that key's creation and its last change."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.node.cluster-version :as cluster-version]
            [quorate.impl.queues.compat :as compat]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.layout :as layout]
            [quorate.impl.queues.ops :as ops])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defn- parsed
  "Parses a ticket into `[key revision]`, or returns nil."
  [{:keys [held]} text]
  (when-let [[_ place revision] (re-matches #"([A-Za-z0-9_-]{1,4096})\.([0-9]{1,18})" text)]
    (when-let [place (layout/text->bytes place)]
      [(layout/key-at held place) (parse-long revision)])))

(defn lease!
  "Leases a newly taken `job` for `ms`, independently of this process. From cluster version 3 on, listings show the
  string `holder`. Returns a CompletableFuture of the ticket. If that fails, the job is released."
  ^CompletableFuture [{{:keys [queue place]} :inside, :as job} ms holder]
  (job/settle! job
               (cond-> {:kind :lease, :ms ms}
                 (and holder (cluster-version/at-least? (:rt queue) 3)) (assoc :holder (codec/encode holder)))
               nil
               #(str (layout/bytes->text place) "." (:revision %))))

(defn- lost-error [{:keys [name]}]
  (errors/error :queues/lost
                (str "This ticket is not valid: the job was already finished or cancelled, was requeued when its lease"
                     " expired, or its queue was deleted.")
                {:queue name}))

(defn- held!
  "A future of the held entry that `ticket` is valid for."
  [queue ticket]
  (if-let [[k revision] (parsed queue ticket)]
    (futures/then (layout/read! queue :linearizable k)
                  (fn [{:keys [create-revision mod-revision] :as entry}]
                    (if (and mod-revision (<= (long create-revision) (long revision) (long mod-revision)))
                      (assoc entry :key k)
                      (throw (lost-error queue)))))
    (futures/failed (lost-error queue))))

(defn- check-version [{:keys [rt]} {:keys [kind delay-ms at]}]
  (cond
    ;; Older servers would take a renewed job's ticket for an expired one.
    (= :lease kind)             (cluster-version/require! rt 3 "Renewing a job's lease")
    (or at (pos-int? delay-ms)) (cluster-version/require! rt 3 "Postponing a job")))

(defn- writes! [queue entry action]
  (let [action (cond-> action (contains? action :reason) (update :reason #(codec/encode (:types queue) %)))]
    (if (compat/needed? queue)
      (compat/settle-writes! (job/job queue entry {:token (:mod-revision entry)}) action)
      (futures/done [(ops/settle queue (layout/suffix-of (:held queue) (:key entry)) action)]))))

(defn settle!
  "Applies `action` to the job with this `ticket`. It is one of `ops/settle`, with a `:reason` that is not yet encoded;
  the kind :lease renews. Returns a CompletableFuture, which fails with ex-info `:queues/lost`. Any other failure
  leaves the job to the client and its lease."
  ^CompletableFuture [{{:keys [rt timeout-ms] :as queue} :inside} ticket {:keys [kind] :as action}]
  (check-version queue action)
  (futures/then (held! queue ticket)
                (fn [{k :key, :keys [create-revision] :as entry}]
                  ;; Unlike the key's last revision, this guard survives a concurrent renewal.
                  (-> (writes! queue entry action)
                      (futures/then #(entries/submit! rt kind [[:create-revision k create-revision]] % timeout-ms))
                      (futures/then #(or (:succeeded? %) (throw (lost-error queue))))))))
