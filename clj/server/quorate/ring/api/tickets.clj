(ns quorate.ring.api.tickets
  "A ticket identifies one holder or waiter of a lock: `TOKEN.UUID.NAME`, where NAME is EDN in URL-safe base64. The
  UUID is random, and HTTP reveals it only to the client that acquired the lock."
  (:require [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.store.names :as names])
  (:import (java.util Base64)))

(set! *warn-on-reflection* true)

(defn ticket
  "The ticket for a lease, whose lock is named by `:edn`."
  [{:keys [token id edn]}]
  (str token "." id "." (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) (request/key-bytes edn))))

(defn- decoded [^String text]
  (try (values/text-of (.decode (Base64/getUrlDecoder) text))
       (catch IllegalArgumentException _ nil)))

(defn redeem
  "The inverse of [[ticket]], with the lock's `:name`. Rejects a client that may not use that lock."
  [context text]
  (let [[_ token id encoded] (re-matches #"([0-9]{1,19})\.([0-9a-f-]{36})\.([\w-]+)" text)
        lease                (when token {:token (parse-long token), :id (parse-uuid id), :edn (decoded encoded)})]
    (when-not (and lease (every? some? (vals lease)))
      (request/refuse 400 "Invalid ticket; use the ticket field that POST /_locks/NAME returned."))
    (assoc lease :name (names/check context :write :locks (payloads/read-edn "ticket" (:edn lease))))))
