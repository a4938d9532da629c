(ns quorate.released.java-test
  "The types of quorate.java listed in tests/released are frozen: they keep their members, and gain nothing that an
  exhaustive switch, a record pattern or an implementation would have to know."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.released.fixtures :as fixtures]
            [quorate.released.java-api :as java-api])
  (:import (java.io PrintWriter StringWriter)
           (java.net URLClassLoader)
           (java.util.spi ToolProvider)))

(set! *warn-on-reflection* true)

(def ^:private widened
  "Released members that now accept more, with the same erasure, so that sources and classes that use them still work."
  (let [line #(str "quorate.java.Codec:  public static " % " quorate.java.Codec<T> record(java.lang.Class<T>);")]
    {(line "<T extends java.lang.Record>") (line "<T>")}))

(deftest released-java-types-are-frozen
  (let [lines (replace widened (str/split-lines (slurp (io/file fixtures/latest "java.txt"))))
        types (edn/read-string (slurp (io/file fixtures/latest "java-types.edn")))]
    (is (every? (set (keys types)) (keys (java-api/by-class lines))) "both files are complete")
    (is (= [] (java-api/breaking-changes lines types (clojure.lang.RT/baseLoader))))))

;; --- the check itself

(def ^:private changes
  "A type T as released, its next version, and the problems that the check must report."
  [["enum T { A, B }" "enum T { A, B, C }" #{:constants}]
   ["enum T { A, B }" "enum T { B, A }" #{:constants}]
   ["sealed interface T { record A() implements T {} }"
    "sealed interface T { record A() implements T {} record B() implements T {} }" #{:permits}]
   ["interface T {}" "sealed interface T { record A() implements T {} }" #{:permits}]
   ["record T(int a) {}" "record T(int a, int b) { public T(int a) { this(a, 0); } }" #{:components}]
   ["interface T { int f(); }" "interface T { long f(); }" #{:return-type :lost-member}]
   ["interface T { java.util.List<String> f(); }" "interface T { java.util.List<Long> f(); }" #{:lost-member}]
   ["class T { public Object get() { return 1; } }"
    "class T implements java.util.function.Supplier<String> { public String get() { return \"\"; } }" #{:return-type}]
   ["interface T { void f(); }" "interface T { void f(); void f(int x); }" #{:new-abstract-method}]
   ["interface T { void f(); }" "interface T extends Runnable { void f(); }" #{:new-abstract-method}]
   ["interface T { default void f() {} }" "interface T { void f(); }" #{:new-abstract-method :lost-member}]
   ["abstract class T {}" "abstract class T { protected abstract void f(); }" #{:new-abstract-method}]
   ["abstract class T {}" "abstract class T implements Runnable {}" #{:new-abstract-method}]
   ["class T {}" "final class T {}" #{:kind}]
   ["class T implements Cloneable {}" "class T {}" #{:lost-supertype}]
   ["class T { public void f() {} }" "class T { void f() {} }" #{:lost-member}]
   ["class T {}" "class U {}" #{:lost-type}]
   ["@interface T {}" "@interface T { int a(); }" #{:new-abstract-method}]
   ["@interface T { int a() default 1; }" "@interface T { int a() default 2; }" #{:default}]
   ["@interface T { int[] a() default {}; }" "@interface T { int[] a(); }" #{:default :new-abstract-method}]
   ;; Allowed:
   ["@interface T { String[] a() default {\"x\"}; }"
    "@interface T { String[] a() default {\"x\"}; int b() default 0; }" #{}]
   ["interface T { void f(); }"
    "interface T { void f(); default int f(int x) { return x; } static void g() {} enum New { A } }" #{}]
   ["interface T { void f(); }" "interface T extends Runnable { void f(); default void run() {} }" #{}]
   ["enum T { A }" "enum T { A { int f() { return 1; } }; abstract int f(); public static final T ALIAS = A; }" #{}]
   ["record T(int a) {}" "record T(int a) { public T() { this(0); } public int b() { return a; } }" #{}]
   ["abstract class T {}" "abstract class T implements Runnable { public void run() {} }" #{}]
   ["class T { public String get() { return \"\"; } }"
    "class T implements java.util.function.Supplier<String> { public String get() { return \"\"; } }" #{}]])

(defn- compiled
  "Compiles each of `sources` in a package of its own: p0, p1 and so on."
  ^URLClassLoader [directory sources]
  (let [^ToolProvider javac (.orElseThrow (ToolProvider/findFirst "javac"))
        text                (StringWriter.)
        out                 (PrintWriter. text)
        files               (for [[i source] (map-indexed vector sources)
                                  :let [type-name (re-find #"\b[TU]\b" source)
                                        file      (io/file directory (str "p" i) (str type-name ".java"))]]
                              (do (io/make-parents file)
                                  (spit file (str "package p" i "; public " source))
                                  (str file)))]
    (is (zero? (.run javac out out ^"[Ljava.lang.String;" (into-array (cons "-proc:none" files)))) (str text))
    (URLClassLoader. (into-array [(io/as-url directory)]))))

(deftest the-check-rejects-breaking-changes-and-allows-additions
  (clusters/with-directory
   (fn [directory]
     (with-open [released (compiled (io/file directory "released") (map first changes))
                 changed  (compiled (io/file directory "changed") (map second changes))]
       (doseq [[i [before after expected]] (map-indexed vector changes)
               :let [c        (java-api/load-class (str "p" i ".T") released)
                     problems #(->> (java-api/breaking-changes (java-api/members c)
                                                               {(.getName c) (java-api/description c)} %)
                                    (into #{} (map second)))]]
         (is (= #{} (problems released)) before)
         (is (= expected (problems changed)) (str before " to " after)))))))
