(ns quorate.impl.node.printing
  "Short printed forms of futures and of a node's runtime."
  (:require [quorate.impl.node]
            [quorate.impl.printing :as printing])
  (:import (quorate.impl Answer)
           (quorate.impl.node Inside)))

(set! *warn-on-reflection* true)

(defn- answer-summary [^Answer answer]
  (cond
    (not (.isDone answer))             "pending"
    (.isCompletedExceptionally answer) (try (.join answer) nil
                                            (catch Exception e
                                              (str "failed: " (ex-message (or (ex-cause e) e)))))
    :else                              (binding [*print-length* 10, *print-level* 4, *print-dup* false]
                                         (pr-str (.join answer)))))

(printing/print-as! Answer #(str "quorate/Answer " (answer-summary %)))

(printing/print-as! Inside #(str "quorate/Runtime " (:name %)))
