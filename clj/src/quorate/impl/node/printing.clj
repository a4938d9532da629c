(ns quorate.impl.node.printing
  "Short printed forms of futures and of a node's runtime."
  (:require [clojure.pprint :as pprint]
            [quorate.impl.node])
  (:import (java.io Writer)
           (quorate.impl Answer)
           (quorate.impl.node Inside)))

(set! *warn-on-reflection* true)

(defn- answer-summary [^Answer answer]
  (cond
    (not (.isDone answer))             "pending"
    (.isCompletedExceptionally answer) (try (.join answer) nil
                                            (catch Exception e
                                              (str "failed: " (ex-message (or (ex-cause e) e)))))
    :else                              (binding [*print-length* 10, *print-level* 4]
                                         (pr-str (.join answer)))))

(defmethod print-method Answer [answer ^Writer out]
  (.write out (str "#<quorate/Answer " (answer-summary answer) ">")))

(defmethod pprint/simple-dispatch Answer [x] (pr x))

(defmethod print-method Inside [rt ^Writer out]
  (.write out (str "#<quorate/Runtime " (:name rt) ">")))

(defmethod pprint/simple-dispatch Inside [x] (pr x))
