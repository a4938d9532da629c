(ns leiningen.third-party
  "Implements the Leiningen task `notices`: lists the third-party code that Quorate ships, with its licence texts.

  A component is `{:name, :source, :license (an SPDX expression), :authors, :texts}`. The texts are its own licence
  files. dev/licenses has the standard texts for components that come without any, and as ARTIFACT.txt the notices
  that a jar leaves out (`:more-texts`)."
  (:require [clojure.data.json :as json]
            [clojure.data.xml :as xml]
            [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [leiningen.core.classpath :as classpath]
            [leiningen.core.main :as main]
            [leiningen.core.project :as project]
            [leiningen.jars :as jars])
  (:import (java.io File IOException)
           (java.util.zip ZipFile)))

(def ^:private repository (-> (io/file *file*) .getAbsoluteFile .getParentFile .getParentFile .getParentFile))

(def ^:private accepted
  "The licences that may be distributed in one binary with code under the EPL 2.0."
  #{"0BSD" "Apache-2.0" "Apache-2.0 WITH LLVM-exception" "BSD-2-Clause" "BSD-3-Clause" "BSL-1.0" "CC0-1.0" "EPL-1.0"
    "EPL-2.0" "ISC" "MIT" "Unicode-3.0" "Unlicense" "Zlib" "ZPL-2.1"})

(defn- chosen
  "Accepted licences that satisfy an SPDX expression, or nil. Old crates write a slash for OR."
  [expression]
  (if-let [[group inner] (re-find #"\(([^()]*)\)" expression)]
    (recur (str/replace expression group (str/join " AND " (or (chosen inner) ["refused"]))))
    (->> (str/split expression #" OR |\s*/\s*")
         ;; Its text is complete without the name of a copyright holder.
         (sort-by #(not= "Apache-2.0" %))
         (map #(str/split % #" AND "))
         (filter #(every? accepted %))
         first)))

(defn- kept-text [name]
  (let [file (io/file repository "dev/licenses" (str name ".txt"))]
    (when (.isFile file) (slurp file))))

(defn- with-texts
  "Ends the build if the component's licence is unknown or not accepted, or if its text is nowhere to be found."
  [{:keys [name license texts more-texts] :as component}]
  (let [licenses (or (some-> license not-empty chosen)
                     (main/abort (str name (if (seq license) (str " has the licence " license) " states no licence")
                                      ". Remove the dependency, or if Quorate may ship it, accept its licence in "
                                      "dev/lein/third_party.clj.")))
        standard #(or (kept-text %)
                      (main/abort (str name " comes without its licence. Add the text as dev/licenses/" % ".txt.")))]
    (assoc component :texts (vec (concat (or (seq texts) (map standard licenses)) more-texts)))))

(defn- license-file?
  "Leaves out the licences of code that is not compiled, and the GPL where it is an alternative."
  [path]
  (and (re-find #"(?i)(^|/|-)(licen[cs]e|copying|copyright|notice|unlicense)([-._][^/]*)?$" path)
       (not (re-find #"(?i)(^|/)(benches|contrib|examples|programs|tests)/|GPL|\.(class|rs|toml)$" path))))

;;; The native library

(defn- cargo [root & arguments]
  (let [{:keys [exit out err]} (try (apply shell/sh "cargo" (concat arguments ["--locked" :dir root]))
                                    (catch IOException _ {:exit 1, :err "Install Rust: cargo is not on the PATH."}))]
    (if (zero? exit) out (main/abort (str "The licences of the crates could not be listed. " err)))))

(defn- crates
  "The crates that are linked on any target. `cargo metadata` alone would include the features that only tests use."
  [root]
  (let [tree     (cargo root "tree" "--package" "quorate-bridge" "--edges" "normal,no-proc-macro" "--target" "all"
                        "--prefix" "none" "--color" "never")
        linked   (set (map rest (re-seq #"(?m)^(\S+) v(\S+)" tree)))
        metadata (json/read-str (cargo root "metadata" "--format-version" "1") :key-fn keyword)
        own      (set (:workspace_members metadata))]
    (for [{:keys [id name version license authors manifest_path]} (:packages metadata)
          :when (and (linked [name version]) (not (own id)))]
      {:name    (str name " " version)
       :source  (str "https://crates.io/crates/" name "/" version)
       :license license
       :authors authors
       :texts   (for [[path file] (sort (jars/files [(.getParent (io/file manifest_path))]))
                      :when       (license-file? path)]
                  (slurp file))})))

(def ^:private standard-library
  {:name    "The Rust standard library, with compiler-builtins and the other crates that it is built from"
   :source  "https://github.com/rust-lang/rust"
   :license "(MIT OR Apache-2.0) AND MIT AND Apache-2.0 WITH LLVM-exception AND Unicode-3.0"
   :authors ["The Rust Project Developers"]
   :texts   (map kept-text ["Apache-2.0" "MIT" "LLVM-exception" "Unicode-3.0"])})

(defn- linker-runtimes
  "What zig adds to the libraries that dev/platforms/build.sh builds."
  [root]
  (let [zig  (->> (.listFiles (io/file root "target/platforms/python/lib"))
                  (map #(io/file % "site-packages/ziglang"))
                  (filter #(.isDirectory ^File %))
                  first)
        text #(if zig
                [(slurp (io/file zig %))]
                (main/abort "zig's licences are not in target/platforms. Run dev/platforms/tools.sh."))]
    (cond-> [{:name "zig's compiler runtime", :source "https://ziglang.org", :license "MIT", :texts (text "LICENSE")}
             {:name    "LLVM's libunwind"
              :source  "https://llvm.org"
              :license "Apache-2.0 WITH LLVM-exception"
              :texts   (text "lib/libunwind/LICENSE.TXT")}]
      (.exists (io/file root "target/jar-resources/native/windows-x86_64"))
      (conj {:name    "The MinGW-w64 runtime (Windows only)"
             :source  "https://www.mingw-w64.org"
             :license "ZPL-2.1"
             :texts   (text "lib/libc/mingw/COPYING")}))))

(defn- native [{:keys [root]}]
  (concat [standard-library]
          (when-not (str/blank? (System/getenv "PLATFORMS")) (linker-runtimes root))
          (crates root)))

;;; The server's jar

(def ^:private spdx-ids
  "Poms name their licences in free text."
  [[#"(?i)^Apache.*2\.0$" "Apache-2.0"]
   [#"(?i)^The Apache Software License, Version 2\.0$" "Apache-2.0"]
   [#"(?i)^Eclipse Public License.* 1\.0$" "EPL-1.0"]
   [#"(?i)^Eclipse Public License.* 2\.0$" "EPL-2.0"]
   [#"(?i)^MIT License$" "MIT"]
   [#"(?i)^Public Domain, per Creative Commons CC0$" "CC0-1.0"]])

(defn- texts-at [element [tag & more]]
  (if tag
    (mapcat #(texts-at % more) (filter #(= tag (some-> % :tag name)) (:content element)))
    [(str/trim (apply str (:content element)))]))

(defn- pom-licenses
  "The names of the licences in a pom of the local repository, or else in its nearest parent that has any."
  [local-repo group artifact version]
  (let [file (io/file local-repo (str/replace group "." "/") artifact version (str artifact "-" version ".pom"))
        pom  (xml/parse-str (slurp file))]
    (or (seq (texts-at pom ["licenses" "license" "name"]))
        (when-let [parent (seq (mapcat #(texts-at pom ["parent" %]) ["groupId" "artifactId" "version"]))]
          (apply pom-licenses local-repo parent)))))

(defn- jar-texts [^File jar]
  (with-open [zip (ZipFile. jar)]
    (vec (for [entry (sort-by str (enumeration-seq (.entries zip)))
               :when (license-file? (str entry))]
           (slurp (.getInputStream zip entry))))))

(defn- server [project]
  (let [local-repo (or (:local-repo project) (io/file (System/getProperty "user.home") ".m2/repository"))]
    (for [[id version :as dependency] (keys (classpath/get-dependencies :dependencies :managed-dependencies
                                                                        (project/set-profiles project [:server])))
          :let [artifact (name id)
                group    (or (namespace id) artifact)
                spdx     (fn [text] (or (some (fn [[pattern id]] (when (re-find pattern text) id)) spdx-ids) text))]]
      {:name       (str group ":" artifact " " version)
       :source     (str "https://central.sonatype.com/artifact/" group "/" artifact "/" version)
       ;; Several licences in a pom are alternatives.
       :license    (str/join " OR " (map spdx (pom-licenses local-repo group artifact version)))
       :texts      (jar-texts (:file (meta dependency)))
       :more-texts (keep kept-text [artifact])})))

;;; The file

(defn- document
  "Lists the components, then each distinct text once."
  [subject components]
  (let [words   #(str/split (str/trim %) #"\s+")
        texts   (mapcat :texts components)
        numbers (zipmap (distinct (map words texts)) (iterate inc 1))
        number  (comp numbers words)]
    (with-out-str
      (println "Quorate is licensed under the Eclipse Public License 2.0." subject)
      (println "the following software. Its source code is available at the addresses given. The numbered")
      (println "licence texts follow the list.")
      (doseq [{:keys [name source license authors texts]} components]
        (printf "\n%s\n  Source:  %s\n  Licence: %s\n" name source license)
        (when (seq authors) (println "  Authors:" (str/join ", " authors)))
        (println "  Texts:  " (str/join ", " (distinct (map number texts)))))
      (doseq [[n [text]] (sort-by key (group-by number texts))]
        (printf "\n======== Text %d ========\n\n%s\n" n (str/trimr (str/replace text "\r" "")))))))

(defn write!
  "See `leiningen.notices/notices`."
  [{:keys [root] :as project} part]
  (let [[subject components] (case part
                               "native" ["Its native libraries include" (native project)]
                               "server" ["The server's jar includes" (server project)]
                               (main/abort "Name the part: native or server."))
        folder               (io/file root "target/jar-resources/META-INF")
        file                 (io/file folder "licenses" (str "quorate-" part ".txt"))
        text                 (document subject (mapv with-texts (sort-by :name components)))]
    (io/make-parents file)
    (spit file text)
    ;; Otherwise the uberjar would have the file of that name from one of its dependencies.
    (io/copy (io/file repository "LICENSE") (io/file folder "LICENSE"))))
