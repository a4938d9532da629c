;; The project's own tasks live beside this file; they need no plugin.
(doseq [task ["native_library" "native_resources" "compiled_classes" "server_classes" "ring_server" "published"
              "notices" "plain_repl" "class_path"]]
  (load-file (str (.getParent (clojure.java.io/file *file*)) "/dev/lein/" task ".clj")))

;; What the ring server and the loader need; programs that use the library do not get it.
(def programs
  '[[tools.jackson.core/jackson-core "3.3.1"] ; reads JSON strictly
    [org.webjars.npm/uplot "1.6.30"] ; the console's plots; later versions have no WebJar
    ;; quorate.load's connections. java.net.http needs too much CPU for a load generator.
    [org.apache.httpcomponents.core5/httpcore5 "5.5.1"]
    ;; quorate.load's: text as bytes, latencies, command line, Zipf's distribution.
    [commons-io "2.22.0"]
    [org.apache.commons/commons-csv "1.14.1"]
    [org.hdrhistogram/HdrHistogram "2.2.2"]
    [org.clojure/tools.cli "1.4.256"]
    [org.apache.commons/commons-rng-sampling "1.7"]])

(def core-async '[org.clojure/core.async "1.9.865"])

;; The parent pom of 12.1.17 could not be downloaded.
(def jetty '[[org.eclipse.jetty/jetty-server "12.1.16"]])

;; Only the standalone server chooses where Jetty logs. Applications bring their own SLF4J provider.
(def standalone '[[org.slf4j/slf4j-jdk14 "2.0.20"]])

;; The classes are the same for all tasks, so they are compiled without further profiles, such as :repl.
(def compile-classes ["with-profile" "default,compiled" "compiled-classes"])

(defproject quorate "0.7.0"
  :description "Replicated, durable state inside a JVM: Raft in Rust, driven from Clojure."
  :license {:name "Eclipse Public License 2.0" :url "https://www.eclipse.org/legal/epl-2.0/"}

  ;; nREPL and Ring from Debian, for machines that cannot reach Clojars. Debian ships no checksum files.
  :repositories ~(if (.isDirectory (java.io.File. "/usr/share/maven-repo"))
                   [["debian" {:url "file:///usr/share/maven-repo" :checksum :ignore}]]
                   [])
  :dependencies [[org.clojure/clojure "1.12.8"]
                 [org.clojure/tools.logging "1.3.2"]]

  :source-paths ["clj/src" "clj/server"]
  :java-source-paths ["clj/java"]
  :resource-paths ["clj/resources"]
  :test-paths ["tests/clj"]
  ;; Apart from Cargo's files, so that `lein clean` leaves those alone.
  :target-path "target/lein"
  ;; What `lein uberjar` builds on its way. The task `published` makes the library's jar.
  :jar-name "with-everything-%s.jar"
  :javac-options ["--release" "25" "-Xlint:all,-path"]
  :prep-tasks ["native-library" "javac" "compile"]
  ;; Replaces Leiningen's own options: those would stop the compiler at its first tier.
  :jvm-opts ^:replace ~(leiningen.native-library/jvm-options (.getParent (clojure.java.io/file *file*)))

  :main ^:skip-aot quorate.ring.main
  :aliases {"ring"      ["ring-server"]
            "run"       ["with-profile" "+compiled" "run"]
            "repl"      ["with-profile" "+compiled" "plain-repl"]
            ;; Jars have the native library.
            "published" ["with-profile" "+with-library" "published"]
            "install"   ["with-profile" "+with-library" "published" "install"]
            "uberjar"   ["with-profile" "+server" "uberjar"]}
  :repl-options {:init-ns user}

  :profiles {:default [:leiningen/default :programs :standalone]
             :programs {:dependencies ~(into programs jetty)}
             ;; fluree/raft brings core.async along, so the artifact quorate-fluree does too.
             :fluree {:dependencies [~core-async]}
             :standalone {:dependencies ~standalone}
             ;; Ring's own adapter, for the chat example and tests/stock-ring. It runs on Jetty 9, so use this profile
             ;; instead of the default ones: `lein with-profile stock-ring test`.
             :stock-ring [:compiled
                          {:source-paths ["examples/chat/src" "tests/clj"]
                           :test-paths   ^:replace ["tests/stock-ring"]
                           :dependencies ~(into programs '[[ring/ring-core "1.8.2"] [ring/ring-jetty-adapter "1.8.2"]])
                           ;; Debian's poms call every version "debian".
                           :managed-dependencies [[org.clojure/clojure "1.12.8"]
                                                  [commons-fileupload "1.6.0"]
                                                  [commons-io "2.22.0"]
                                                  [crypto-random "1.2.1"]
                                                  [crypto-equality "1.0.0"]
                                                  [ring/ring-core "1.8.2"]
                                                  [ring/ring-codec "1.2.0"]
                                                  [ring/ring-servlet "1.8.2"]]}]
             :dev {:source-paths ["clj/fluree" "examples/orders/src" "examples/kv-fluree/src" "examples/tickets/src"
                                  "examples/branches/src"]
                   :dependencies [[org.clojure/test.check "1.1.3"] ~core-async]}
             ;; For the artifact quorate-junit; programs that use the library do not get JUnit.
             :provided {:java-source-paths ["clj/junit"]
                        :dependencies [[org.junit.jupiter/junit-jupiter-api "6.1.3"]]}
             ;; `lein run`, `lein ring` and `lein repl` start from compiled classes.
             :compiled {:compile-path ~(leiningen.compiled-classes/path (.getParent (clojure.java.io/file *file*)))
                        :prep-tasks ^:replace ["native-library" ~compile-classes]}
             ;; Only a REPL loads user.clj; a server and the tests start without it.
             :repl {:source-paths ["clj/dev"]}
             :test {:cargo-features ["echo"]
                    :jvm-opts ["-Xcheck:jni"
                               ;; Half of the processor time: most of the code runs only a few times.
                               "-XX:TieredStopAtLevel=1" "-XX:+UseSerialGC" "-XX:MetaspaceSize=256m"]
                    :dependencies [[org.junit.jupiter/junit-jupiter-engine "6.1.3"]
                                   [org.junit.platform/junit-platform-launcher "6.1.3"]
                                   ;; Its cron parser, which needs nothing but spring-core, is the reference for ours.
                                   [org.springframework/spring-context "7.1.1"
                                    :exclusions [org.springframework/spring-aop org.springframework/spring-beans
                                                 org.springframework/spring-expression commons-logging
                                                 io.micrometer/micrometer-observation]]]}
             ;; For `make dist`: one jar with everything, all of it compiled.
             ;; An uberjar leaves out what comes from the profile :default.
             :server [:with-library {:dependencies       ~(vec (concat programs jetty standalone))
                                     :auto-clean         false
                                     :main               ^:skip-aot quorate.cli.Main
                                     :manifest           {"Enable-Native-Access" "ALL-UNNAMED"}
                                     :prep-tasks         ^:replace ["native-resources" ["notices" "native"]
                                                                    ["notices" "server"] ~compile-classes]
                                     ;; The task `notices` collects the dependencies' files, which share these names.
                                     :uberjar-exclusions [#"module-info\.class$" #"^META-INF/(LICENSE\.txt|NOTICE)"]
                                     :uberjar-name       "quorate-server.jar"}]
             ;; For the task `published`. `native-resources` puts the native library there.
             :with-library [:compiled {:resource-paths ["target/jar-resources"]
                                       :prep-tasks     ^:replace ["native-resources" ["notices" "native"]
                                                                  ~compile-classes]}]})
