(ns quorate.impl.printing
  "Printed forms of handles, whose fields are of no use to a reader and may include a token."
  (:require [clojure.pprint :as pprint])
  (:import (java.io Writer)))

(set! *warn-on-reflection* true)

(defn print-as!
  "Makes every printer write an instance of `type` as `#<text>`, where `(describe instance)` returns the text without
  blocking. Left alone, `pprint` shows a record's fields, and throws if the record is also a reference."
  [type describe]
  (let [write (fn [x ^Writer out] (.write out (str "#<" (describe x) ">")))]
    (defmethod print-method type [x out] (write x out))
    (defmethod print-dup type [x out] (write x out))
    (defmethod pprint/simple-dispatch type [x] (write x *out*))
    (defmethod pprint/code-dispatch type [x] (write x *out*))))

(defn print-as-reference!
  "Prints an instance of `type` as Clojure prints its references, but with `(value instance)` in place of a `deref`, and
  with the exception if that throws."
  [^Class type value]
  (let [state  (fn [x] (try {:status :ready, :val (value x)} (catch Exception e {:status :failed, :val e})))
        pretty (fn [x]
                 (pprint/cl-format true
                                   (format "~<#<%s@%x: ~;~w~;>~:>" (.getSimpleName type) (System/identityHashCode x))
                                   [(:val (state x))]))]
    (defmethod print-method type [x ^Writer out]
      (.write out (format "#object[%s 0x%x " (.getName type) (System/identityHashCode x)))
      (print-method (state x) out)
      (.write out "]"))
    (defmethod pprint/simple-dispatch type [x] (pretty x))
    (defmethod pprint/code-dispatch type [x] (pretty x))))
