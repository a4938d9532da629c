(ns quorate.impl.printing
  "Short printed forms of handles, whose fields are of no use to a reader and may include a token."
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

(defn preview
  "The beginning of the value of `(f)` as text, or why it failed."
  [f]
  (try
    (binding [*print-length* 10, *print-level* 4, *print-dup* false]
      (pr-str (f)))
    (catch Exception e
      (str "failed: " (ex-message e)))))
