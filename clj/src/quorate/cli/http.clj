(ns quorate.cli.http
  "HTTP requests of the `quorate` command, using HttpURLConnection because it loads quickly."
  (:require [clojure.string :as str]
            [quorate.ring.certificates :as certificates])
  (:import (java.io ByteArrayInputStream IOException InputStream)
           (java.net HttpURLConnection URI URLEncoder)
           (java.nio.charset StandardCharsets)
           (javax.net.ssl HttpsURLConnection)))

(set! *warn-on-reflection* true)

(def ^:private ^:const connect-ms 3000)
(def ^:private ^:const read-ms "Longer than a request waits at the server, but for a backup." 90000)

(defn escaped
  "Percent-encodes `s`."
  [^String s]
  (str/replace (URLEncoder/encode s StandardCharsets/UTF_8) "+" "%20"))

(defn- trust!
  "Lets a connection by HTTPS trust the authority in the file QUORATE_CA, if that is set."
  [connection]
  (when-let [ca (System/getenv "QUORATE_CA")]
    (when (instance? HttpsURLConnection connection)
      (.setSSLSocketFactory ^HttpsURLConnection connection
                            (.getSocketFactory (certificates/trusting ca))))))

(defn ask
  "Sends a request to `server`, a URL. `options`: `:headers`, `:body`, bytes, its `:type`, `:wait-ms`. Returns
  `{:status :length :type :revision :body}`, with a stream, or `{:error why}` without an answer."
  [server method path {:keys [headers ^bytes body type wait-ms]}]
  (try
    (let [^HttpURLConnection connection (.openConnection (.toURL (URI. (str (str/replace server #"/$" "") path))))]
      (doto connection
        (.setRequestMethod method)
        (.setConnectTimeout (int (min connect-ms (long (or wait-ms read-ms)))))
        (.setReadTimeout (int (or wait-ms read-ms))))
      (trust! connection)
      (when-let [token (some-> (System/getenv "QUORATE_TOKEN") str/trim not-empty)]
        (.setRequestProperty connection "Authorization" (str "Bearer " token)))
      (doseq [[k v] headers]
        (.setRequestProperty connection k v))
      (when body
        ;; By default the JDK labels the body as a form, which an application's middleware would consume.
        (.setRequestProperty connection "Content-Type" (or type "application/octet-stream"))
        (.setDoOutput connection true)
        (.setFixedLengthStreamingMode connection (alength body))
        (with-open [out (.getOutputStream connection)]
          (.write out body)))
      (let [status (.getResponseCode connection)]
        {:status status
         :type   (.getContentType connection)
         :revision (some->> (.getHeaderField connection "ETag") (re-find #"\d+") parse-long)
         :length (let [length (.getContentLengthLong connection)] (when-not (neg? length) length))
         :body   (or (if (<= 400 status) (.getErrorStream connection) (.getInputStream connection))
                     (ByteArrayInputStream. (byte-array 0)))}))
    (catch IOException e
      {:error (or (ex-message e) (str (class e)))})))

(defn text
  "The body of an answer as text."
  ^String [{:keys [^InputStream body]}]
  (String. (.readAllBytes body) StandardCharsets/UTF_8))
