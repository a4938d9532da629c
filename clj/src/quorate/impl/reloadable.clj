(ns quorate.impl.reloadable
  "deftype, defrecord, defprotocol and definterface whose classes survive a reload of their namespace.

  When a namespace is reloaded, at a REPL or by clojure.tools.namespace, Clojure's own macros create new classes with the same names. Running
  nodes still use the old ones, so they could neither continue nor be closed. The macros here reuse an existing class. To change such a
  type, close all nodes and bind [[*redefine*]]."
  (:import (quorate.impl Types)))

(set! *warn-on-reflection* true)

(def ^:dynamic *redefine* "True creates new classes even for existing types." false)

(defn- class-of
  "The symbol of the class of the type `type-name` in the current namespace."
  [type-name]
  (symbol (str (namespace-munge *ns*) "." type-name)))

(defn- there?
  "True if the class exists and can be reused. AOT compilation needs the complete definition."
  [class-name]
  (and (not *redefine*)
       (not *compile-files*)
       (Types/has (str class-name))))

(defn- constructor [type-name class-name fields]
  (let [arguments (mapv #(with-meta % nil) fields)]
    `(defn ~(symbol (str "->" type-name)) ~arguments (new ~class-name ~@arguments))))

(defmacro definterface-once
  "Like clojure.core's, but reuses an existing class."
  [type-name & methods]
  (let [class-name (class-of type-name)]
    (if (there? class-name)
      `(import ~class-name)
      `(do (definterface ~type-name ~@methods)
           (Types/defined ~class-name)))))

(defmacro deftype-once
  "Like clojure.core's, but reuses an existing class."
  [type-name fields & more]
  (let [class-name (class-of type-name)]
    (if (there? class-name)
      `(do (import ~class-name)
           ~(constructor type-name class-name fields))
      `(do (deftype ~type-name ~fields ~@more)
           (Types/defined ~class-name)))))

(defmacro defrecord-once
  "Like clojure.core's, but reuses an existing class."
  [type-name fields & more]
  (let [class-name (class-of type-name)]
    (if (there? class-name)
      `(do (import ~class-name)
           ~(constructor type-name class-name fields)
           (defn ~(symbol (str "map->" type-name)) [m#]
             (~(symbol (str class-name) "create") (into {} m#))))
      `(do (defrecord ~type-name ~fields ~@more)
           (Types/defined ~class-name)))))

(defmacro defprotocol-once
  "Defines an interface, or reuses an existing one, and a function for each of its methods, `(method [arguments] \"doc\")`. Like a protocol of
  clojure.core, but only deftype, defrecord and reify can implement it."
  [protocol-name & more]
  (let [class-name (class-of protocol-name)
        methods    (filter seq? more)]
    `(do
       ~(when-not (there? class-name)
          `(do (gen-interface :name ~class-name
                              :methods ~(vec (for [[method [_ & arguments]] methods]
                                               [(munge method) (vec (repeat (count arguments) 'Object)) 'Object])))
               (Types/defined ~class-name)))
       (def ~protocol-name ~(str (first (filter string? more))) {:on '~class-name})
       ~@(for [[method [_ & arguments] doc] methods
               :let [names (mapv #(symbol (str "argument" %)) (range (count arguments)))]]
           `(defn ~method ~(str doc) [~'this ~@names]
              (. ~(with-meta 'this {:tag class-name}) (~method ~@names)))))))
