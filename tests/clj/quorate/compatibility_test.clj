(ns quorate.compatibility-test
  "The logic of `make test-released`, which itself needs the git history and is too long for every run."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters]
            [quorate.compatibility.differences :as differences]
            [quorate.compatibility.moves :as moves]
            [quorate.compatibility.selection :as selection])
  (:import (clojure.lang DynamicClassLoader RT)
           (java.io File)))

(set! *warn-on-reflection* true)

(deftest only-the-listed-failures-are-accepted-and-all-of-them-must-occur
  (let [expected (differences/expectations [{:releases ["1"], :tests {"a/x" ["old words" "old code"]}}])
        result   (fn [release test & failures] {:release release, :test test, :failures failures})
        listed   (result "1" "a/x" "no old words" "no old code")
        problems #(map (juxt :release :test :unlisted :obsolete) (differences/problems expected %&))
        obsolete [["1" "a/x" nil "old words"] ["1" "a/x" nil "old code"]]]
    (is (empty? (problems listed (result "1" "a/y"))))
    (testing "a failure of another test, release or assertion"
      (is (= [["1" "a/y" "no old words" nil]] (problems listed (result "1" "a/y" "no old words"))))
      (is (= [["2" "a/x" "no old words" nil]] (problems listed (result "2" "a/x" "no old words"))))
      (is (= [["1" "a/x" "lost data" nil]] (problems (update listed :failures conj "lost data")))))
    (testing "a listed test that passes wholly or in part, or does not run"
      (is (= obsolete (problems (result "1" "a/x"))))
      (is (= (rest obsolete) (problems (result "1" "a/x" "no old words"))))
      (is (= obsolete (problems {:release "1", :test "a/x", :left-out "quorate.impl.node"})))
      (is (= obsolete (problems))))
    (is (empty? (problems {:release "1", :test "a/x", :skipped "nginx is not installed"})))
    (testing "a race may or may not occur, and excuses nothing else"
      (let [racy (differences/expectations [{:kind :race, :releases ["1"], :tests {"a/x" ["late"]}}])]
        (is (= [[] [] ["lost data"]]
               (for [failures [[] ["too late"] ["lost data"]]]
                 (map :unlisted (differences/problems racy [(apply result "1" "a/x" failures)])))))))))

(deftest every-listed-difference-has-a-kind-a-release-and-a-reason
  (let [listed   (edn/read-string (slurp "tests/compatibility/differences.edn"))
        releases (set (map second (re-seq #"(?m)^\| (\d+\.\d+\.\d+) \|" (slurp "tests/released/README.md"))))]
    (is (seq listed))
    (doseq [{:keys [kind reason tests] :as difference} listed]
      (is (and (differences/kinds kind)
               (seq (:releases difference))
               (every? releases (:releases difference))
               (not (str/blank? reason))
               (or (= :break kind) (seq tests))
               (every? #(and (seq %) (not-any? str/blank? %)) (vals tests)))
          (pr-str difference)))))

(def ^:private sources
  '{quorate.former.support
    [(ns quorate.former.support
       (:require [quorate.impl.former :as former]))
     (defn harmless "May mention quorate.impl." [] 1)
     (defn peek-inside [] (former/state))]

    quorate.former.api-test
    [(ns quorate.former.api-test
       (:require [clojure.test :refer [deftest]]
                 [quorate.former.support :as support :refer [peek-inside]]
                 [quorate.kv :as kv]
                 [quorate.ring.former :as ring]
                 [quorate.ring.futures :refer [done]]
                 [quorate.ring.text :as text])
       (:import (quorate.impl Former)))
     (defn- indirectly [] (support/peek-inside))
     (deftest public [kv/open (support/harmless)])
     (deftest by-helper (indirectly))
     (deftest by-referred-helper (peek-inside))
     (deftest by-constructor (Former.))
     (deftest by-static-method (Former/now))
     (deftest by-private-var #'kv/put-options)
     (deftest by-removed-part-of-the-server (ring/handle))
     (deftest by-moved-parts-of-the-server (done (text/fmt "")))
     (deftest by-var-removed-after-a-move (text/former))
     (deftest by-script ["bin/quorate-load"])
     (deftest removed-public-function (kv/former))]

    quorate.former.fixture-test
    [(ns quorate.former.fixture-test
       (:require [clojure.test :refer [deftest use-fixtures]]
                 [quorate.former.support :as support]))
     (deftest by-fixture 1)
     (use-fixtures :once (fn [f] (support/peek-inside) (f)))]})

(defn- selected [^File directory libs]
  (doseq [[lib forms] sources]
    (spit (doto (io/file directory (str (str/replace (namespace-munge lib) "." "/") ".clj")) io/make-parents)
          (str/join "\n" (map pr-str forms))))
  (with-bindings {Compiler/LOADER (doto (DynamicClassLoader. (RT/baseLoader)) (.addURL (.toURL (.toURI directory))))}
    (try (into {}
               (map (fn [{:keys [test left-out failures]}]
                      [(name (symbol test)) (or left-out (if failures :fails :runs))]))
               (mapcat (selection/loader directory) libs))
         (finally (run! remove-ns (concat (keys sources) '[quorate.impl.former quorate.ring.former]))))))

(deftest every-moved-namespace-is-at-its-new-place
  (doseq [lib (vals moves/namespaces)]
    (is (.isFile (io/file "clj/src" (str (str/replace (namespace-munge lib) "." "/") ".clj"))) lib))
  (is (= "[quorate.common.text :as t] quorate.common.text/fmt quorate.ring.text-test :quorate.ring.text/k"
         (moves/updated
          "[quorate.ring.text :as t] quorate.ring.text/fmt quorate.ring.text-test :quorate.ring.text/k"))))

(deftest a-test-is-left-out-exactly-if-it-depends-on-internals
  (is (= {"public"                        :runs
          "removed-public-function"       :fails
          "by-helper"                     "quorate.impl.former"
          "by-referred-helper"            "quorate.impl.former"
          "by-fixture"                    "quorate.impl.former"
          "by-constructor"                "quorate.impl.Former"
          "by-static-method"              "quorate.impl.Former"
          "by-private-var"                "quorate.kv/put-options"
          "by-removed-part-of-the-server" "quorate.ring.former"
          "by-moved-parts-of-the-server"  :runs
          "by-var-removed-after-a-move"   "quorate.common.text/former"
          "by-script"                     "bin/quorate-load"}
         (clusters/with-directory #(selected % '[quorate.former.api-test quorate.former.fixture-test])))))
