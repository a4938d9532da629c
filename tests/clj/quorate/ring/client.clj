(ns quorate.ring.client
  "HTTP requests and command lines for servers inside the test's JVM."
  (:require [clojure.string :as str]
            [clojure.test :refer [is]]
            [quorate.cli :as cli])
  (:import (java.net URI)
           (java.net.http HttpClient HttpClient$Version HttpRequest HttpRequest$BodyPublishers
                          HttpResponse$BodyHandlers)
           (java.time Duration)))

(set! *warn-on-reflection* true)

(def ^:private client (delay (.build (.version (HttpClient/newBuilder) HttpClient$Version/HTTP_1_1))))

(defn request
  "Returns `{:status :text :headers :type :location :retry-after}`."
  [method url & {:keys [body headers token chunked?]}]
  (let [content (cond-> (HttpRequest$BodyPublishers/ofString (str body))
                  chunked? HttpRequest$BodyPublishers/fromPublisher)
        builder (-> (HttpRequest/newBuilder (URI. url)) (.timeout (Duration/ofSeconds 60)) (.method method content))]
    (doseq [[k v] (cond-> headers token (assoc "Authorization" (str "Bearer " token)))]
      (.header builder k v))
    (let [response (.send ^HttpClient @client (.build builder) (HttpResponse$BodyHandlers/ofString))]
      {:status      (.statusCode response)
       :text        (.body response)
       :headers     (.map (.headers response))
       :type        (.orElse (.firstValue (.headers response) "Content-Type") nil)
       :location    (.orElse (.firstValue (.headers response) "Location") nil)
       :retry-after (.orElse (.firstValue (.headers response) "Retry-After") nil)})))

(defn status [& arguments]
  (:status (apply request arguments)))

(defn quorate
  "The output of a command, which must succeed."
  [url & words]
  (str/trim (with-out-str (is (= 0 (cli/run (concat words ["--server" url]))) words))))
