(ns quorate.ring.http.expiry
  "Reports the expiry of the HTTPS certificate. The engine does the same for Raft, whose files may be different ones.
  `served` is the `:file` and the `:chain` in use, with the `:reload-error` of a replacement that was rejected,
  and the `:host-warning` of one that was adopted."
  (:require [clojure.string :as str])
  (:import (java.security.cert X509Certificate)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(def ^:private ^:const notice-ms (* 30 24 60 60 1000))

(defn- expires-ms ^long [^X509Certificate certificate]
  (.getTime (.getNotAfter certificate)))

(defn- finding [^X509Certificate certificate ^long now-ms]
  (let [from  (.getTime (.getNotBefore certificate))
        until (expires-ms certificate)]
    (cond (< until now-ms) (str "expired at " (Instant/ofEpochMilli until) "; replace it")
          (< now-ms from)  (str "is not valid until " (Instant/ofEpochMilli from) "; check the clock, or replace it")
          ;; A fixed notice would always apply to short-lived certificates.
          (< (- until now-ms) (min notice-ms (quot (- until from) 4)))
          (str "expires at " (Instant/ofEpochMilli until) "; renew it"))))

(defn warning
  "A message if a certificate in the chain is invalid at `now-ms` or about to expire; otherwise nil."
  [{:keys [file chain]} now-ms]
  (when-let [found (some #(finding % now-ms) (sort-by expires-ms chain))]
    (str "The HTTPS certificate in " file " " found ". The file is reloaded automatically.")))

(defn with-problem
  "Adds to the `:problem` in a node's `status`, except for certificates that the engine already reports."
  [status served]
  (let [reported (into #{} (comp (filter :expiring) (map :expires-ms)) (:certificates status))
        others   (update served :chain #(remove (comp reported expires-ms) %))
        problems (remove nil? [(:problem status) (warning others (System/currentTimeMillis))
                               (:host-warning served) (:reload-error served)])]
    (cond-> status
      (seq problems) (assoc :problem (str/join " " problems)))))

(defn metric
  "The earliest expiry in the chain, in the Prometheus text format."
  [{:keys [chain]}]
  (let [gauge "quorate_https_certificate_expiry_timestamp_seconds"]
    (str "# HELP " gauge " When the HTTPS certificate chain expires.\n# TYPE " gauge " gauge\n"
         gauge " " (quot (long (apply min (map expires-ms chain))) 1000) "\n")))
