(ns links
  "Checks that the running JDK has every class, method and field of the JDK that Quorate's classes refer to. Unlike
  javac, Clojure's compiler has no --release: it binds to the JDK that it runs on, and the JVM links a call only when it
  is made."
  (:require [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (clojure.asm Type)
           (java.io DataInputStream File InputStream)
           (java.lang.invoke MethodHandle VarHandle)
           (java.lang.reflect Constructor Field Method)
           (java.util.zip ZipEntry ZipFile)))

(defn- read-constant
  "The next entry of a constant pool (JVMS 4.4), as a tag and its operands."
  [^DataInputStream in]
  (let [tag (.readUnsignedByte in)]
    (case tag
      1                  [tag (.readUTF in)]
      (7 8 16 19 20)     [tag (.readUnsignedShort in)]
      (9 10 11 12 17 18) [tag (.readUnsignedShort in) (.readUnsignedShort in)]
      (3 4)              [tag (.readInt in)]
      (5 6)              [tag (.readLong in)]
      15                 [tag (.readUnsignedByte in) (.readUnsignedShort in)])))

(defn- constant-pool [^InputStream class-file]
  (with-open [in (DataInputStream. (io/input-stream class-file))]
    (.skipNBytes in 8)
    (let [size (.readUnsignedShort in)]
      (loop [pool [nil]]
        (if (< (count pool) size)
          (let [[tag :as constant] (read-constant in)]
            ;; A long or a double takes two entries.
            (recur (cond-> (conj pool constant) (#{5 6} tag) (conj nil))))
          pool)))))

(defn- references
  "What the class with this constant `pool` uses of the JDK, as [class] and [class name descriptor]."
  [pool]
  (let [text #(second (pool %))]
    (->> (for [[tag first-index second-index] pool
               :when (#{7 9 10 11} tag)]
           (if (= 7 tag)
             [(text first-index)]
             (into [(text (second (pool first-index)))] (map text) (rest (pool second-index)))))
         (filter #(re-find #"^(java|javax|jdk|com/sun|sun)/" (first %))))))

(def ^:private members
  "The members of a class and its ancestors, as [name descriptor]."
  (memoize
   (fn [^Class owner]
     (set (concat (for [^Constructor constructor (.getDeclaredConstructors owner)]
                    ["<init>" (Type/getConstructorDescriptor constructor)])
                  (for [^Class ancestor (conj (supers owner) owner Object)
                        member          (concat (.getDeclaredMethods ancestor) (.getDeclaredFields ancestor))]
                    (if (instance? Method member)
                      [(.getName ^Method member) (Type/getMethodDescriptor ^Method member)]
                      [(.getName ^Field member) (Type/getDescriptor (.getType ^Field member))])))))))

(defn- links? [[owner & member]]
  (try (let [found (Class/forName (str/replace owner "/" ".") false (ClassLoader/getPlatformClassLoader))]
         (or (nil? member)
             (contains? (members found) (vec member))
             ;; Their methods accept any descriptor (JVMS 2.9.3).
             (contains? #{MethodHandle VarHandle} found)))
       (catch ClassNotFoundException _ false)))

(defn- own-classes
  "The name and the references of each of Quorate's classes in `jar`."
  [^String jar]
  (with-open [zip (ZipFile. jar)]
    (vec (for [^ZipEntry entry (enumeration-seq (.entries zip))
               :when (re-matches #"quorate/.*\.class" (.getName entry))]
           [(.getName entry) (vec (references (constant-pool (.getInputStream zip entry))))]))))

(defn- inherited?
  "A proxy overrides every method of its superclass in the JDK that compiled it, and only that override calls it."
  [file [_ member]]
  (and (str/includes? file "/proxy$") member (not= "<init>" member)))

(defn -main []
  (let [classes (->> (str/split (System/getProperty "java.class.path") (re-pattern File/pathSeparator))
                     (filter #(str/ends-with? % ".jar"))
                     (mapcat own-classes))
        links?  (memoize links?)
        missing (for [[file used] classes, reference used
                      :when (not (or (links? reference) (inherited? file reference)))]
                  (str file " needs " (str/join " " reference)))]
    (assert (seq classes) "No jar on the class path has Quorate's classes.")
    (run! println missing)
    (System/exit (if (seq missing) 1 0))))
