(ns bench.outages.probes
  "One HTTP client for both systems. It sends requests at a fixed rate, whether or not earlier ones have been answered,
  and never retries. A gap between successes therefore does not depend on a timeout or a back-off."
  (:require [quorate.ring.json :as json])
  (:import (java.net URI)
           (java.net.http HttpClient HttpClient$Builder HttpClient$Version HttpRequest HttpRequest$BodyPublishers
                          HttpResponse HttpResponse$BodyHandlers)
           (java.time Duration)
           (java.util Base64)
           (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)

(def ^:private ^HttpClient client
  (-> (HttpClient/newBuilder) (.version HttpClient$Version/HTTP_1_1) (.proxy HttpClient$Builder/NO_PROXY) .build))

(def ^:private value (apply str (repeat 1024 "x")))

(defn- request!
  "Calls `then` with the body of a successful response. No other outcome counts, whatever its reason."
  [probe method path ^String body then]
  (let [request (-> (HttpRequest/newBuilder (URI. (str (:url probe) path)))
                    (.method method (HttpRequest$BodyPublishers/ofString body))
                    (.timeout (Duration/ofSeconds 4))
                    .build)]
    (.whenComplete (.sendAsync client request (HttpResponse$BodyHandlers/ofString))
                   (reify BiConsumer
                     (accept [_ response _]
                       (when (and response (<= 200 (.statusCode ^HttpResponse response) 299))
                         (try (then (.body ^HttpResponse response))
                              (catch Exception e (swap! (:state probe) assoc :bug e)))))))))

(defn- base64 [^String text]
  (.encodeToString (Base64/getEncoder) (.getBytes text)))

(defn- etcd! [probe path body then]
  (request! probe "POST" (str "/v3/" path) (json/write body) then))

(def ^:private apis
  "`:put!` writes a value, `:lease!` a key with a TTL of one second, and `:list!` reads the keys with a prefix."
  {:quorate {:port   :http
             :put!   (fn [probe k then] (request! probe "PUT" (str "/" k) value then))
             :lease! (fn [probe k then] (request! probe "PUT" (str "/" k "?ttl=1") "x" then))
             :list!  (fn [probe prefix then]
                       (request! probe "GET" (str "/_keys?consistency=linearizable&limit=1000&prefix=" prefix "/") ""
                                 #(then (map (fn [entry] (entry "key")) ((json/read %) "keys")))))}
   :etcd    {:port   :client
             :put!   (fn [probe k then] (etcd! probe "kv/put" {:key (base64 k), :value (base64 value)} then))
             :lease! (fn [probe k then]
                       (etcd! probe "lease/grant" {:TTL 1}
                              #(etcd! probe "kv/put" {:key (base64 k), :value (base64 "x"), :lease ((json/read %) "ID")}
                                      then)))
             :list!  (fn [probe prefix then]
                       (etcd! probe "kv/range"
                              {:key (base64 (str prefix "/")), :range_end (base64 (str prefix "0")), :keys_only true}
                              #(then (for [entry ((json/read %) "kvs")]
                                       (String. (.decode (Base64/getDecoder) ^String (entry "key")))))))}})

(defn probe
  "A new probe of `server`. It records successes at the time `(now)`."
  [system server now]
  (let [api (apis system)]
    (assoc api :url (str "http://" (:host server) ":" (server (:port api))), :now now, :id (:id server)
           :prefix (str "ttl-" (random-uuid))
           :state (atom {:sent 0, :alive #{}, :writes [], :reads [], :expiry []}))))

(defn- listed
  "An expiry is seen when a read lacks a key whose write was acknowledged `before` the read was sent."
  [state before found time]
  (let [expired (filter (:alive state) (remove (set found) before))]
    (cond-> (update state :reads conj time)
      (seq expired) (-> (update :expiry conj time) (update :alive #(reduce disj % expired))))))

(defn send!
  "Sends a write and a read, and every second time a key with a TTL."
  [{:keys [put! lease! list! id prefix state now] :as probe}]
  (let [{:keys [sent alive bug]} (swap! state update :sent inc)
        k (str prefix "/" sent)]
    (when bug (throw bug))
    (put! probe (str "value-" id) (fn [_] (swap! state update :writes conj (now))))
    (list! probe prefix (fn [found]
                          (when-not (every? string? found) (throw (ex-info "A listing has no keys." {})))
                          (swap! state listed alive found (now))))
    (when (odd? sent) (lease! probe k (fn [_] (swap! state update :alive conj k))))))

(defn successes
  "The times of the successful `:writes` and `:reads` so far, and those at which it saw an `:expiry`."
  [probe]
  (select-keys @(:state probe) [:writes :reads :expiry]))
