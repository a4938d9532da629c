(ns quorate.ring.access
  "Who may do what. Tokens are stored in the cluster, as hashes; while there are none, everybody on this machine may do everything.

  A *grant* is what a token allows: `{:name :read [prefix ..] :write [prefix ..] :admin? bool}`; nil stands for everything."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.ring.address :as address]
            [quorate.ring.futures :refer [done then-compose]]
            [quorate.ring.json :as json]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.routes :as routes]
            [quorate.ring.store :as store]
            [quorate.ring.values :as values])
  (:import (java.nio.charset StandardCharsets)
           (java.security MessageDigest SecureRandom)
           (java.util Base64 HexFormat)))

(set! *warn-on-reflection* true)

(def prefix "Of the keys under which tokens are stored." "_tokens/")
(def ^:private token-bytes 32)
(def ^:private tokens-max 1000)

(defn- hashed
  "The SHA-256 of a token, which is random, so that it needs no salt."
  [^String token]
  (.formatHex (HexFormat/of) (.digest (MessageDigest/getInstance "SHA-256") (.getBytes token StandardCharsets/UTF_8))))

;; --- what a request may do

(defn grants
  "The tokens of the `entries` of a scan, by hash."
  [entries]
  (into {} (map (fn [{:keys [value] k :key}]
                  (let [{:keys [hash] :as grant} (edn/read-string (String. ^bytes value StandardCharsets/UTF_8))]
                    [hash (-> (dissoc grant :hash)
                              (assoc :name (subs (String. ^bytes k StandardCharsets/UTF_8) (count prefix))))])))
        entries))

(defn administrator
  "The [[grants]] with one for the token that only this server knows, if there is one."
  [token]
  (if token {(hashed token) {:name "ADMIN_TOKEN", :admin? true}} {}))

(defn may?
  "Whether `grant` allows to `:read` or `:write` the key `k`, or all keys with that prefix."
  [grant right k]
  (or (nil? grant)
      (:admin? grant)
      (boolean (some #(str/starts-with? k %) (get grant right)))))

(defn check
  "Rejects a request that `grant` does not allow."
  [grant right k]
  (when-not (may? grant right k)
    (request/refuse 403 "The token " (:name grant) " does not allow to " (name right) " \"" k "\".")))

(def ^:private open-to-all
  "What load balancers, supervisors, other servers and browsers ask without a token."
  #{"_alive" "_health" "_node" "" "_openapi.json" "_page/page.js" "_page/page.css"})

(defn- reads? [method]
  (contains? #{:get :head} method))

(defn- need
  "What the request for the decoded path `k` needs: nil, `:any`, `:admin`, `:later` if that is in its body, or `[right prefix]`."
  [k {:keys [request-method query-string uri]}]
  (let [place   (fn [] (str/join "/" (take 2 (request/segments uri)))) ; a queue or log, whatever is done with it
        listing (fn [] (get (request/parameters query-string ["prefix" "cursor" "limit" "values" "consistency" "after" "wait"]) "prefix" ""))
        reads?  (reads? request-method)]
    (cond (open-to-all k)                                     nil
          (contains? #{"metrics" "_cluster" "_explain" "_trends"} k) :any
          (not (str/starts-with? k "_"))                      [(if reads? :read :write) k]
          (= "_txn" k)                                        :later
          (= "_keys" k)                                       (if reads? [:read (listing)] :later)
          (= "_changes" k)                                    [:read (listing)]
          (re-find #"^_(?:queues|logs)/" k)                   [(if reads? :read :write) (place)]
          :else                                               :admin)))

(defn- bearer [headers]
  (second (re-matches #"(?i)bearer +(\S+) *" (get headers "authorization" ""))))

(defn- from-elsewhere?
  "Whether a browser sends the request for a page of another site, which could change everything on this machine."
  [{:keys [headers request-method]}]
  (and (not (reads? request-method))
       (contains? #{"cross-site" "same-site"} (get headers "sec-fetch-site"))))

(defn- unauthorized [sentence]
  (response/header (response/sentence 401 sentence) "WWW-Authenticate" "Bearer realm=\"quorate\""))

(defn- without-token
  "The refusal of a request without a token while there are none, or nil."
  [{:keys [anybody?]} {:keys [remote-addr]}]
  (when-not (or anybody? (nil? remote-addr) (address/loopback? (str/replace remote-addr #"^::ffff:" "")))
    (response/sentence 403 "There are no tokens yet, so only this server's own machine is served: make the first one there, with quorate token NAME --admin.")))

(defn entered
  "`{:grant g}` for a request for the decoded path `k` that may go on, otherwise `{:refusal response}`. `tokens` are the known [[grants]]; while they are
  `:unknown`, `{:wait? true}`. Without any notion of tokens, nil, everything may go on."
  [{:keys [tokens anybody?] :as context} k {:keys [headers] :as request}]
  (let [open?  (or (nil? tokens) (and anybody? (= {} tokens)))
        needed (when-not open? (need k request))
        token  (when needed (bearer headers))
        grant  (when token (get tokens (hashed token)))]
    (cond (nil? tokens)             {}
          (from-elsewhere? request) {:refusal (response/sentence 403 "Pages of other sites may not change anything here.")}
          (nil? needed)             {}
          (= :unknown tokens)       {:wait? true}
          (empty? tokens)           (if-let [refusal (without-token context request)] {:refusal refusal} {})
          (nil? token)              {:refusal (unauthorized "This needs a token: Authorization: Bearer TOKEN.")}
          (nil? grant)              {:refusal (unauthorized "There is no such token.")}
          (= :admin needed)         (if (:admin? grant)
                                      {:grant grant}
                                      {:refusal (response/sentence 403 (str "The token " (:name grant) " is not for administration."))})
          (keyword? needed)         {:grant grant}
          :else                     (do (check grant (first needed) (second needed))
                                        {:grant grant}))))

;; --- tokens by HTTP

(defn- token-key ^bytes [token-name]
  (request/key-bytes (str prefix token-name)))

(defn- prefixes [content part]
  (let [found (get content part [])]
    (when-not (and (vector? found) (every? string? found))
      (request/refuse 400 "\"" part "\" must be an array of texts, the beginnings of keys."))
    found))

(defn- wanted [octets]
  (let [content (json/read-object (values/body-text octets) #{"name" "read" "write" "admin"})
        token-name (get content "name")]
    (when-not (and (string? token-name) (re-matches #"[A-Za-z0-9._-]{1,100}" token-name))
      (request/refuse 400 "A token needs a \"name\" of 1 to 100 letters, digits and . _ -"))
    (when-not (boolean? (get content "admin" false))
      (request/refuse 400 "\"admin\" must be true or false, without quotes."))
    {:name token-name, :read (prefixes content "read"), :write (prefixes content "write"), :admin? (true? (get content "admin"))}))

(defn- fresh-token []
  (let [octets (byte-array token-bytes)]
    (.nextBytes (SecureRandom.) octets)
    (str "quorate_" (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) octets))))

(defn- create [{:keys [store tokens]} octets]
  (let [{:keys [admin?] :as grant} (wanted octets)
        token (fresh-token)
        k     (token-key (:name grant))]
    (cond (and (empty? tokens) (not admin?))
          (done (response/sentence 409 "The first token must be for administration, or nobody could make another."))

          (<= (long tokens-max) (count tokens))
          (done (response/sentence 409 (str "There are " tokens-max " tokens already; remove some.")))

          :else
          (then-compose (store/transact store {:if   [[:absent k]]
                                               :then [[:put k (.getBytes (pr-str (assoc (dissoc grant :name) :hash (hashed token))) StandardCharsets/UTF_8)]]
                                               :else []})
                        (fn [{:keys [succeeded?]}]
                          (done (if succeeded?
                                  (response/json 201 {:name (:name grant), :token token})
                                  (response/sentence 409 (str "There is a token " (:name grant) " already.")))))))))

(defn- remove-token [{:keys [store tokens]} token-name]
  (let [{:keys [admin?]} (first (filter #(= token-name (:name %)) (vals tokens)))]
    (if (and admin? (next tokens) (= 1 (count (filter :admin? (vals tokens)))))
      (done (response/sentence 409 "This is the last token for administration; make another one first."))
      (then-compose (store/transact store {:if [[:exists (token-key token-name)]], :then [[:delete (token-key token-name)]], :else []})
                    (fn [{:keys [succeeded?]}]
                      (done (if succeeded? (response/empty-body 204) (response/sentence 404 (str "There is no token " token-name ".")))))))))

(defn mine?
  "Whether the decoded path `k` is about tokens."
  [k]
  (or (= "_tokens" k) (str/starts-with? k prefix)))

(defn route
  "What to do with a request, as `quorate.ring.queues/route` has it."
  [{:keys [tokens] :as context} {:keys [uri request-method]}]
  (let [[_ token-name & more] (request/segments uri)]
    (cond (or more (nil? tokens))      nil
          token-name                   (routes/by-method {:delete {:answer #(remove-token context token-name)}} request-method)
          :else                        (routes/by-method {:get  {:answer #(done (response/json 200 {:tokens (sort-by :name (vals tokens))}))}
                                                          :post {:body #(create context %)}}
                                                         request-method))))
