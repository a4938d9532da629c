(ns quorate.ring.http.reloading
  "Loads and reloads the HTTPS certificate, by the engine's rule for Raft: a new one never replaces one that passes a
  check which it fails. But one that only lacks the server's own host is adopted, and reported, if it shares another
  name with the current one: clients may reach HTTPS under that name alone."
  (:require [clojure.tools.logging :as log]
            [quorate.common.certificates :as certificates])
  (:import (clojure.lang ExceptionInfo)
           (java.security.cert CertificateException X509Certificate)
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
  "The certificate to serve first; see `quorate.ring.http.expiry`. `host` is the one that the server advertises, if any.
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
