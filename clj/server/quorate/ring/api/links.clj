(ns quorate.ring.api.links
  "Points clients to jobs and lock tickets, also behind a proxy that strips a path prefix."
  (:require [clojure.string :as str]
            [quorate.common.header-text :as header-text :refer [escape-url]]
            [quorate.ring.http.response :as response]))

(set! *warn-on-reflection* true)

(defn- forwarded-prefix
  "Anything but a plain path is ignored: `//host` would send the client, and its token, elsewhere."
  [{:strs [x-forwarded-prefix]}]
  (when (<= 1 (count x-forwarded-prefix) 512)
    (let [parts  (str/split (header-text/decode x-forwarded-prefix) #",")
          prefix (str/join (map #(str/replace (str/trim %) #"/$" "") parts))]
      (some-> (re-matches #"(?:/(?!\.\.?(?:/|$))[\w.~%:@+=\x{a1}-\x{10ffff}-]+)+" prefix) escape-url))))

(defn locate
  "`answer` with links to `reference`, which is relative to the request's URL and may start with one `../`.
  `Location` is an absolute path, so that clients can append it to the server's address."
  [answer {:keys [uri prefix headers]} reference]
  (let [outer  (forwarded-prefix headers)
        prefix (some-> prefix escape-url)
        ;; Some proxies announce a prefix without stripping it.
        mount  (if (= outer prefix) prefix (str outer prefix))
        up?    (str/starts-with? reference "../")
        parent (str/replace-first uri (if up? #"(?<=/)[^/]*/[^/]*$" #"(?<=/)[^/]*$") "")]
    (-> answer
        (response/header "Location" (str mount (escape-url (str parent (cond-> reference up? (subs 3))))))
        (response/header "Content-Location" (str (when-not up? "./") (escape-url reference))))))
