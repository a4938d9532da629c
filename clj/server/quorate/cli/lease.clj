(ns quorate.cli.lease
  "Keeps a lock ticket alive from a background thread, on whichever server responds.

  A lease's `:state` is an atom of `:token` once the lock is held, `:lost?`, the last `:problem`, and `:renewed-ms`:
  when the last successful request was sent. The ticket cannot expire within one TTL of that time."
  (:require [quorate.cli.requests :as requests]
            [quorate.ring.json :as json]
            [quorate.tools.answers :refer [stop]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(def ^:private ^:const retry-ms 200)

(defn now-ms
  "A monotonic time."
  ^long []
  (quot (System/nanoTime) 1000000))

(defn used
  "How much of the TTL has passed since the last renewal, as a fraction."
  ^double [{:keys [state ttl-ms]}]
  (/ (double (- (now-ms) (long (:renewed-ms @state)))) (double ttl-ms)))

(defn- exchange
  "Returns the response's `:status` with its JSON `:fields` or a `:problem`, and `:sent-ms`."
  [credentials server method path timeout-ms]
  (let [sent-ms (now-ms)
        {:keys [status error type] :as answer}
        (http/ask server method path {:wait-ms timeout-ms, :credentials credentials})]
    (try
      (merge {:status status, :sent-ms sent-ms}
             (cond (or error (<= 300 (long status))) {:problem (requests/sentence (assoc answer :server server))}
                   (= "application/json" type)       {:fields (json/read (http/text answer))}
                   :else                             {:problem (str server " is not a compatible Quorate server.")}))
      (catch clojure.lang.ExceptionInfo e {:problem (ex-message e)}))))

(defn- unavailable? [{:keys [status]}]
  (or (nil? status) (<= 500 (long status))))

(defn- rotated [servers]
  (conj (subvec servers 1) (first servers)))

(defn- first-response
  "Tries each server once. The result has the `:servers`, beginning with the one that responded."
  [credentials servers method path timeout-ms]
  (loop [servers servers, left (dec (count servers))]
    (let [result (exchange credentials (first servers) method path timeout-ms)]
      (if (and (unavailable? result) (pos? left))
        (recur (rotated servers) (dec left))
        (assoc result :servers servers)))))

(defn- record [state {:keys [status fields problem sent-ms]}]
  (cond fields         (assoc state :renewed-ms sent-ms, :token (fields "token"), :problem nil)
        (= 410 status) (assoc state :lost? true, :problem problem)
        :else          (-> state (assoc :problem problem) (update :servers rotated))))

(defn- keep-alive! [{:keys [state path ttl-ms closed credentials]}]
  (let [period-ms (quot (long ttl-ms) 5)]
    (loop []
      (let [{:keys [token problem renewed-ms lost? servers]} @state
            pause-ms (cond problem retry-ms, token (- (+ (long renewed-ms) period-ms) (now-ms)), :else 0)
            wait     (if (or token problem) 0 (-> (quot period-ms 1000) (max 1) (min 20)))]
        (when-not (or lost? (deref closed pause-ms false))
          (swap! state record
                 (exchange credentials (first servers) "PUT" (str path "?wait=" wait) (+ (* 1000 wait) period-ms)))
          (recur))))))

(defn open
  "Joins the wait queue of a lock, with more query `parameters`. Ends the command if no server accepts that."
  [servers lock-name ttl parameters & [credentials]]
  (let [lock-path (str "/_locks/" (http/escaped lock-name))
        target    (http/target lock-path (assoc parameters "ttl" ttl, "id" (random-uuid)))
        ttl-ms    (* 1000 (long ttl))
        {:keys [fields problem] :as result} (first-response credentials servers "POST" target (min ttl-ms 30000))
        ticket    (or (get fields "ticket") (stop (if (unavailable? result) 3 1) problem))
        lease     {:ticket ticket, :path (str lock-path "/" ticket), :ttl-ms ttl-ms, :closed (promise)
                   :state  (atom (record (select-keys result [:servers]) result)), :credentials credentials}]
    (doto (Thread. ^Runnable #(keep-alive! lease) "quorate-lock-keepalive")
      (.setDaemon true)
      .start)
    lease))

(defn close!
  "Stops renewing and releases the ticket. Returns nil, or the reason why it could not be released."
  [{:keys [state path ttl-ms closed credentials]}]
  (deliver closed true)
  (let [{:keys [status problem]} (first-response credentials (:servers @state) "DELETE" path (min (long ttl-ms) 10000))]
    (when-not (contains? #{204 410} status)
      problem)))
