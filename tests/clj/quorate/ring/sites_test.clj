(ns quorate.ring.sites-test
  "Which `Host` and `Origin` headers a server accepts."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [clojure.test.check :as check]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.ring.access :as access]
            [quorate.ring.access.sites :as sites]
            [quorate.ring.config :as config]))

(defn- allowed [hosts]
  (sites/allowed (config/from-env {"NAME" "kv1", "HOST" "a.example", "INSECURE" "true", "ALLOWED_HOSTS" hosts})))

(defn- refusal [headers & {:as context}]
  (-> (merge {:tokens {}, :anybody? true, :sites (allowed "Proxy.example, ui.example:8443")} context)
      (access/decide {:route {:right :write}, :request-method :put, :headers headers})
      (get-in [:refusal :status])))

(deftest anonymous-requests-must-name-this-server
  (doseq [host ["localhost:3000" "LOCALHOST." "app.localhost" "127.0.0.2:1" "[::1]:80" "a.example" "proxy.example:81"]]
    (is (nil? (refusal {"host" host})) host))
  (doseq [host ["other.example:3000" "localhost.example" "127.0.0.1.example" "x.a.example" "xlocalhost" "a@localhost"]]
    (is (= 403 (refusal {"host" host})) host))
  (is (nil? (refusal {"host" "other.example"} :sites (allowed "*"))))
  (is (nil? (refusal {"host" "other.example", "authorization" "Bearer t"} :tokens (access/administrator "t"))))
  (is (nil? (refusal {"host" "kv1:3000"})))
  (is (nil? (refusal {"origin" "http://ui.test", "authorization" "Bearer t"} :tokens (access/administrator "t"))))
  (is (thrown-with-msg? Exception #"ALLOWED_HOSTS has the entry" (allowed "https://proxy.example"))))

(deftest changes-must-come-from-this-site
  (are [origin status] (= status (refusal {"host" "localhost:3000", "origin" origin}))
    "http://localhost:3000"   nil
    "https://proxy.example"   nil
    "https://ui.example:8443" nil
    "https://ui.example"      403
    "http://localhost:3001"   403
    "http://other.example"    403
    "null"                    403)
  (is (= 403 (refusal {"host" "localhost", "origin" "http://other.example"} :sites (allowed "*")))))

(deftest no-name-in-another-domain-passes
  (let [parts  (gen/vector (gen/elements ["localhost" "127.0.0.1" "proxy.example" "[::1]" "." ":" "@" "/" "80" "\n"]))
        result (check/quick-check 300
                                  (prop/for-all [host (gen/fmap #(str (str/join %) ".test") parts)]
                                    (= 403 (refusal {"host" host})
                                       (refusal {"host" "localhost", "origin" (str "http://" host)})))
                                  :seed 1)]
    (is (:pass? result) result)))
