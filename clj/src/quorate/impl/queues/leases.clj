(ns quorate.impl.queues.leases
  "Jobs for external clients, such as HTTP clients. A client leases a job with a visibility timeout and can finish it
  on any server by presenting its *ticket*, a URL-safe encoding of the job's key suffix and revision."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.job :as job])
  (:import (java.util Arrays Base64)
           (java.util.concurrent CompletableFuture)
           (java.util.function Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn- ticket [{:keys [^bytes held]} ^bytes k revision]
  (str (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) (Arrays/copyOfRange k (alength held) (alength k))) "."
       revision))

(defn- parsed
  "Parses a ticket into `[key revision]`, or returns nil."
  [{:keys [^bytes held]} ^String text]
  (when-let [[_ suffix revision] (re-matches #"([A-Za-z0-9_-]{1,4096})\.([0-9]{1,18})" text)]
    (try
      (let [^bytes suffix (.decode (Base64/getUrlDecoder) ^String suffix)
            k             (Arrays/copyOf held (int (+ (alength held) (alength suffix))))]
        (System/arraycopy suffix 0 k (alength held) (alength suffix))
        [k (parse-long revision)])
      (catch IllegalArgumentException _ nil))))

(defn lease!
  "Leases a newly taken `job` for `ms`, independently of this process. Returns a CompletableFuture of the ticket. Fails
  with ex-info `:queues/lost`."
  ^CompletableFuture [{:keys [inside] :as job} ms]
  (let [{:keys [queue ^bytes held raw]} inside
        home (entries/replace-prefix held (:held queue) (:ready queue))]
    (.thenApply ^Answer (job/hold-for! job [[:put held raw {:ttl-ms ms, :home home}]])
                (reify Function
                  (apply [_ revision] (ticket queue held revision))))))

(defn- lost-error [{:keys [name]}]
  (errors/error :queues/lost
                "This ticket is not valid: the job was already finished, or was requeued when its lease expired."
                {:queue name}))

(defn job!
  "A CompletableFuture of the job with this ticket. Fails with ex-info `:queues/lost`."
  ^CompletableFuture [{{:keys [rt timeout-ms] :as queue} :inside} text]
  (if-let [[k revision] (parsed queue text)]
    (.thenApply (entries/ask! rt (kv-op/get-request encoded/coder (:linearizable wire/consistencies) k) timeout-ms
                              (fn [payload] (kv-op/get-answer encoded/coder payload)))
                (reify Function
                  (apply [_ {:keys [value mod-revision]}]
                    (if (= revision mod-revision)
                      (job/job queue revision {:key k, :value value})
                      (throw (lost-error queue))))))
    (CompletableFuture/failedFuture (lost-error queue))))
