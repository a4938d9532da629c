(ns quorate.impl.reloadable
  "Variants of deftype, defrecord, defprotocol and definterface that, like defonce, survive a namespace reload.

  On reload, the core macros create new classes with the same names. Running nodes hold instances of the old classes,
  and could then neither continue nor be closed. These macros reuse the existing class. To change a type, close all
  nodes and reload with [[*redefine*]] bound to true."
  (:import (quorate.impl Types)))

(set! *warn-on-reflection* true)

(def ^:dynamic *redefine* "When true, existing types are redefined." false)

(defn- class-of
  "The qualified class name for `type-name` in the current namespace."
  [type-name]
  (symbol (str (namespace-munge *ns*) "." type-name)))

(defn- reusable?
  "True if the class exists and can be reused. AOT compilation needs the complete definition."
  [class-name]
  (and (not *redefine*)
       (not *compile-files*)
       (Types/has (str class-name))))

(defn- constructor [type-name class-name fields]
  (let [arguments (mapv #(with-meta % nil) fields)]
    `(defn ~(symbol (str "->" type-name)) ~arguments (new ~class-name ~@arguments))))

(defmacro definterface-once
  "Like `definterface`, but reuses an existing class."
  [type-name & methods]
  (let [class-name (class-of type-name)]
    (if (reusable? class-name)
      `(import ~class-name)
      `(do (definterface ~type-name ~@methods)
           (Types/defined ~class-name)))))

(defmacro deftype-once
  "Like `deftype`, but reuses an existing class."
  [type-name fields & more]
  (let [class-name (class-of type-name)]
    (if (reusable? class-name)
      `(do (import ~class-name)
           ~(constructor type-name class-name fields))
      `(do (deftype ~type-name ~fields ~@more)
           (Types/defined ~class-name)))))

(defmacro defrecord-once
  "Like `defrecord`, but reuses an existing class."
  [type-name fields & more]
  (let [class-name (class-of type-name)]
    (if (reusable? class-name)
      `(do (import ~class-name)
           ~(constructor type-name class-name fields)
           (defn ~(symbol (str "map->" type-name)) [m#]
             (~(symbol (str class-name) "create") (into {} m#))))
      `(do (defrecord ~type-name ~fields ~@more)
           (Types/defined ~class-name)))))

(defmacro defprotocol-once
  "Defines or reuses an interface, and defines a function for each `(method [arguments] \"doc\")`. Unlike a real
  protocol, it can only be implemented inline, not with `extend`."
  [protocol-name & more]
  (let [class-name (class-of protocol-name)
        methods    (filter seq? more)]
    `(do
       ~(when-not (reusable? class-name)
          `(do (gen-interface :name ~class-name
                              :methods ~(vec (for [[method [_ & arguments]] methods]
                                               [(munge method) (vec (repeat (count arguments) 'Object)) 'Object])))
               (Types/defined ~class-name)))
       (def ~protocol-name ~(str (first (filter string? more))) {:on '~class-name})
       ~@(for [[method [_ & arguments] doc] methods
               :let [names (mapv #(symbol (str "argument" %)) (range (count arguments)))]]
           `(defn ~method ~(str doc) [~'this ~@names]
              (. ~(with-meta 'this {:tag class-name}) (~method ~@names)))))))
