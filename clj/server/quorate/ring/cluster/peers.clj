(ns quorate.ring.cluster.peers
  "Fetches other servers' reports from `/_node`. Uses HttpURLConnection because java.net.http rejects host names with
  underscores, and applications that embed the API need not have HttpCore."
  (:require [clojure.edn :as edn]
            [quorate.common.certificates :as certificates]
            [quorate.common.connection :as connection]
            [quorate.impl.futures :refer [complete-after daemon-threads then]])
  (:import (java.net HttpURLConnection URI)
           (java.nio.charset StandardCharsets)
           (java.util.concurrent CompletableFuture ConcurrentHashMap ThreadFactory)
           (javax.net.ssl HttpsURLConnection)))

(set! *warn-on-reflection* true)

(def ^:private report-bytes-max (* 256 1024))
(def ^:private ^ThreadFactory threads (daemon-threads "peer"))

(defn- socket-factories
  "A function that returns the socket factory for the current contents of the file `ca`."
  [ca]
  (let [stamp   #(certificates/modified ca)
        load-ca (fn [] [(stamp) (.getSocketFactory (certificates/trusting ca))])
        loaded  (atom (load-ca))]
    #(second (if (= (stamp) (first @loaded)) @loaded (reset! loaded (load-ca))))))

(defn client
  "A client for [[ask]]. Throws ex-info `:ring/config` if the CA file cannot be used."
  [{:keys [scheme tls]}]
  {:pending (ConcurrentHashMap.), :sockets (when (= "https" scheme) (socket-factories (:ca tls)))})

(defn- report-in [^HttpURLConnection connection]
  (with-open [body (.getInputStream connection)]
    (let [text   (String. (.readNBytes body (int report-bytes-max)) StandardCharsets/UTF_8)
          report (edn/read-string {:default (fn [_tag value] value), :eof nil} text)]
      (when (and (map? report) (string? (:name report)) (int? (:raft-port report)))
        report))))

(defn- fetch [{:keys [sockets]} url timeout-ms]
  (let [^HttpURLConnection connection (.openConnection (.toURL (URI. (str url "/_node"))))]
    (doto connection
      (.setInstanceFollowRedirects false)
      (.setRequestProperty "Accept" "application/edn")
      (.setConnectTimeout (int timeout-ms))
      (.setReadTimeout (int timeout-ms)))
    (when (and sockets (instance? HttpsURLConnection connection))
      (doto ^HttpsURLConnection connection
        (.setSSLSocketFactory (sockets))
        (.setHostnameVerifier certificates/host-verifier)))
    (let [status (.getResponseCode connection)]
      (if-let [report (when (= 200 status) (report-in connection))]
        {:report report}
        (do (.disconnect connection)
            {:failure (if (neg? status)
                        "its response is not HTTP, so it may be serving HTTPS"
                        (str "its response, with status " status ", is not from a Quorate server"))})))))

(defn ask
  "A future of `{:report report}` or `{:failure phrase}` for the server at `url`. Concurrent calls share a request, so
  a stalled server or name lookup ties up only one thread."
  ^CompletableFuture [{:keys [^ConcurrentHashMap pending] :as client} url timeout-ms]
  (let [fresh   (CompletableFuture.)
        running (.putIfAbsent pending url fresh)
        request #(.complete fresh (try (fetch client url timeout-ms)
                                       (catch Exception e {:failure (connection/reason e nil)})
                                       (finally (.remove pending url))))]
    (when-not running
      (.start (.newThread threads request)))
    (complete-after (then (or running fresh) identity) {:failure "it timed out"} (* 2 (long timeout-ms)))))
