(ns quorate.ring.store.hints
  "Points a client that found nothing to data under a similar name in another keyspace, if it may read that data.

  A candidate is `[keyspace what text]`, where `what` is `:key` or `:prefix`. Probes are local reads with a short
  timeout, so a missing hint proves nothing."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [complete-after done otherwise then then-compose]]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.ring.store.scans :as scans]))

(set! *warn-on-reflection* true)

(defn- plain-text
  "The name that the client's `text` stands for, without EDN syntax; nil if there is none."
  [{:keys [keyspace]} text]
  (if (and (= :edn keyspace) (seq text))
    (let [x (payloads/read-edn "key" text)]
      (cond (string? x) x
            (ident? x)  (str (symbol x))))
    text))

(defn- as-edn
  "Tags are excluded, because encoding a java.time value may block."
  [text]
  (cond (re-matches #"[:\[0-9\"][^#\p{Cntrl}]{0,200}" text)      text
        (re-matches #"[a-zA-Z][\w.?!*+-]*(?:/[\w.?!*+-]+)?" text) (str ":" text)))

(defn- candidates [{:keys [keyspace] :as context} what text]
  (when-let [plain (plain-text context text)]
    (let [edn (if (empty? plain) "" (as-edn plain))]
      (remove #{[keyspace what text]}
              (concat [[nil what plain] [:text what plain]]
                      (when edn [[:edn what edn]])
                      ;; The entries of a map or set. Misses of raw keys are too frequent for two more reads.
                      (when (and (seq edn) (or keyspace (= :prefix what)))
                        [[:edn :prefix (str "[" edn "]")] [:edn :prefix (pr-str [plain])]]))))))

(defn- exists? [context [keyspace what text]]
  (let [context (assoc context :keyspace keyspace, :store (store/view (:store context) keyspace nil))
        k       ((if (= :key what) keyspaces/key-bytes keyspaces/prefix-bytes) context text)]
    (cond (or (keyspaces/reserved? context k) (not (keyspaces/may? context :read k))) (done false)
          (= :key what) (store/fetch (:store context) k :local)
          :else         (scans/any-key? context k))))

(defn- sentence [given [keyspace what text]]
  (str (cond (= :key what) (if (= given text) "It exists" (str "The key " text " exists"))
             (empty? text) "There are keys"
             :else         (str "There are keys under " (if (= given text) "this prefix" (str "the prefix " text))))
       " with ?keys=" (name (or keyspace :raw)) "."))

(defn- first-hint [context given [candidate & more]]
  (if candidate
    (-> (then-compose (done candidate) #(exists? context %))
        ;; A guess need not be valid EDN, and its partition may be down.
        (otherwise #(do (log/debug "Skipping a hint:" (ex-message %)) false))
        (then-compose #(if % (done (sentence given candidate)) (first-hint context given more))))
    (done nil)))

(defn hint
  "A future of a sentence, or of nil, for a request that found nothing under the `:key` or `:prefix` `text`."
  [{:keys [command-timeout-ms] :as context} request what text]
  (if (keyspaces/typed-allowed? context request)
    (complete-after (first-hint context text (candidates context what text)) nil (quot (long command-timeout-ms) 10))
    (done nil)))

(defn no-such-key
  "A future of the 404 for the key `text`."
  [context request text]
  (then (hint context request :key text)
        #(response/sentence 404 (str/join " " (remove nil? ["There is no such key." %])))))
