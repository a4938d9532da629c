(ns quorate.ring.options
  "Validates the options of `quorate.ring` and adds their defaults."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.ring.access.sites :as sites]
            [quorate.ring.config.settings :as settings]
            [quorate.ring.limits :as limits]
            [quorate.spi.settings :refer [placeholder?]])
  (:import (java.util Collection)))

(set! *warn-on-reflection* true)

(defn- refuse [k & message]
  (throw (ex-info (apply str message) {:error :raft/invalid, :key k})))

(defn- matching [pattern]
  #(and (string? %) (re-matches pattern %)))

(defn- between [[low high]]
  [(str "an integer from " low " to " high) #(and (int? %) (<= (long low) (long %) (long high)))])

(defn- hosts? [hosts]
  (and (instance? Collection hosts) (every? #(and (string? %) (or (= "*" %) (sites/host-name %))) hosts)))

(def ^:private flag ["true or false" boolean?])
(def ^:private host ["a host name or IP address" (matching #"[A-Za-z0-9._:\[\]-]+")])

(def ^:private handler-rules
  {:prefix            ["a path such as \"/quorate\", without a trailing slash" (matching #"(/[\w.~-]+)*")]
   :url               ["a URL such as \"https://app.example/quorate\"" address/base-url]
   :admin-token       ["a string of at least 16 characters, without spaces" (matching #"\S{16,}")]
   :allowed-hosts     ["a collection such as [\"kv.example\" \"kv.example:8443\"]" hosts?]
   :allow-local?      flag
   :insecure?         flag
   :assume-no-tokens? flag
   :timeout-ms        (between (:range (settings/all "COMMAND_TIMEOUT_MS")))
   :limits            ["a map" map?]})

(def ^:private server-rules
  (assoc handler-rules
         :port   (between [0 65535])
         :host   host
         :listen host
         :tls    ["a map with the existing files :cert, :key and :ca"
                  (fn [tls] (every? #(.isFile (io/file (str (get tls %)))) [:cert :key :ca]))]))

(def ^:private limit-rules (update-vals limits/ranges between))

(defn- check
  "Never quotes a value, which may be a secret."
  [rules opts]
  (when-not (or (nil? opts) (map? opts))
    (refuse nil "The options must be a map."))
  (doseq [[k value] opts
          :let [[expected valid?] (rules k)]]
    (cond (nil? valid?)
          (refuse k "Unknown option " (pr-str k) "; the options are " (str/join ", " (sort (keys rules))) ".")

          ;; A nil token usually comes from an unset variable, and must not enable anonymous access.
          (and (or (some? value) (= :admin-token k)) (not (valid? value)))
          (refuse k k " must be " expected ".")

          (placeholder? value)
          (refuse k k " looks like a placeholder, but variables are not expanded here; pass the value itself.")))
  (into {} (remove (comp nil? val)) opts))

(defn- checked [rules limit-rules opts]
  (-> (check rules opts)
      (update :url address/base-url)
      (update :limits #(merge limits/defaults (check limit-rules %)))))

(defn for-handler
  "The options of `quorate.ring/handler`. Throws ex-info `:raft/invalid`."
  [opts]
  (checked handler-rules (select-keys limit-rules [:body-bytes-max :body-ms]) opts))

(defn for-server
  "The options of `quorate.ring/serve`. Throws ex-info `:raft/invalid`."
  [opts]
  (let [{:keys [tls insecure?] :as opts} (checked server-rules limit-rules opts)
        host   (address/without-brackets (:host opts "127.0.0.1"))
        listen (address/without-brackets (:listen opts host))]
    (when (#{"0.0.0.0" "::"} host)
      (refuse :host ":host must be an address that others can connect to; use :listen to bind all interfaces."))
    (when-not (or tls insecure? (every? address/loopback? [host listen]))
      (refuse :host "Plain HTTP is restricted to loopback; set :tls, or :insecure? true on a trusted network."))
    (assoc opts
           :host host, :listen listen, :port (:port opts (:port settings/defaults))
           :allow-local? (:allow-local? opts true)
           :scheme (if tls "https" "http"), :tls (some-> tls (update-vals str)))))
