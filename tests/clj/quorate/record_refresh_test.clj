(ns quorate.record-refresh-test
  "Cached values follow their record classes when those are loaded late or defined again, as at a REPL."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private read-money "A tag reader that a refresh replaces, like a var's function." (atom nil))

(use-fixtures :once
  (qt/cluster-fixture 1 {:default-command-timeout 60000, :readers {'test/money #(@read-money %)}}))

(defn- store [] (qt/node qt/*cluster* "a"))

(defn- define!
  "Defines the record Item in a new incarnation of the namespace `lib`, and returns its constructor."
  [lib]
  (remove-ns lib)
  (binding [*ns* (create-ns lib)]
    (refer-clojure)
    (eval '(do (defrecord Item [n]) ->Item))))

(deftest a-reopened-structure-has-the-current-class
  (doseq [close? [true false]]
    (testing (if close? "after closing it" "while it is still open")
      (let [lib   (gensym "refreshed.app")
            old   (define! lib)
            open  (fn [] [(d/atom (store) [lib :atom]) (d/map (store) [lib :map])])
            [a m] (open)]
        (reset! a (old 1))
        (swap! m assoc :k {:nested [(old 2)]})
        (is (= [(old 1) {:k {:nested [(old 2)]}}] [@a @m]))
        (is (identical? @a @(first (open))) "opening alone decodes nothing again")
        (when close?
          (run! #(.close ^Closeable %) [a m]))
        (let [fresh (define! lib)
              [a m] (open)]
          (is (not= (old 1) (fresh 1)))
          (is (= [(fresh 1) {:k {:nested [(fresh 2)]}}] [@a @m]))
          (is (compare-and-set! a (fresh 1) (fresh 3))))))))

(deftest a-record-replaces-its-tagged-literal-once-the-class-exists
  (let [lib     (gensym "late.app")
        literal (tagged-literal (symbol (str lib ".Item")) {:n 1})
        a       (d/atom (store) [lib :atom] literal)
        m       (doto (d/map (store) [lib :map]) (swap! assoc :k literal))]
    (is (= [literal {:k literal}] [@a @m]))
    (let [item (define! lib)]
      (is (= (item 1) @a))
      (is (= {:k (item 2)} (d/dosync (store) (swap! m update-in [:k :n] inc)))))))

(deftest a-reopened-atom-calls-a-tag-reader-again
  (let [lib (gensym "money.app")]
    (reset! read-money (define! lib))
    (kv/put!! (store) lib (tagged-literal 'test/money 5))
    (is (= (@read-money 5) @(d/atom (store) lib)))
    (reset! read-money (define! lib))
    (is (= (@read-money 5) @(d/atom (store) lib)))))
