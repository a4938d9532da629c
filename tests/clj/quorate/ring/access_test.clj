(ns quorate.ring.access-test
  "What tokens allow, and that no way of writing a path allows more."
  (:require [clojure.test :refer [are deftest is]]
            [quorate.ring.access :as access]
            [quorate.ring.http.router :as router]
            [quorate.ring.routes :as routes])
  (:import (clojure.lang ExceptionInfo)))

(defn- tokens []
  (merge (access/administrator "admin-token")
         (access/grants [{:key (.getBytes "_tokens/shop")
                          :value (.getBytes (pr-str {:hash (access/hashed "shop-token"), :read ["prices/"]
                                                      :write ["orders/" "_queues/mail" "_logs/a/"]}))}])))

(def ^:private route (partial router/match (router/router routes/all)))

(defn- status
  "The status with which a request is refused, or nil."
  [token method target]
  (try
    (get-in (access/decide {:tokens (tokens), :anybody? true}
                           (route {:uri target, :request-method method
                                   :headers (if token {"authorization" (str "Bearer " token)} {})}))
            [:refusal :status])
    (catch ExceptionInfo e (:status (ex-data e)))))

(deftest a-token-allows-what-it-says-however-the-path-is-written
  (are [method target refused] (= refused (status "shop-token" method target))
    :get    "/prices/1"              nil
    :get    "/%70rices%2F1"          nil
    :put    "/prices/1"              403
    :put    "/orders/1"              nil
    :get    "/orders/1"              403
    :get    "/_keys"                 403
    :post   "/_queues/mail/take"     nil
    :post   "/_queues/other/take"    403
    :delete "/_members/b"            403
    :get    "/_backup"               403
    :get    "/%5Fbackup"             403
    :get    "/_tokens"               403
    :get    "/_cluster"              nil
    :get    "/_health"               nil
    ;; The right is for logs whose names begin with a/, which is no log a.
    :post   "/_logs/a"               403
    :post   "/_logs/a%2Fb"           nil)
  (is (= [401 401 nil] (map #(status % :get "/prices/1") [nil "another" "admin-token"]))))

(deftest an-escaped-slash-leads-to-no-other-log
  (doseq [target ["/_logs%2Fa/b" "/_queues%2Fmail/b" "/_logs%2Fa%2F/b"]
          :let   [{:keys [route path-params]} (route {:uri target, :request-method :get})]]
    (is (= [nil nil] [(:path route) path-params]) target)))

(deftest without-tokens-in-its-options-a-handler-asks-for-none
  (is (= {} (access/decide {} (route {:uri "/k", :request-method :put, :headers {}, :remote-addr "10.0.0.1"})))))
