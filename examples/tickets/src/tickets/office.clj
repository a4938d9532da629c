(ns tickets.office
  "The rules of a box office, as pure functions. A seat is free, then `:held` for a customer, `:paying`, and `:sold`.

  Every entry can be repeated safely, so a client may retry after a timeout.")

(def seat-count 200000)
(def price 40)
(def hold-ms-max (* 10 60 1000))

(def initial-state
  {:seats     {}            ; from the number of a taken seat to {:status :customer :until}
   :deadlines (sorted-set)  ; [until seat] of each hold
   :outbox    (sorted-map)  ; from the index of a purchase to its payment, until the provider has answered
   :sold      0})

(defn- release [state seat]
  (-> state
      (update :deadlines disj [(get-in state [:seats seat :until]) seat])
      (update :seats dissoc seat)))

(defn due
  "The seats whose holds have run out at `now`."
  [state now]
  (map second (take-while #(<= (first %) now) (:deadlines state))))

(defn- hold [state {:keys [seat customer for-ms] :or {for-ms hold-ms-max}} now]
  (let [taken (get-in state [:seats seat])]
    (cond
      (not (and (int? seat) (<= 1 seat seat-count))) [state {:refused :no-such-seat}]
      (not (and (string? customer) (pos-int? for-ms))) [state {:refused :invalid}]
      (= customer (:customer taken)) [state taken]
      taken [state {:refused :taken}]
      :else (let [held {:status :held, :customer customer, :until (+ now (min for-ms hold-ms-max))}]
              [(-> state (assoc-in [:seats seat] held) (update :deadlines conj [(:until held) seat]))
               held]))))

(defn- buy [state {:keys [seat customer]} index]
  (let [taken  (get-in state [:seats seat])
        paying {:status :paying, :customer customer}]
    (cond
      (or (nil? taken) (not= customer (:customer taken))) [state {:refused :not-held}]
      (not= :held (:status taken)) [state taken]
      :else [(-> (release state seat)
                 (assoc-in [:seats seat] paying)
                 (assoc-in [:outbox index] {:seat seat, :customer customer, :amount price}))
             paying])))

(defn- settle [state {:keys [payment approved?]}]
  (if-let [{:keys [seat]} (get-in state [:outbox payment])]
    (let [state (update state :outbox dissoc payment)]
      (if approved?
        (-> state (assoc-in [:seats seat :status] :sold) (update :sold inc))
        (update state :seats dissoc seat)))
    state))

(defn apply-entry
  "The reducer. Each entry first ends the holds that have run out, so no decision depends on a punctual `:tick`."
  [state entry {:keys [index time-ms]}]
  (let [state (reduce release state (due state time-ms))]
    (case (:op entry)
      :hold   (hold state entry time-ms)
      :buy    (buy state entry index)
      :settle [(settle state entry) nil]
      :tick   [state nil]
      [state {:refused :unknown-operation}])))

(defn answer
  "The `:query`. It runs beside the reducer, so even the search of all seats holds up no booking."
  [{:keys [seats deadlines outbox sold]} {:keys [ask seat customer]} _ctx]
  (case ask
    :seat     (get seats seat {:status :free})
    :seats-of (vec (sort (for [[number taken] seats :when (= customer (:customer taken))] number)))
    :totals   {:free (- seat-count (count seats)), :held (count deadlines), :paying (count outbox), :sold sold}
    {:refused :unknown-query}))

(def machine
  "The state machine's part of a node's configuration."
  {:reducer apply-entry, :query answer, :initial-state initial-state})
