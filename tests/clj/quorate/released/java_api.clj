(ns quorate.released.java-api
  "Describes compiled Java types, and finds the changes that would break a program built against an earlier version.
  `lein run -m quorate.released.java-api DIR` writes java.txt and java-types.edn."
  (:require [clojure.java.io :as io]
            [clojure.pprint :as pprint]
            [clojure.string :as str])
  (:import (java.io File PrintWriter StringWriter)
           (java.lang.reflect Field Method Modifier RecordComponent)
           (java.util.spi ToolProvider)
           (java.util.zip ZipFile)))

(set! *warn-on-reflection* true)

(defn load-class
  "The class of this name, not initialized; nil if there is none."
  ^Class [class-name loader]
  (try (Class/forName class-name false loader)
       (catch ClassNotFoundException _ nil)))

;; --- members

(defn members
  "The lines of java.txt for `c`: its public and protected members, as javap prints them."
  [^Class c]
  (let [^ToolProvider javap (.orElseThrow (ToolProvider/findFirst "javap"))
        file                (.getResource c (str "/" (str/replace (.getName c) "." "/") ".class"))
        text                (StringWriter.)
        out                 (PrintWriter. text)]
    (when-not (zero? (.run javap out out ^"[Ljava.lang.String;" (into-array ["-protected" (str file)])))
      (throw (ex-info (str "javap failed: " text) {})))
    (for [line (str/split-lines (str text)) :when (str/starts-with? line "  ")]
      (str (.getName c) ":" line))))

(defn by-class
  "Groups the lines of java.txt by the name of their class."
  [lines]
  (group-by #(first (str/split % #":")) lines))

;; --- what javap's lines leave out

(defn- public? [^Class c] (Modifier/isPublic (.getModifiers c)))

(defn- type-name [^Class c] (.getTypeName c))

(defn- signature [^Method method]
  (str (.getName method) "(" (str/join ", " (map type-name (.getParameterTypes method))) ")"))

(defn- kind [^Class c]
  (cond (.isEnum c)                             :enum
        (.isRecord c)                           :record
        (.isInterface c)                        :interface
        (Modifier/isAbstract (.getModifiers c)) :abstract-class
        (Modifier/isFinal (.getModifiers c))    :final-class
        :else                                   :class))

(defn- abstract-methods
  "What a subtype must implement, whichever supertype declares it, or what a use of an annotation must give."
  [^Class c]
  (let [declared (for [^Class owner (take-while some? (iterate #(.getSuperclass ^Class %) c))
                       ^Method method (.getDeclaredMethods owner)
                       :when (not (.isBridge method))]
                   method)]
    (for [[text [^Method nearest]] (group-by signature (concat declared (.getMethods c)))
          :when (and (Modifier/isAbstract (.getModifiers nearest)) (nil? (.getDefaultValue nearest)))]
      text)))

(defn- defaults
  "The default values of an annotation's attributes, as text."
  [^Class c]
  (for [^Method method (.getDeclaredMethods c)
        :let  [value (.getDefaultValue method)]
        :when (some? value)]
    [(.getName method) (str (if (.isArray (class value)) (mapv str value) value))]))

(defn- return-types
  "Without bridge methods: javap lists one with the former return type when a method narrows it."
  [^Class c]
  (for [^Method method (.getDeclaredMethods c)
        :let  [modifiers (.getModifiers method)]
        :when (and (or (Modifier/isPublic modifiers) (Modifier/isProtected modifiers)) (not (.isBridge method)))]
    [(signature method) (type-name (.getReturnType method))]))

(defn description
  "The entry of java-types.edn for `c`."
  [^Class c]
  (into {:kind (kind c)}
        (filter (comp seq val))
        {:supertypes (into (sorted-set) (comp (filter public?) (map type-name))
                           (disj (supers c) Object))
         :constants  (vec (for [^Field field (.getDeclaredFields c) :when (.isEnumConstant field)] (.getName field)))
         :components (mapv #(.getName ^RecordComponent %) (.getRecordComponents c))
         :permits    (into (sorted-set) (map type-name) (when-not (.isEnum c) (.getPermittedSubclasses c)))
         :abstract   (into (sorted-set) (when-not (.isEnum c) (abstract-methods c)))
         :defaults   (into (sorted-map) (defaults c))
         :returns    (into (sorted-map) (return-types c))}))

;; --- comparison

(defn- type-changes [released ^Class c]
  (let [now (description c)]
    (concat (when-not (public? c)
              [[:no-longer-public]])
            (for [k [:kind :constants :components :permits] :when (not= (k released) (k now))]
              [k (k released) (k now)])
            (for [supertype (remove (set (:supertypes now)) (:supertypes released))]
              [:lost-supertype supertype])
            (for [method (remove (set (:abstract released)) (:abstract now))]
              [:new-abstract-method method])
            (for [[attribute value] (:defaults released) :when (not= value (get (:defaults now) attribute))]
              [:default attribute value])
            (for [[method returned] (:returns now) :when (not= returned (get (:returns released) method returned))]
              [:return-type method returned]))))

(defn breaking-changes
  "How the classes of `loader` break the released `lines` of java.txt and `types` of java-types.edn, as vectors
  `[class-name problem & details]`. New types, and new members that nobody has to implement, are no such change."
  [lines types loader]
  (let [released (by-class lines)]
    (for [class-name (into (sorted-set) (concat (keys released) (keys types)))
          :let       [c (load-class class-name loader)]
          change     (if c
                       (concat (for [line (remove (set (members c)) (released class-name))] [:lost-member line])
                               (some-> (get types class-name) (type-changes c)))
                       [[:lost-type]])]
      (into [class-name] change))))

;; --- recording

(defn- neighbours
  "The names of the classes in and below the package of `c`, in its folder or jar."
  [^Class c]
  (let [source (io/file (.. c getProtectionDomain getCodeSource getLocation))
        paths  (if (.isDirectory source)
                 (map #(str (.relativize (.toURI source) (.toURI ^File %))) (file-seq source))
                 (with-open [jar (ZipFile. source)]
                   (mapv str (enumeration-seq (.entries jar)))))]
    (->> (keep #(second (re-matches #"(.+)\.class" %)) paths)
         (map #(str/replace % "/" "."))
         (filter #(str/starts-with? % (str (.getPackageName c) "."))))))

(defn write! [file data]
  (with-open [out (io/writer file)]
    (binding [pprint/*print-right-margin* 110]
      (pprint/pprint data out))))

(defn record!
  "Writes java.txt and java-types.edn to `directory`, for the public types in the packages of `class-names`."
  [directory class-names]
  (let [loader  (ClassLoader/getSystemClassLoader)
        ;; Some of the others cannot be loaded without an optional dependency.
        loaded  #(try (load-class % loader) (catch NoClassDefFoundError _ (println "Cannot load" %)))
        classes (->> (sort (mapcat #(neighbours (load-class % loader)) class-names)) (keep loaded) (filter public?))]
    (spit (doto (io/file directory "java.txt") io/make-parents) (str/join (map #(str % "\n") (mapcat members classes))))
    (write! (io/file directory "java-types.edn")
            (into (sorted-map) (for [^Class c classes] [(.getName c) (description c)])))))

(defn -main
  "Describes `quorate.java` in `directory`."
  [directory]
  (record! directory ["quorate.java.Quorate"]))
