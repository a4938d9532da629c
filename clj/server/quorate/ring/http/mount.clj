(ns quorate.ring.http.mount
  "Adapts the API to an application's surroundings: a path prefix, proxies and other middleware."
  (:require [clojure.string :as str]
            [quorate.common.header-text :refer [escape-url]]
            [quorate.ring.access :as access]
            [quorate.ring.http.response :as response])
  (:import (java.io InputStream)))

(set! *warn-on-reflection* true)

(defn- under? [prefix uri]
  (str/starts-with? uri (str prefix "/")))

(defn hide-body
  "`request` with its body set aside, if it is under `prefix`."
  [{:keys [uri body] :as request} prefix]
  (cond-> request
    (and body (under? prefix uri) (not (::body request))) (assoc ::body body, :body (InputStream/nullInputStream))))

(defn wrap
  "Mounts the asynchronous `handler` at `prefix`, or at each request's `:context` if that is nil. No client counts as
  local without `allow-local?`, because a proxy need not announce itself. The audit log gets the peer's address, unless
  an application's middleware may have copied it from a header."
  [handler {:keys [prefix allow-local? blocking-io?]}]
  (fn [{:keys [uri headers context remote-addr] :as request} respond raise]
    (let [prefix (or prefix (when (string? context) context) "")]
      (cond (under? prefix uri)
            (handler (assoc request
                            :uri         (subs uri (count prefix))
                            :prefix      prefix
                            :remote-addr (if (and allow-local? remote-addr (not (access/proxy-header headers)))
                                           remote-addr
                                           "unknown")
                            :quorate.ring/peer (when-not (and blocking-io? (access/proxy-header headers)) remote-addr)
                            :body        (::body request (:body request)))
                     respond raise)

            ;; The page's relative links need the trailing slash.
            (= prefix uri)
            (respond (response/header (response/empty-body 308) "Location"
                                      (str "./" (escape-url (re-find #"[^/]*$" uri)) "/")))

            :else
            (respond (response/as-asked response/no-such-path headers))))))
