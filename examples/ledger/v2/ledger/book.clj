(ns ledger.book
  "Version 2 of the ledger: payments cost a fee, which can be refunded. Amounts are in cents.

  Until the cluster has switched to version 2, this code must give the same states and results as version 1.")

;; `fees` is nil at version 1. Servers ignore a record's nil fields when they compare their states.
(defrecord Account [balance fees])

(defn- credit [{:keys [fee] :as book} id amount]
  (update-in book [:accounts id] (fnil update (->Account 0 (when fee 0))) :balance + amount))

(defn- deposit [book {:keys [to amount]}]
  (if (pos-int? amount)
    [(credit book to amount) :ok]
    [book :invalid-amount]))

(defn- charge [book id fee]
  (-> book (credit id (- fee)) (update-in [:accounts id :fees] + fee)))

(defn- pay [book {:keys [from to amount]} version]
  (let [fee (when (>= version 2) (:fee book))]
    (cond
      (not (pos-int? amount))                                             [book :invalid-amount]
      (< (- (get-in book [:accounts from :balance] 0) (or fee 0)) amount) [book :insufficient-funds]
      :else
      (let [book    (-> book (credit from (- amount)) (credit to amount) (update :payments inc))
            receipt {:receipt (:payments book)}]
        (if fee
          [(charge book from fee) (assoc receipt :fee fee)]
          [book receipt])))))

(defn- refund-fees [book {:keys [to]}]
  (if-let [fees (get-in book [:accounts to :fees])]
    [(charge book to (- fees)) {:refunded fees}]
    [book :unknown-account]))

(defn- apply-entry [book entry {:keys [machine-version]}]
  (case (:op entry)
    :deposit     (deposit book entry)
    :pay         (pay book entry machine-version)
    :refund-fees (if (>= machine-version 2)
                   (refund-fees book entry)
                   [book :unknown-operation])
    [book :unknown-operation]))

(defn- migrate [book to]
  (case (long to)
    2 (-> book
          (assoc :fee 1)
          (update :accounts update-vals #(assoc % :fees 0)))))

(def machine
  "The state machine's part of a node's configuration. A new cluster starts at version 2, without migrating."
  {:machine-version 2
   :initial-state   {:accounts {}, :payments 0, :fee 1}
   :reducer         apply-entry
   :migrate         migrate})
