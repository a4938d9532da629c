(ns quorate.impl.logs.reader.attempts
  "Reading inside a transaction, whose body may fail or run again: entries are consumed only if the attempt commits."
  (:require [quorate.impl.data.transaction :as transaction]
            [quorate.impl.logs.reader.commits :as commits]
            [quorate.impl.logs.reader.cursor :as cursor]
            [quorate.impl.logs.reader.position :as position]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn enlisted?
  "True if this thread's transaction has read or committed through `lease`, in this attempt or an earlier one."
  [lease]
  (when-let [t (transaction/running-here)]
    (identical? (transaction/id t) @(:transaction lease))))

(defn consume-on-commit!
  "Consumes `entry` if the current attempt commits."
  [reader lease entry]
  (transaction/observe! (transaction/running-here)
                        {:done (fn []
                                 (when (> (position/number entry) (position/number @(:consumed lease)))
                                   (commits/consume! lease entry)
                                   (commits/schedule! reader lease)))}))

(defn- rewinder
  "A function that undoes the delivery of `entry`, which is about to happen, and of all later ones."
  [{:keys [cursor consumed current failed?]} entry]
  (let [mark     (cursor/mark cursor)
        restore! (cursor/restorer cursor)
        before   [@current @failed?]]
    (fn []
      (let [gap-reported? (> (position/number @consumed) (position/number mark))
            [held again?] (cond
                            gap-reported?               [nil false]
                            ;; A single entry stays current, so that `skip!` can move past it.
                            (identical? entry @current) [entry true]
                            :else                       before)]
        (if gap-reported? (cursor/seek! cursor @consumed) (restore!))
        (vreset! current held)
        (vreset! failed? again?)))))

(defn enlist!
  "Prepares to deliver `entry` in the attempt `t`. With `rewind?`, it is redelivered unless `t` commits."
  [t reader {:keys [rewind] :as lease} entry rewind?]
  (vreset! (:transaction lease) (transaction/id t))
  (when (and rewind? (not @rewind))
    (vreset! rewind (rewinder lease entry))
    (transaction/observe! t {:done    (fn []
                                        (vreset! rewind nil)
                                        ;; An earlier attempt may have called `seen!` where this one did not.
                                        (when (:auto-commit? reader)
                                          (vreset! (:proposed lease) -1)))
                             :finally (fn []
                                        (when-let [rewind! @rewind]
                                          (vreset! rewind nil)
                                          (rewind!)))
                             ;; It may have committed, so only the stored position tells where to resume.
                             :failed  (fn [_]
                                        (when (commits/in-doubt? lease)
                                          (vreset! (:transaction lease) ::failed)))})))

(defn rewound-in-doubt?
  "True if the last transaction read entries, called `seen!` and failed."
  [lease]
  (identical? ::failed @(:transaction lease)))
