(ns quorate.impl.optional
  "Loads optional dependencies, and the features that a state machine does not need, on first use, from any thread."
  (:require [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (clojure.lang RT)
           (quorate.impl Vars)))

(set! *warn-on-reflection* true)

(def ^:private own-loader (.getClassLoader Vars))

(defn- visible? [loader lib]
  (let [path (str/replace (namespace-munge lib) "." "/")]
    (and loader (some #(io/resource (str path %) loader) [".clj" "__init.class"]))))

(defn loaded-var
  "The var named by the qualified symbol `sym`, or nil if nothing has loaded it."
  [sym]
  (when-let [found (and (find-ns (symbol (namespace sym))) (find-var sym))]
    (when (bound? found)
      found)))

(defn resolve-var
  "Loads and returns the var named by the qualified symbol `sym`, or nil if its namespace is not on the class path."
  [sym]
  (let [lib (namespace sym)]
    (cond
      ;; Avoids the require lock, whose holder may be waiting for this thread.
      (loaded-var sym)               (find-var sym)
      (visible? own-loader lib)      (Vars/resolve lib (name sym))
      ;; A library added at a REPL is visible only to the caller's loader.
      (visible? (RT/baseLoader) lib) (locking RT/REQUIRE_LOCK (requiring-resolve sym)))))

(defn own-var
  "[[resolve-var]] for a var of Quorate. Throws if its namespace is missing. Never waits for a thread that is loading a
  namespace of the program."
  [sym]
  (or (loaded-var sym)
      (when (visible? own-loader (namespace sym))
        (Vars/resolveDeferred (namespace sym) (name sym)))
      (resolve-var sym)
      (throw (IllegalStateException. (str (namespace sym) " is not on the class path. Use Quorate's whole jar.")))))

(defmacro deferred
  "Defines `fn-name` as a private function that calls the var named by the quoted symbol, which it loads on first use.
  Compiling ahead of time includes that namespace, as if it were required."
  [fn-name [_quote sym]]
  (when *compile-files*
    (require (symbol (namespace sym))))
  `(defn- ~fn-name [& arguments#]
     (apply (own-var '~sym) arguments#)))
