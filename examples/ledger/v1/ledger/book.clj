(ns ledger.book
  "Version 1 of the ledger: deposits, and payments between accounts. Amounts are in cents.")

(defrecord Account [balance])

(defn- credit [book id amount]
  (update-in book [:accounts id] (fnil update (->Account 0)) :balance + amount))

(defn- deposit [book {:keys [to amount]}]
  (if (pos-int? amount)
    [(credit book to amount) :ok]
    [book :invalid-amount]))

(defn- pay [book {:keys [from to amount]}]
  (cond
    (not (pos-int? amount))                              [book :invalid-amount]
    (< (get-in book [:accounts from :balance] 0) amount) [book :insufficient-funds]
    :else
    (let [book (-> book (credit from (- amount)) (credit to amount) (update :payments inc))]
      [book {:receipt (:payments book)}])))

(defn- apply-entry [book entry _ctx]
  (case (:op entry)
    :deposit (deposit book entry)
    :pay     (pay book entry)
    [book :unknown-operation]))

(def machine
  "The state machine's part of a node's configuration."
  {:initial-state {:accounts {}, :payments 0}
   :reducer       apply-entry})
