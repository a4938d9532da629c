(ns quorate.ring.access.sites
  "Keeps other web sites out: `Origin` exposes cross-site request forgery, and `Host` exposes DNS rebinding."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.common.text :refer [lower]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.ring.http.response :as response]))

(set! *warn-on-reflection* true)

(defn host-name
  "The normalized host of `host[:port]`; nil if `authority` has another form."
  [authority]
  (second (re-matches #"(\[[0-9a-f:.]+\]|[a-z0-9_.-]*[a-z0-9_-])\.?(?::[0-9]{1,5})?" (lower authority))))

(defn- without-default-port [authority]
  (str/replace (lower authority) #":(?:80|443)$" ""))

(defn allowed
  "The sites of the server with this configuration, for [[host-refusal]] and [[origin-refusal]]."
  [{:keys [name host listen port allowed-hosts]}]
  {:usual     (into #{} (map #(str % ":" port)) ["localhost" "127.0.0.1" host]) ; spares most requests the parsing
   :names     (into #{} (keep #(some-> % host-name)) (list* name host listen allowed-hosts))
   :warned    (atom nil) ; when a refusal was last logged
   :any-host? (boolean (some #{"*"} allowed-hosts))
   :origins   (into #{} (map without-default-port) allowed-hosts)})

(def ^:private fixed
  "IP addresses and localhost (RFC 6761), which no other site's DNS controls."
  #"\[.*\]|[0-9]{1,3}(?:\.[0-9]{1,3}){3}|(?:.*\.)?localhost")

(defn unknown-host?
  "Whether the request names a host that is not this server's."
  [{:keys [usual names any-host?] :as sites} {{:strs [host]} :headers}]
  (and sites host (not (usual host)) (not any-host?)
       (let [named (host-name host)]
         (not (and named (or (names named) (re-matches fixed named)))))))

(def ^:private quiet-ns "The minimum time between two log lines about refused hosts." 60000000000)

(defn report-host!
  "Returns the sentence that refuses the request's host, and logs it unless one was logged recently."
  [{:keys [warned]} {{:strs [^String host]} :headers}]
  (let [sentence (str "This server does not accept the Host " (pr-str (subs host 0 (min 300 (count host))))
                      " without a token; if that is its name or its proxy's, add it to ALLOWED_HOSTS.")
        now      (System/nanoTime)
        before   @warned]
    (when (and (or (nil? before) (< (long quiet-ns) (- now (long before)))) (compare-and-set! warned before now))
      (log-queue/later
       (log/warn sentence)))
    sentence))

(defn host-refusal
  "A 403 for an [[unknown-host?]]; otherwise nil."
  [sites request]
  (when (unknown-host? sites request)
    (response/sentence 403 (report-host! sites request))))

(defn- own-origin? [{:keys [origins]} origin host]
  (when-let [authority (some-> (re-matches #"(?i)https?://(.+)" origin) second without-default-port)]
    (or (= authority (some-> host without-default-port))
        (contains? origins authority))))

(defn origin-refusal
  "A 403 if a page of another site asks for a change; otherwise nil."
  [sites {{:strs [origin host sec-fetch-site]} :headers, method :request-method}]
  (cond (contains? #{:get :head} method) nil
        ;; Pages cannot forge this header, but browsers send it only to HTTPS and localhost.
        (= "same-origin" sec-fetch-site) nil

        (and origin (not (own-origin? sites origin host)))
        (response/sentence 403 (str "Cross-site requests may not make changes; if the Origin " (pr-str origin)
                                    " is this server's proxy, add its host and port to ALLOWED_HOSTS."))

        (contains? #{"cross-site" "same-site"} sec-fetch-site)
        (response/sentence 403 "Cross-site requests may not make changes.")))
