(ns quorate.ring.api.tokens
  "Creates, lists and revokes tokens, below `/_tokens`. A change is decided on a linearizable read and written under
  guards that keep the decision true, so concurrent changes can neither open a cluster nor leave it without an admin."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [complete-after done then then-compose]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.ring.access :as access]
            [quorate.ring.access.audit :as audit]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.json :as json]
            [quorate.ring.store :as store]
            [quorate.spi.grants :as grants]
            [quorate.spi.tokens :as tokens])
  (:import (java.security SecureRandom)
           (java.util Arrays Base64)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private drift-ms "Allows for clocks that run at different speeds." 50)
(def ^:private token-bytes 32)
(def ^:private tokens-max 1000)
(def ^:private attempts-max 16)

(def ^:private version-key
  "Written by every change, so that one guard covers the whole set. A scan finds it first, before the tokens."
  (request/key-bytes "_tokens"))

(defn- scan-all [scan opts]
  (then-compose (scan version-key opts)
                (fn [{:keys [next] :as page}]
                  (if next
                    (then (scan-all scan {:after next}) #(update page :entries into (:entries %)))
                    (done page)))))

(defn stored
  "A future of the `:grants` that `(scan prefix opts)` finds, its `:revision`, and a guard that they are `:unchanged`."
  ^CompletableFuture [scan]
  (-> (done nil)
      (then-compose (fn [_] (scan-all scan {})))
      (then (fn [{:keys [revision entries]}]
              (let [version (first (filter #(Arrays/equals ^bytes version-key ^bytes (:key %)) entries))
                    token?  #(str/starts-with? (String. ^bytes (:key %) "UTF-8") tokens/prefix)]
                {:revision  revision
                 :grants    (tokens/grants (filter token? entries))
                 :unchanged (if version [:mod-revision version-key (:mod-revision version)] [:absent version-key])})))))

(defn- token-key ^bytes [token-name]
  (request/key-bytes (str tokens/prefix token-name)))

(defn- typed
  "A typed name or prefix is a string unless it looks like EDN."
  [text]
  (if (re-find #"^(?:[:\[\"#]|nil\z)" text) (payloads/read-edn "grant" text) text))

(defn- list-in [content {:keys [field typed?] kind :key}]
  (let [found (get content field [])]
    (when-not (and (vector? found) (every? string? found))
      (request/refuse 400 "\"" field "\" must be an array of key prefixes or names, as strings."))
    [kind (cond->> found typed? (mapv typed))]))

(defn- flag-in [content {:keys [field] kind :key}]
  (when-not (boolean? (get content field false))
    (request/refuse 400 "\"" field "\" must be true or false, without quotes."))
  [kind (true? (get content field))])

(defn- wanted [octets]
  (let [fields     (into #{"name"} (map :field) (concat grants/flags grants/lists))
        content    (json/read-object (values/body-text octets) fields)
        token-name (get content "name")]
    (when-not (and (string? token-name) (re-matches #"[A-Za-z0-9._-]{1,100}" token-name))
      (request/refuse 400 "A token needs a \"name\" of 1 to 100 letters, digits and . _ -"))
    (-> {:name token-name}
        (into (map #(flag-in content %)) grants/flags)
        (into (map #(list-in content %)) grants/lists))))

(defn- record ^String [grant token]
  (try
    (tokens/record (assoc (dissoc grant :name) :token token))
    (catch clojure.lang.ExceptionInfo e
      (request/refuse 400 (ex-message e)))))

(defn- fresh-token []
  (let [octets (byte-array token-bytes)]
    (.nextBytes (SecureRandom.) octets)
    (str "quorate_" (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) octets))))

(defn- after-leases
  "A future of `answer` once no server can rely on the previous tokens."
  [answer]
  (complete-after (CompletableFuture.) answer (+ (long tokens/lease-ms) (long drift-ms))))

(defn- named [grants token-name]
  (first (filter #(= token-name (:name %)) (vals grants))))

(defn- still-there [grant]
  [:mod-revision (tokens/stored-key grant) (tokens/revision grant)])

(defn- change!
  "A future of the response to a change. `(plan stored)` refuses it, or returns its `:guards`, its `:write`, and
  `:finish`, which returns that future. The caller must still have access when the change commits."
  [{:keys [store] caller :grant :as context} plan attempts]
  (then-compose
   (stored (partial store/scan store))
   (fn [{:keys [grants unchanged] :as found}]
     (let [revision (tokens/revision caller)
           own      (named grants (:name caller))]
       (cond (and (nil? caller) (seq grants))
             (done access/token-missing)

             (and revision (not= revision (tokens/revision own)))
             (done access/token-unknown)

             (zero? (long attempts))
             (done (response/unavailable "Other clients keep changing the tokens; nothing was written. Try again."))

             :else
             (let [{:keys [guards write finish]} (plan found)]
               (then-compose (store/transact store {:if   (cond-> guards
                                                            (nil? caller) (conj unchanged)
                                                            revision      (conj (still-there own)))
                                                    :then [write [:put version-key (byte-array 0)]]
                                                    :else []})
                             #(if (:succeeded? %) (finish) (change! context plan (dec (long attempts)))))))))))

(defn- creation [caller {token-name :name :as grant} {:keys [grants]}]
  (cond (not (or caller (:admin? grant)))
        (request/refuse 409 "The first token must be an admin token, so that it can create others.")

        (named grants token-name)
        (request/refuse 409 "A token named " token-name " already exists.")

        (<= (long tokens-max) (count grants))
        (request/refuse 409 "The limit of " tokens-max " tokens is reached; revoke some."))
  (let [token  (fresh-token)
        value  (.getBytes (record grant token) "UTF-8")
        [made] (vals (tokens/grants [{:key (token-key token-name), :value value}]))
        answer (response/json 201 (assoc (select-keys made [:allows :warnings]) :name token-name, :token token))]
    {:guards [[:absent (token-key token-name)]]
     :write  [:put (token-key token-name) value]
     :finish #(after-leases answer)}))

(defn- revocation [{:keys [tokens] caller :grant} token-name force? {:keys [grants unchanged]}]
  (let [target (or (named grants token-name) (request/refuse 404 "There is no token " token-name "."))
        others (remove #{target} (vals grants))
        admin  (first (filter :admin? (concat others (remove tokens/revision (vals tokens)))))
        ;; The caller's own token is guarded, so an admin remains whatever else changes.
        safe?  (and (tokens/revision caller) (not= token-name (:name caller)))]
    (cond (and (empty? others) (not force?))
          (request/refuse 409 "This is the last token, and without one the cluster serves anonymous clients; "
                          "create another one first, or add ?force=true.")

          (and (seq others) (:admin? target) (nil? admin))
          (request/refuse 409 "This is the last admin token; create another one first."))
    {:guards (cond-> [(still-there target)] (not safe?) (conj unchanged))
     :write  [:delete (tokens/stored-key target)]
     :finish (fn []
               (log-queue/later
                (if (empty? others)
                  (log/warn (str "The last token, " token-name ", was revoked by force: servers without ADMIN_TOKEN "
                                 "now serve anonymous clients. To protect the cluster, run quorate token NAME "
                                 "--admin."))
                  (log/info (str "The token " token-name " was revoked by " (:name caller) "."))))
               (after-leases (response/empty-body 204)))}))

(defn listing
  "A future of the response with all tokens, without their secrets."
  [{:keys [store tokens]} _]
  (then (stored (partial store/scan store))
        (fn [{:keys [grants]}]
          (response/json 200 {:tokens (->> (concat (vals grants) (remove tokens/revision (vals tokens)))
                                           (map tokens/public)
                                           (sort-by :name))}))))

(defn create!
  "A future of the response with a new token."
  [{:keys [grant] :as context} {:keys [octets]}]
  (let [{token-name :name, :keys [admin?] :as wanted} (wanted octets)]
    (audit/note! context :target token-name)
    (audit/note! context :parameters {"admin" (str admin?)})
    (change! context (partial creation grant wanted) attempts-max)))

(defn revoke!
  "A future of the response to a token's revocation."
  [context {:keys [path-params query-string]}]
  (change! context (partial revocation context (:name path-params) (request/force? query-string)) attempts-max))

(defn check-enabled
  "Returns `context`, unless its handler was built without tokens."
  [context _]
  (if (:tokens context) context (request/refuse 404 (:sentence response/no-such-path))))
