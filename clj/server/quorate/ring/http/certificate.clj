(ns quorate.ring.http.certificate
  "Loads and reloads the HTTPS certificate, by the engine's rule for Raft: a new one never replaces one that passes a
  check which it fails. But one that only lacks the server's own host is adopted, and reported, if it shares another
  name with the current one: clients may reach HTTPS under that name alone.

  It also reports the certificate's expiry. The engine does the same for Raft, whose files may be different ones.
  `served` is the `:file` and the `:chain` in use, with the `:reload-error` of a replacement that was rejected,
  and the `:host-warning` of one that was adopted."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.common.certificates :as certificates])
  (:import (clojure.lang ExceptionInfo)
           (java.security.cert CertificateException X509Certificate)
           (java.time Instant)
           (java.util Date)
           (javax.net.ssl X509TrustManager)))

(set! *warn-on-reflection* true)

(defn- period-defect [{[^X509Certificate leaf] :chain}]
  (let [now (Date.)]
    (cond (.after now (.getNotAfter leaf))   "has expired"
          (.before now (.getNotBefore leaf)) "is not valid yet")))

(defn- trust-defect [{:keys [chain ca ca-error ^X509TrustManager trust]}]
  (cond ca-error (str "cannot be verified (" ca-error ")")
        trust    (try (.checkServerTrusted trust (into-array X509Certificate chain) "UNKNOWN")
                      (catch CertificateException thrown
                        (str "does not verify against " ca " (" (ex-message thrown) ")")))))

(defn- host-defect [{:keys [host], [leaf] :chain}]
  (when (and host (not (certificates/valid-for? leaf host)))
    (str "is not valid for " host ", this server's host")))

(defn- share-a-name? [{[a] :chain} {[b] :chain}]
  (let [accepts-any? (fn [leaf other] (some #(certificates/valid-for? leaf %) (certificates/subjects other)))]
    (or (accepts-any? a b) (accepts-any? b a))))

(defn- host-warning
  "Lasts until a certificate has the host again. Nil if none of them had it."
  [current renewed]
  (when-let [defect (when (or (:host-warning current) (not (host-defect current))) (host-defect renewed))]
    (str "The new HTTPS certificate in " (:file renewed) " " defect ", so clients and servers that use that name"
         " reject it. Replace it, or restart the server if that is intended.")))

(defn- read-files
  "[[certificates/own]] with the CA file as it is now. Serving needs no CA, so an unusable one is only a defect."
  [{:keys [ca] :as tls}]
  (merge (certificates/own tls)
         (when ca
           (try {:ca ca, :trust (first (certificates/trust-managers ca))}
                (catch ExceptionInfo thrown
                  {:ca-error (ex-message thrown)})))))

(defn- warn-if-distrusted [served]
  (when-let [defect (when-not (period-defect served) (trust-defect served))]
    (log/warn (str "The HTTPS certificate in " (:file served) " " defect ". Clients with that CA file reject it."))))

(defn load!
  "The certificate to serve first. `host` is the one that the server advertises, if any.
  Throws like [[certificates/own]]."
  [tls host]
  ;; Before they are read, so that no change is missed.
  (let [version (certificates/changed tls)]
    (doto (assoc (read-files tls) :version version :host host)
      warn-if-distrusted)))

(defn- replacement [tls current version]
  (let [renewed (assoc (read-files tls) :version version :host (:host current))
        checks  (cond-> [period-defect trust-defect]
                  (not (share-a-name? current renewed)) (conj host-defect))]
    (when-let [defect (some #(when-not (% current) (% renewed)) checks)]
      (throw (ex-info (str (:file renewed) " " defect "; replace it.") {:error :ring/config})))
    (assoc renewed :host-warning (host-warning current renewed))))

(defn check!
  "If the files differ from those in the atom `served`, gives their SSLContext to `install!`. Files that are rejected
  are reported there, and tried again by the next call: their CA or their first day may come later."
  [tls served install!]
  (let [version (certificates/changed tls)
        current @served]
    (if (= version (:version current))
      (swap! served dissoc :reload-error)
      (try
        (let [renewed (replacement tls current version)]
          (install! (:context renewed))
          (reset! served renewed)
          (log/info "HTTPS uses the new certificate.")
          (some-> (:host-warning renewed) log/warn)
          (warn-if-distrusted renewed))
        (catch Exception thrown
          (let [message (str "The new certificate for HTTPS cannot be used; keeping the previous one: "
                             (or (ex-message thrown) thrown))]
            (swap! served assoc :reload-error message)
            (when (not= message (:reload-error current))
              (log/warn message))))))))

;; ---------------------------------------------------------------------------------------------------- expiry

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

(defn expiry-warning
  "A message if a certificate in the chain is invalid at `now-ms` or about to expire; otherwise nil."
  [{:keys [file chain]} now-ms]
  (when-let [found (some #(finding % now-ms) (sort-by expires-ms chain))]
    (str "The HTTPS certificate in " file " " found ". The file is reloaded automatically.")))

(defn with-problem
  "Adds to the `:problem` in a node's `status`, except for certificates that the engine already reports."
  [status served]
  (let [reported (into #{} (comp (filter :expiring) (map :expires-ms)) (:certificates status))
        others   (update served :chain #(remove (comp reported expires-ms) %))
        problems (remove nil? [(:problem status) (expiry-warning others (System/currentTimeMillis))
                               (:host-warning served) (:reload-error served)])]
    (cond-> status
      (seq problems) (assoc :problem (str/join " " problems)))))

(defn metric
  "The earliest expiry in the chain, in the Prometheus text format."
  [{:keys [chain]}]
  (let [gauge "quorate_https_certificate_expiry_timestamp_seconds"]
    (str "# HELP " gauge " When the HTTPS certificate chain expires.\n# TYPE " gauge " gauge\n"
         gauge " " (quot (long (apply min (map expires-ms chain))) 1000) "\n")))
