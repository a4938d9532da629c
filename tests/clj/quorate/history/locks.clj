(ns quorate.history.locks
  "Processes take turns to increment an atom under one java.util.concurrent.locks.Lock."
  (:require [quorate.data :as d]
            [quorate.history.bank :as bank]
            [quorate.history.world :as w]
            [quorate.locks :as locks])
  (:import (java.util.concurrent TimeUnit)
           (java.util.concurrent.locks Lock)
           (quorate.java FencedLock)))

(set! *warn-on-reflection* true)

(def ^:private contested :contested)

(def flavours [:clojure :java :clojure-fenced :java-fenced])

(defn- lock-of ^Lock [{:keys [store]} flavour lock-name]
  (case flavour
    :clojure        (locks/lock store lock-name)
    :clojure-fenced (locks/fenced-lock store lock-name)
    :java           (.lock (bank/java-store store) (pr-str lock-name))
    :java-fenced    (.fencedLock (bank/java-store store) (pr-str lock-name))))

(defn- token
  "This thread's fencing token. All Lock objects of one name share their holds."
  [process lock]
  (if (instance? FencedLock lock)
    (.getFence ^FencedLock lock)
    (:token (locks/current-grant (lock-of process :clojure contested)))))

(defn hold!
  "Tries to lock for `wait-ms`. If that succeeds, reads the guarded atom, increments it, calls `f` and unlocks. Records
  and returns the hold, or nil."
  [world {:keys [guarded] :as process} flavour wait-ms f]
  (let [lock (lock-of process flavour contested)]
    (when (:value (w/attempt world :try-lock #(.tryLock lock wait-ms TimeUnit/MILLISECONDS)))
      (let [acquired  (w/now world)
            seen      @guarded
            token     (:value (w/attempt world :token #(token process lock)))
            written   (:value (w/attempt world :guarded-write #(swap! guarded inc)))
            _         (f)
            releasing (w/now world)
            unlocked  (w/attempt world :unlock #(.unlock lock))
            hold      {:process (:id process), :name (:name process), :role (:role process), :flavour flavour
                       :token token, :acquired acquired, :releasing releasing, :released (w/now world)
                       :seen seen, :written written, :unlock-error (:error unlocked)}]
        (swap! (:holds world) conj hold)
        hold))))

(defn take-turn! [world random process]
  (hold! world process (bank/pick random flavours) 300 (fn [])))

(def ^:private prompt-ns "unlock() and tryLock() may give up on a slow cluster, but not this soon." 800000000)

(defn hand-over!
  "Unlocks on `from`, after which tryLock() must succeed on `to`. Returns whether it did, or nil if it cannot tell."
  [world from to flavour]
  (let [lock-name (str (random-uuid))
        first-one (lock-of from flavour lock-name)
        next-one  (lock-of to flavour lock-name)]
    (:value (w/attempt world :handover
                       #(when (.tryLock first-one w/patience-ms TimeUnit/MILLISECONDS)
                          (let [began (w/now world)]
                            (.unlock first-one)
                            (cond
                              (.tryLock next-one)                   (do (.unlock next-one) true)
                              (< (- (w/now world) began) prompt-ns) false)))))))

(defn released-grant
  "Acquires the lock `lock-name`, and returns its grant once the release has been committed."
  [store lock-name]
  (let [grant   (locks/acquire!! store lock-name {:timeout-ms w/patience-ms})
        release (locks/release! grant)]
    (w/await! "a release" #(future-done? release))
    @release
    grant))

(defn check-fence!
  "A body that only reads, or throws, must not get past the fence of `grant`, which is no longer held."
  [world {:keys [store guarded]} grant]
  (doseq [body [#(deref guarded) #(throw (ex-info "Refused." {:error :locks/timeout, :seen @guarded}))]]
    (let [outcome (w/await! "the outcome of a fenced transaction"
                            (fn []
                              (let [found (w/attempt world :fence #(d/dosync [store {:while grant}] (body)))]
                                (when-not (#{:raft/unavailable :raft/command-timeout} (:error found)) found))))]
      (w/check! world (= :locks/lost (:error outcome)) :fence-ignored outcome))))

;; ------------------------------------------------------------------------------------------------------ checking

(defn- lost-fn
  "Tells whether a holder was told of its loss, by :error-fn or when it asked for its token, or was being stopped."
  [reports]
  (let [reported (set (for [{:keys [where token key]} reports :when (= [:lock-lost contested] [where key])] token))
        ended    (into {} (map (juxt :ended :at)) (filter :ended reports))]
    (fn [{:keys [process token released]}]
      (or (nil? token) (contains? reported token) (< (ended process Long/MAX_VALUE) released)))))

(defn kept
  "The holds that were not lost, in order."
  [holds reports]
  (sort-by :acquired (remove (lost-fn reports) holds)))

(defn overtaken
  "The holds that had not ended when one with a greater token began."
  [holds]
  (let [newest-first (sort-by :token > (filter :token holds))]
    (for [[hold next-began] (map vector newest-first (reductions min Long/MAX_VALUE (map :acquired newest-first)))
          :when (< next-began (:releasing hold))]
      hold)))

(defn violations [holds reports]
  (let [kept (kept holds reports)]
    (concat (for [hold (remove (lost-fn reports) (overtaken holds))]
              {:violation :loss-not-reported, :hold hold})
            (for [hold (overtaken holds) :when (not (:unlock-error hold))]
              {:violation :unlock-ignored-a-loss, :hold hold})
            (for [[earlier later] (partition 2 1 kept)
                  :when (or (< (:acquired later) (:releasing earlier)) (<= (:token later) (:token earlier)))]
              {:violation :holders-out-of-order, :holds [earlier later]})
            (for [[hold written] (map vector kept (reductions max 0 (map #(or (:written %) 0) kept)))
                  :when (< (:seen hold) written)]
              {:violation :previous-holders-write-missed, :hold hold, :written written}))))
