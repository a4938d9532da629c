(ns quorate.queues.dispatch-test
  "The decisions of a queue's dispatcher. A row is a state, an event, what changes in the state, and the effects."
  (:require [clojure.test :refer [are deftest]]
            [quorate.impl.queues.consuming.dispatch :as dispatch]))

(set! *warn-on-reflection* true)

(defn- outcome
  "`[changes effects]` of `event` for a running dispatcher with the `given` keys. False and nil count as equal."
  [given event]
  (let [before            (merge dispatch/initial {:phase :running} given)
        [after & effects] (dispatch/step before event)]
    [(into {} (remove (fn [[k v]] (= (or v nil) (or (get before k) nil)))) after) (vec effects)]))

(defmacro ^:private steps [event-type & rows]
  `(are [~'given ~'event ~'changes ~'effects]
        (= [~'changes ~'effects] (outcome ~'given (assoc ~'event :type ~event-type)))
     ~@rows))

(defn- claim [asked number ticket]
  [[:claim {:asked asked, :number number, :ticket ticket}]])

(deftest a-consumer-waits-only-at-a-running-dispatcher
  (steps :arrived
    {:phase :new}     {} {:phase :running} [[:admit] [:start-ticking]]
    {}                {} {}                [[:admit]]
    {:phase :retired} {} {}                [[:look-again]]
    {:phase :closed}  {} {}                [[:refuse]])
  (steps :closed
    {} {} {:phase :closed} []))

(deftest a-poll-covers-the-consumers-that-no-other-poll-does
  (steps :wanted
    {}                                {:waiting 0}    {}                                    []
    {}                                {:waiting 3}    {:in-flight 1, :asked 3, :sent 1}     (claim 3 1 nil)
    {:in-flight 1, :asked 3, :sent 7} {:waiting 5}    {:in-flight 2, :asked 5, :sent 8}     (claim 2 8 nil)
    {:in-flight 1, :asked 3}          {:waiting 2}    {}                                    []
    {}                                {:waiting 5000} {:in-flight 1, :asked 1024, :sent 1}  (claim 1024 1 nil)
    {:unknown? true}                  {:waiting 1}    {}                                    []
    {:notified 4}                     {:waiting 1}    {:in-flight 1, :asked 1, :sent 1, :notified nil} (claim 1 1 4)))

(deftest the-last-polls-are-kept-for-batches-of-workers
  (steps :wanted
    {:in-flight 8, :asked 8} {:waiting 99}          {}                                 [[:wait]]
    {:in-flight 7, :asked 7} {:waiting 8}           {:in-flight 8, :asked 8, :sent 1}  (claim 1 1 nil)
    {:in-flight 3, :asked 3} {:waiting 4, :held 99} {:in-flight 4, :asked 4, :sent 1}  (claim 1 1 nil)
    {:in-flight 4, :asked 4} {:waiting 6, :held 13} {}                                 [[:wait]]
    {:in-flight 4, :asked 4} {:waiting 6, :held 12} {:in-flight 5, :asked 6, :sent 1}  (claim 2 1 nil)))

(def ^:private polling {:in-flight 1, :asked 2})
(def ^:private ended {:in-flight 0, :asked 0})

(deftest polling-goes-on-while-it-brings-jobs
  (steps :answered
    polling {:asked 2, :got 2}               ended                      [[:poll]]
    polling {:asked 2, :got 1}               ended                      [[:short]]
    polling {:asked 2, :got 1, :again? true} (assoc ended :retry? true) [[:poll]]
    polling {:asked 2, :got 0, :again? true} (assoc ended :retry? true) [[:short]])
  (steps :void
    polling {:asked 2} (assoc ended :retry? true) [[:poll]]))

(deftest a-patient-consumer-gets-a-watch-and-then-one-more-poll
  (steps :ran-dry
    {}                      {:patient? true}   {:ran-dry? true} [[:watch] [:poll]]
    {}                      {}                 {:ran-dry? true} []
    {}                      {:uncovered? true} {:ran-dry? true} [[:poll]]
    {:watch 1}              {:patient? true}   {:ran-dry? true} []
    {:watch 1, :notified 0} {:patient? true}   {:ran-dry? true} [[:poll]])
  (steps :watched
    {} {:id 1} {:watch 1, :notified true} [])
  (steps :notified
    {:watch 1} {:ticket 4} {:notified 4} [[:poll]]))

(deftest jobs-that-a-failed-poll-may-have-taken-are-released-before-the-next
  (steps :failed
    polling {:asked 2}                  (assoc ended :retry? true)                 []
    polling {:asked 2, :in-doubt? true} (assoc ended :retry? true, :unknown? true) [])
  (steps :tick
    {:unknown? true}               {:waiting 0} {:in-flight 1} [[:release-unknown]]
    (assoc polling :unknown? true) {:waiting 2} {}             [])
  (steps :recovered
    {:unknown? true, :in-flight 1} {}              {:in-flight 0, :unknown? false} [[:poll]]
    {:unknown? true, :in-flight 1} {:failed? true} {:in-flight 0, :retry? true}    [])
  (steps :stumbled
    {} {} {:retry? true} []))

(deftest a-process-that-cannot-deliver-jobs-is-behind-until-it-has-caught-up
  (steps :fell-behind {} {} {:behind? true} [])
  (steps :caught-up {:behind? true} {} {:behind? false} []))

(deftest a-tick-retries-unwatches-and-retires
  (steps :tick
    {:retry? true}                           {:waiting 1}                 {:retry? false}   [[:poll]]
    {:watch 1}                               {:waiting 1}                 {}                []
    (assoc polling :watch 1)                 {:waiting 2}                 {:watch nil}      [[:unwatch 1]]
    (assoc polling :watch 1, :ran-dry? true) {:waiting 2}                 {:ran-dry? false} []
    {:watch 1}                               {:waiting 0, :holding? true} {:watch nil}      [[:unwatch 1]]
    polling                                  {:waiting 0}                 {}                []
    {:phase :closed}                         {:waiting 0}                 {}                []
    {:watch 1} {:waiting 0} {:phase :retired, :watch nil} [[:retire] [:unwatch 1]]))

(def ^:private releasing {:abandoned? true, :unknown? true, :in-flight 1})

(deftest closing-releases-abandoned-jobs-once-all-others-are-settled
  (steps :abandoned
    {} {} {:abandoned? true} [])
  (steps :draining
    {}                 {}               {}             []
    {:abandoned? true} {}               {:in-flight 1} [[:release-batch]]
    {:unknown? true}   {}               {:in-flight 1} [[:release-batch]]
    {:abandoned? true} {:holding? true} {}             []
    releasing          {}               {}             [])
  (steps :released
    releasing {}              {:in-flight 0, :released 1, :unknown? false, :abandoned? nil} []
    releasing {:more? true}   {:in-flight 0, :released 1, :unknown? false}                  []
    releasing {:failed? true} {:in-flight 0}                                                []))
