(ns quorate.compatibility.runner
  "Runs an earlier release's tests in its checkout, and records one result for each; see tests/compatibility."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :as test]
            [quorate.compatibility.selection :as selection])
  (:import (java.io File StringWriter)
           (java.lang ProcessHandle)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.util List)))

(set! *warn-on-reflection* true)

(def ^:private limit-minutes "How long one test may take." 10)

(defn- describe [x]
  (if (instance? Throwable x)
    (str/join ", caused by " (take-while some? (iterate ex-cause x)))
    (binding [*print-length* 100] (pr-str x))))

(defn- selected? [{:keys [only]} id]
  (re-find only id))

(defn- record! [{:keys [release results progress]} result]
  (reset! progress (System/nanoTime))
  (println (if (seq (:failures result)) "FAILED" "done  ") (:test result))
  (spit results (prn-str (assoc result :release release)) :append true))

;; ------------------------------------------------------------------------------------------------------- Clojure

(defn- run-vars!
  "Runs the tests of one namespace. What fails on another thread counts against the test that runs at the time."
  [run lib vars]
  (let [failures (atom [])
        output   (StringWriter.)
        out      *out*
        finish!  (fn [id]
                   (let [text (str output)]
                     (.setLength (.getBuffer output) 0)
                     (binding [*out* out]
                       (print text)
                       ;; clojure.test cannot skip, so tests announce it.
                       (record! run {:test id, :failures (first (reset-vals! failures []))
                                     :skipped (second (re-find #"skipped: (.*)" text))}))))]
    (doseq [kind [:fail :error]]
      (defmethod test/report kind [{:keys [file line expected actual message]}]
        (swap! failures conj (str/join " " (concat [(str file ":" line)] test/*testing-contexts*
                                                   ["expected" (describe expected) "but got" (describe actual)
                                                    message])))))
    (defmethod test/report :end-test-var [{v :var}]
      ;; A test may run tests of its own.
      (when (some #{v} vars)
        (finish! (str (symbol v)))))
    (try (binding [*out* output] (test/test-vars vars))
         (catch Throwable e (swap! failures conj (describe e))))
    (when (seq @failures)
      (finish! (str lib "/use-fixtures")))))

(defn- run-namespace! [{:keys [load-tests] :as run} lib]
  (let [tests (filter #(or (:failures %) (selected? run (:test %)))
                      (try (load-tests lib)
                           (catch Exception e [{:test (str lib "/ns"), :failures [(describe e)]}])))]
    (run! #(record! run %) (filter #(and (not (:var %)) (selected? run (:test %))) tests))
    (run-vars! run lib (keep :var tests))))

;; ---------------------------------------------------------------------------------------------------------- Java

(defn- run-program!
  "Runs a main class in a new directory. It passes if it exits with 0."
  [run id & arguments]
  (when (selected? run id)
    (let [directory     (.toFile (Files/createTempDirectory (.toPath (io/file ".")) "run" (make-array FileAttribute 0)))
          ^List command (concat [(str (System/getProperty "java.home") "/bin/java") "-XX:TieredStopAtLevel=1"
                                 "-cp" (System/getProperty "java.class.path")]
                                arguments)
          process       (.start (doto (ProcessBuilder. command) (.directory directory) (.redirectErrorStream true)))
          output        (slurp (.getInputStream process))
          status        (.waitFor process)]
      (print output)
      (record! run {:test id, :failures (when-not (zero? status) [(str "Exit status " status ": " output)])}))))

(defn- run-class! [run ^File file source]
  (let [package    (second (re-find #"(?m)^package (.+);" source))
        class-name (str (some-> package (str ".")) (str/replace (.getName file) #"\.java$" ""))]
    (cond
      ;; Loaded on demand, since the class path for Ring's adapter has no JUnit launcher.
      (str/includes? source "@Test")
      ((requiring-resolve 'quorate.compatibility.junit/run-class!)
       class-name #(selected? run %) #(record! run {:test %1, :skipped %2, :failures (mapv describe %3)}))

      ;; The programs in a package are servers, which do not end.
      (and (str/includes? source "void main(") (not package))
      (run-program! run (str class-name "/main") class-name "data"))))

;; ---------------------------------------------------------------------------------------------------------------

(defn- run-file! [run file]
  (let [source (slurp file)
        lib    (second (re-find #"\(ns ([\w.-]+)" source))]
    (cond (str/ends-with? file ".java") (run-class! run (io/file file) source)
          (str/ends-with? lib "-test")  (run-namespace! run (symbol lib))
          :else                         (run-program! run (str lib "/-main") "clojure.main" "-m" lib))))

(defn- halt! [status]
  (flush)
  (run! #(.destroyForcibly ^ProcessHandle %) (.toList (.descendants (ProcessHandle/current))))
  (System/exit status))

(defn- watch! [{:keys [progress]}]
  (while (< (- (System/nanoTime) (long @progress)) (* (long limit-minutes) 60000000000))
    (Thread/sleep 1000))
  (println "The next test did not end within" limit-minutes "minutes.")
  (halt! 1))

(defn -main
  "Runs the tests in `files` whose names match the regex `only`, and appends their results to the file `results`."
  [release only results & files]
  (let [run {:release release, :only (re-pattern only), :results results, :progress (atom (System/nanoTime))
             :load-tests (selection/loader ".")}]
    (doto (Thread. #(watch! run)) (.setDaemon true) .start)
    (try (run! #(run-file! run %) files)
         (halt! 0)
         (catch Throwable e
           (.printStackTrace e)
           (halt! 1)))))
