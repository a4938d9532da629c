(ns quorate.ring.access
  "Authorization. The cluster stores hashed tokens; while there are none, local clients have full access.

  The engine decides what a token allows; see `quorate.spi.tokens` for *grants*. Here, nil stands for everything."
  (:require [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.common.header-text :as header-text]
            [quorate.ring.access.sites :as sites]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.spi.tokens :as tokens]))

(set! *warn-on-reflection* true)

(def hashed "The hash under which a token is stored." tokens/hashed)
(def grants "The tokens of the `entries` of a scan, by hash." tokens/grants)

(defn- undecodable? [token]
  (str/includes? token "\uFFFD"))

(defn- guessable?
  "The JVM replaces bytes that it cannot decode, so only the rest of such a token is secret."
  [token]
  (and (undecodable? token) (< (count (str/replace token "\uFFFD" "")) 16)))

(defn admin-secret
  "The secret that both ports accept for the configured admin `token`: one that nobody knows, if that is guessable."
  [token]
  (if (guessable? token) (str (random-uuid)) token))

(defn administrator
  "The [[grants]] with one for the token that only this server knows, if there is one."
  [token]
  (if token {(hashed (admin-secret token)) {:name "ADMIN_TOKEN", :admin? true}} {}))

(defn token-warning
  "A warning if some clients cannot send the admin `token`, otherwise nil. It never quotes the token."
  [token]
  (cond (nil? token) nil

        (undecodable? token)
        (str "The admin token has bytes that are invalid in the charset of its file or of this process's locale, so "
             (if (guessable? token) "clients" "HTTP clients")
             " cannot use it; choose an ASCII token, or use UTF-8 and set LC_ALL=C.UTF-8.")

        (re-find #"[^!-~]" token)
        (str "The admin token has characters other than printable ASCII, which some HTTP clients and proxies cannot "
             "send; prefer an ASCII token. This server accepts it in UTF-8 and Latin-1.")))

(defn- unrestricted? [grant]
  (or (nil? grant) (boolean (:admin? grant))))

(defn may?
  "Whether `grant` allows to `:read` or `:write` the raw key `k`, a string, or all keys with that prefix."
  [grant right ^String k]
  (or (unrestricted? grant) (tokens/allows-raw-key? grant right (.getBytes k "UTF-8"))))

(defn may-typed?
  "Like [[may?]] for the `stored` bytes of a key or prefix, which begin with its keyspace."
  [grant right stored]
  (or (unrestricted? grant) (tokens/allows-key? grant right stored)))

(defn may-use?
  "Whether `grant` allows `action` on one of the `kind` :locks, :queues or :logs; see [[tokens/allows-object?]]."
  [grant action kind object-name]
  (or (unrestricted? grant) (tokens/allows-object? grant action kind object-name)))

(defn refuse
  "Rejects a request for `action` on what the words in `subject` name."
  [grant action & subject]
  (apply request/refuse 403 "The token " (:name grant) " is not allowed to "
         (if (#{:read :inspect} action) "read " "write ") subject))

(defn missing-role
  "The option of `quorate token` that allows `action` on a queue or log, if `grant` has other roles in that `kind`."
  [grant action kind]
  (when (some #(seq (get grant (keyword (str % "-" (name kind))))) ["produce" "consume" "administer"])
    (str "--" (case action, (:read :inspect) "consume", :write "administer", (name action))
         (case kind :queues "-queue", :logs "-log"))))

(defn check
  "Rejects a request that `grant` does not allow. `subject` is a raw key or prefix, or `[kind name]` of a queue or log."
  [grant action subject]
  (if (string? subject)
    (when-not (may? grant action subject)
      (refuse grant action "\"" subject "\"."))
    (let [[kind object-name] subject]
      (when-not (may-use? grant action kind object-name)
        (refuse grant action "\"_" (name kind) "/" object-name "\""
                (some->> (missing-role grant action kind) (str "; it needs ")) ".")))))

(defn right
  "The action that `request` takes on its key, lock, queue or log."
  [request]
  (:right (:route request)))

(defn described
  "`who`, followed by what this server knows of the client, for the listings of jobs and locks."
  [who grant request]
  (let [known (remove nil? [(some->> (:name grant) (str "token ")) (some->> (request/peer request) (str "from "))])]
    (str who (when (seq known) (str " (" (str/join ", " known) ")")))))

(defn- bearer [headers]
  (second (re-matches #"(?i)bearer +(\S+) *" (get headers "authorization" ""))))

(defn- grant-of
  "The grant for a `token` in Latin-1 or UTF-8. Only hashes are compared, so timing reveals nothing about a secret."
  [grants token]
  (or (get grants (hashed token))
      (get grants (hashed (header-text/decode token)))))

(defn- unauthorized [sentence]
  (response/header (response/sentence 401 sentence) "WWW-Authenticate" "Bearer realm=\"quorate\""))

(def token-missing "The response to an anonymous request."
  (unauthorized "Authentication required: send Authorization: Bearer TOKEN."))
(def token-unknown
  "The response to a wrong or revoked token."
  (unauthorized "The token is invalid or has been revoked."))

(defn proxy-header
  "The name of a header that marks a request as proxied, or nil. Its address cannot be trusted then: a reverse proxy on
  this machine makes every client look local, and middleware may have copied a forged header."
  [headers]
  (cond (contains? headers "forwarded")       "Forwarded"
        (contains? headers "x-forwarded-for") "X-Forwarded-For"
        (contains? headers "x-real-ip")       "X-Real-IP"
        (contains? headers "via")             "Via"))

(defn- why-not-anonymous [{:keys [allow-local?]} {:keys [headers]}]
  (if-let [header (when allow-local? (proxy-header headers))]
    (str "the " header " header marks this request as proxied; connect directly, or set :admin-token and send it.")
    (if allow-local?
      "only clients on loopback may connect anonymously; set :admin-token and send it."
      "anonymous access is off; set :admin-token, or :allow-local? for direct connections from this machine.")))

(defn anonymous-client?
  "Whether the client's address lets it in without a token while there are none."
  [{:keys [anybody?]} {:keys [remote-addr]}]
  (or anybody? (nil? remote-addr) (= "127.0.0.1" remote-addr)
      (address/loopback? (str/replace remote-addr #"^::ffff:" ""))))

(defn- without-token
  "The refusal of a request without a token while there are none, or nil."
  [{:keys [sites embedded?] :as context} request]
  (if (anonymous-client? context request)
    (sites/host-refusal sites request)
    (response/sentence 403 (if embedded?
                             (str "There are no tokens yet, and " (why-not-anonymous context request))
                             (str "There are no tokens yet, so only clients on this server's own machine are served; "
                                  "create the first one there with quorate token NAME --admin.")))))

(defn- with-token [{:keys [notes]} grant {:keys [route keyspace] :as request}]
  ;; For `quorate.ring.access.audit`, which also names the token of a refused request.
  (some-> notes (swap! assoc :token (:name grant)))
  (let [{needed :right, :keys [subject]} route]
    (when (and subject (not keyspace))
      (check grant (right request) (subject request)))
    (if (and (= :admin needed) (not (:admin? grant)))
      {:refusal (response/sentence 403 (str "The token " (:name grant) " is not an admin token."))}
      {:grant grant})))

(defn decide
  "`{:grant g}` for a request with a `:route` that may go on, otherwise `{:refusal response}`. `tokens` are the
  known [[grants]]; while they are `:unknown`, only `own-tokens` admit, and others get `{:wait? true}`. Without any
  notion of tokens, nil, everything may go on."
  [{:keys [tokens own-tokens sites] :as context} {:keys [headers route] :as request}]
  ;; Another site cannot attach a token, so Origin matters only where none is needed.
  (let [elsewhere (when tokens
                    (sites/origin-refusal sites (cond-> request (not= {} tokens) (update :headers dissoc "origin"))))
        unknown?  (= :unknown tokens)]
    (cond elsewhere                                     {:refusal elsewhere}
          (or (nil? tokens) (= :public (:right route))) {}
          (= {} tokens)                                 {:refusal (without-token context request)}
          :else (let [token (bearer headers)
                      grant (when token (grant-of (if unknown? own-tokens tokens) token))]
                  (cond grant    (with-token context grant request)
                        unknown? {:wait? true}
                        :else    {:refusal (if token token-unknown token-missing)})))))
