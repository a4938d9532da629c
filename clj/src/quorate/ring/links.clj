(ns quorate.ring.links
  "Points clients to jobs and lock tickets, also behind a proxy that strips a path prefix."
  (:require [clojure.string :as str]
            [quorate.ring.response :as response]))

(set! *warn-on-reflection* true)

(defn- forwarded-prefix
  "Anything but a plain path is ignored: `//host` would send the client, and its token, elsewhere."
  [{:strs [x-forwarded-prefix]}]
  (when (<= 1 (count x-forwarded-prefix) 512)
    (let [prefix (str/join (map #(str/replace (str/trim %) #"/$" "") (str/split x-forwarded-prefix #",")))]
      (re-matches #"(?:/(?!\.\.?(?:/|$))[\w.~%:@+=-]+)+" prefix))))

(defn locate
  "`answer` with links to `reference`, which is relative to the request's URL. `Location` has to remain an absolute
  path, because clients of 0.3.0 append it to the server's address."
  [answer {:keys [^String uri prefix headers]} reference]
  (let [outer  (forwarded-prefix headers)
        ;; Some proxies announce a prefix without stripping it.
        mount  (if (= outer prefix) prefix (str outer prefix))
        parent (subs uri 0 (inc (.lastIndexOf uri "/")))]
    (-> answer
        (response/header "Location" (str mount parent reference))
        (response/header "Content-Location" (str "./" reference)))))
