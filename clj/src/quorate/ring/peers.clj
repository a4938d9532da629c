(ns quorate.ring.peers
  "Fetches other servers' reports from `/_node`."
  (:require [clojure.edn :as edn]
            [quorate.common.certificates :as certificates]
            [quorate.common.connection :as connection]
            [quorate.common.http :as http]
            [quorate.impl.futures :refer [complete-after daemon-threads then]])
  (:import (java.util.concurrent CompletableFuture ConcurrentHashMap ThreadFactory)
           (javax.net.ssl SSLContext)))

(set! *warn-on-reflection* true)

(def ^:private report-bytes-max (* 256 1024))
(def ^:private ^ThreadFactory threads (daemon-threads "peer"))

(defn- trust
  "A function that returns the SSLContext for the current contents of the file `ca`."
  [ca]
  (let [stamp   #(certificates/modified ca)
        load-ca (fn [] [(stamp) (certificates/trusting ca)])
        loaded  (atom (load-ca))]
    #(second (if (= (stamp) (first @loaded)) @loaded (reset! loaded (load-ca))))))

(defn client
  "A client for [[ask]]. Throws ex-info `:ring/config` if the CA file cannot be used."
  [{:keys [scheme tls]}]
  {:pending (ConcurrentHashMap.), :trust (if (= "https" scheme) (trust (:ca tls)) #(SSLContext/getDefault))})

(defn- report-in [answer]
  (let [report (edn/read-string {:default (fn [_tag value] value), :eof nil} (http/text answer))]
    (when (and (map? report) (string? (:name report)) (int? (:raft-port report)))
      report)))

(defn- fetch [{:keys [trust]} url timeout-ms]
  (let [endpoint (or (connection/endpoint url) (throw (IllegalArgumentException. "it is not a valid URL")))
        {:keys [status error not-http?] :as answer}
        (http/ask-once endpoint "GET" "/_node" {:headers     {"Accept" "application/edn"}
                                                :credentials (when (:tls? endpoint) {:trust (trust)})
                                                :wait-ms     timeout-ms
                                                :bytes-max   report-bytes-max})]
    (if-let [report (when (= 200 status) (report-in answer))]
      {:report report}
      {:failure (cond not-http? "its response is not HTTP, so it may be serving HTTPS"
                      error     error
                      :else     (str "its response, with status " status ", is not from a Quorate server"))})))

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
