(ns quorate.console.data-test
  "The data view in Chromium."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [clojure.test.check.generators :as gen]
            [quorate.console.browser :as browser :refer [keys!]]
            [quorate.console.user :as user :refer [fill! go! hostile open! press! sees sees-no until value with-server]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.ring.json :as json]
            [quorate.tools.http :refer [escaped]]))

(set! *warn-on-reflection* true)

(use-fixtures :once browser/with-browser)
(use-fixtures :each user/check-page)

(defn- transact [server space operation]
  (let [{:keys [status json text]} (api/call server (str "POST /_txn?keys=" space) :body {:then [operation]})]
    (assert (= 200 status) text)
    (first (:results json))))

(defn- tab-to! [label]
  (is (some true? (repeatedly 30 #(do (keys! :tab) (= label (value "document.activeElement.textContent"))))) label))

(deftest keys-are-live-and-edits-are-guarded
  (with-server [store server]
    (api/call server "PUT /colours/sky?ttl=90000" :body "blue")
    (kv/put!! store [:users 42] {:name hostile})
    (open! server "data?key=colours/sky")
    (sees "blue" "TTL 1 d" #"Revision \d+" "colours/ sky")
    (testing "a concurrent change is shown and never overwritten"
      (press! "Edit")
      (fill! :value "red")
      (api/call server "PUT /colours/sky?keep_ttl=true" :body "grey")
      (sees "changed while you were editing" "grey")
      (press! "Save")
      (sees "nothing was written")
      (is (= "grey" (api/text server "GET /colours/sky"))))
    (testing "leaving a draft asks first"
      (go! "overview")
      (press! "Cancel")
      (is (until "location.hash.includes('sky') && all('textarea')[0].value === 'red'")))
    (testing "saving keeps the TTL"
      (press! "Cancel" "Edit")
      (fill! :value hostile)
      (press! "Save")
      (sees "Saved" hostile)
      (is (:ttl_ms (api/data server "GET /_ttl/colours/sky"))))
    (testing "a new key overwrites none"
      (transact server "raw" {:put ".", :value "dot"})
      (press! "New key")
      (doseq [k ["colours/sky" "."]]
        (fill! :key k)
        (press! "Save")
        (sees "already exists"))
      (fill! :keys "edn", :key "[:users,43]", :value "#{1}", :expiry "ttl", :ttl "270000")
      (press! "Save")
      (sees "TTL 3 d")
      (is (= #{1} (:value (kv/get!! store [:users 43])))))
    (testing "with the keyboard alone"
      (tab-to! "[:users]")
      (keys! :right)
      (sees "42 43")
      (keys! :down :enter)
      (sees (pr-str {:name hostile}))
      (kv/put!! store [:users 41] 1)
      (sees "41 42 43")
      (is (= "42" (value "document.activeElement.textContent")) "a live update leaves the focus alone")
      (tab-to! "Delete")
      (is (value "getComputedStyle(controls('Delete')[0]).color !== getComputedStyle(controls('Find')[0]).color"))
      (keys! :enter)
      (sees "Delete [:users 42]?")
      (keys! :enter)
      (until "!document.querySelector('dialog')")
      (is (kv/get!! store [:users 42]) "the default is to cancel")
      (press! "Delete")
      (keys! :tab :enter)
      (sees "does not exist")
      (is (nil? (kv/get!! store [:users 42]))))))

(defn- box-has [text]
  (is (until "all('textarea')[0]?.value === args[0]" text)))

;; The text stayed as it was and was read in the new format, so saving stored unrelated bytes.
(defn- check-formats [server]
  (doseq [[k content format converted] [["text" {:value "hello world1"} "base64" "aGVsbG8gd29ybGQx"]
                                        ["json" {:value "[1]"} "base64" "WzFd"]
                                        ["lines" {:value "a\r\nb"} "base64" "YQ0KYg=="]
                                        ["binary" {:base64 "//4BAgM="} "text" nil]
                                        ["unix" {:value "a\nb"} "crlf" nil]]]
    (transact server "raw" (assoc content :put k))
    (go! (str "data?key=" k))
    (press! "Edit")
    (fill! :encoding format)
    (if converted
      (box-has converted)
      (do (sees "saving will store another value")
          (press! "Cancel")
          (user/sees-no-dialog)))
    (press! "Save")
    (sees (str "Saved " k))
    (is (= content (dissoc (transact server "raw" {:get k}) :revision))))
  (go! "data?key=binary")
  (press! "Edit")
  (fill! :value "aGk=", :encoding "text")
  (box-has "hi")
  (press! "Cancel"))

(defn- tree-shows [text]
  (is (until "text('.tree').endsWith(args[0])" (str "Typed keys " text))))

;; Only whole keywords were found, and an open string was a syntax error.
(defn- check-search [store]
  (doseq [k [:config :conf/a :other ["users" "ada" 1] ["users" "adam"] ["users" "ben"] [:orders 42]]]
    (kv/put!! store k 1))
  (doseq [[search found] {":conf" ":config :conf/a", ":conf/" ":conf/a", "[:ord" "[:orders]", "[:orders " "[:orders 42]"
                          "[\"users\" \"ad" "[\"users\" \"ada\"] [\"users\" \"adam\"]"
                          "[:orders 4" "No key matches. Only a string or keyword at the end may be incomplete."}]
    (go! (str "data?prefix=" (escaped search)))
    (tree-shows found)))

(defn- check-pages [server]
  (dotimes [n 26]
    (api/call server (str "PUT /pg/" (+ 100 n)) :body "v"))
  (testing "a link reveals a key that is not on the first page"
    (go! "data?key=pg/125")
    (is (until "text('.tree [aria-current]') === '125'")))
  (testing "the last page loses its only key"
    (press! "Next")
    (sees "Page 2")
    (press! "Delete" "Delete")
    (sees "Deleted" "pg/ 100 101")
    (is (until "!/125|Page|No key/.test(text('.tree ul ul'))"))))

(deftest editing-and-finding-keys
  (with-server [store server]
    (api/call server "PUT /k" :body "old")
    (open! server "data?key=k")
    (sees "old" "No expiry")
    (press! "Edit")
    (fill! :value "new")
    (press! "Save")
    (sees "Saved" "No expiry")
    (is (= "new" (api/text server "GET /k")) "a permanent key stays so")
    (testing "a dialog does not outlive its key's page"
      (press! "Delete")
      (go! "data?key=other")
      (user/sees-no-dialog))
    (testing "sizes"
      (is (= ["999 B" "1,016 B" "1.5 KiB" "1,016 KiB"]
             (value "args.map((await import('./_page/core/format.js')).size)" 999 1016 1536 (* 1016 1024)))))
    (testing "formats" (check-formats server))
    (testing "search" (check-search store))
    (testing "pages" (check-pages server))
    (testing "a draft outlasts someone else's first token"
      (go! "data?key=k")
      (press! "Edit")
      (fill! :value "draft", :expiry "ttl", :ttl "90000")
      (let [admin (api/with-token server {:admin true})]
        (sees "Sign in" "Your unsaved value")
        (user/sign-in! (:token (api/with-token admin {:read ["other"]})))
        (sees "is not allowed")
        (is (value "!all('textarea').length") "a token that may not read the key does not get the draft")
        (is (= 204 (api/status admin (str "DELETE /_tokens/" (value "text('#session > .muted')")))))
        (user/sign-in! (:token admin))
        (box-has "draft")
        (press! "Save")
        (sees "Saved k" "TTL 1 d")
        (testing "signing out asks first"
          (press! "Edit")
          (fill! :value "second draft")
          (press! "Sign out")
          (sees "Discard your changes?")
          (press! "Cancel")
          (box-has "second draft")
          (user/sees-no-dialog)
          (press! "Sign out" "Discard")
          (sees "Sign in")
          (sees-no "unsaved"))))))

(def ^:private awkward-json "{\"id\":9007199254740993,\"id\":1.10,\"e\":1E400,\"2\":\"\\u0041,  :\",\"1\":[{},-0]}")

(def ^:private awkward-edn
  (str "{:id 9007199254740993, :n 123456789012345678901234567890N, :m 1.10M, :r 1/3, :c [\\( \\, \\\" \\space], "
       ":t #my/tag {:s #{##Inf}}, :u #uuid \"00000000-0000-0000-0000-000000000001\", :s \"a\\r\\n  ;b\"}"))

(defrecord Order [id])

(def ^:private jvm-values
  [(->Order 1) (sorted-map :b 1, :a 2) (sorted-set 2 1) (java.util.Date. 1) (java.time.Instant/ofEpochSecond 1 1)
   (byte-array [1 -1]) (float 0.1) -0.0 ##NaN \return "\\\r" (biginteger 1) {:a/b 1} '(a b#)])

(deftest saving-never-changes-a-value
  (with-server [store server]
    (open! server "data")
    (doseq [[space k content] [["raw" "crlf" {:value "a\r\nb"}] ["raw" "mixed" {:value "a\rb\nc"}]
                               ["raw" "bom" {:value "\uFEFFa"}] ["raw" "binary" {:base64 "/wAB"}]
                               ["raw" ".." {:value ""}] ["raw" "two\nlines" {:value "\nv"}]
                               ["raw" hostile {:value awkward-json}] ["edn" "\"bytes\"" {:value "{:a 1}"}]
                               ["edn" ":app/config" {:edn awkward-edn}]]]
      (transact server space (assoc content :put k))
      (let [before (transact server space {:get k})]
        (go! (str "data?keys=" space "&key=" (escaped k)))
        (press! "Edit" "Save")
        (sees "Saved")
        (let [after (transact server space {:get k})]
          (is (not= (:revision before) (:revision after)) k)
          (is (= (dissoc before :revision) (dissoc after :revision)) k))))
    (sees hostile "9007199254740993")
    (kv/put!! store :jvm jvm-values)
    (let [before (api/text server "GET /:jvm?keys=edn")]
      (go! "data?keys=edn&key=:jvm")
      (press! "Edit" "Save")
      (sees "Saved :jvm")
      ;; The server prints EDN again, and may put a space after a record's tag.
      (is (= before (str/replace (api/text server "GET /:jvm?keys=edn") "Order {" "Order{"))))
    (let [pretty   #(browser/js "const { pretty } = await import('./_page/values/pretty.js');
                                 return args[1].map(text => pretty(text, args[0]))" %1 %2)
          generate (fn [generator] (mapv #(gen/generate generator 25 %) (range 150)))
          scalar   (gen/one-of [gen/string-ascii gen/large-integer gen/boolean])
          forms    (generate (gen/recursive-gen gen/container-type
                                                (gen/one-of [scalar gen/char-ascii gen/keyword-ns gen/uuid gen/ratio])))
          objects  (generate (gen/recursive-gen #(gen/one-of [(gen/vector %) (gen/map gen/string-ascii %)]) scalar))]
      (is (= [(str "{\n  \"id\": 9007199254740993,\n  \"id\": 1.10,\n  \"e\": 1E400,\n"
                   "  \"2\": \"\\u0041,  :\",\n  \"1\": [{}, -0]\n}")]
             (pretty "json" [awkward-json])))
      (is (= 8 (count (str/split-lines (first (pretty "edn" [awkward-edn]))))))
      (is (= forms (map edn/read-string (pretty "edn" (map pr-str forms)))))
      (is (= objects (map json/read (pretty "json" (map json/write objects)))))
      (let [untouched ["[1  2" "[1 ; 2\n 3]" "[1  \"2]" "(1  ]" "#:a{:b 1}" (str/join (repeat 5000 "["))]]
        (is (= untouched (pretty "edn" untouched)))))))

(deftest late-responses-are-discarded
  (with-server [_ server]
    (open! server "data")
    (is (= ["new"] (browser/js "const { poll } = await import('./_page/core/poll.js');
                                const lifetime = new AbortController(), answers = [], delivered = [];
                                const refresh = poll(lifetime.signal, () => new Promise(r => answers.push(r)),
                                                     ({ value }) => delivered.push(value));
                                await null;
                                refresh();
                                answers[1]('new');
                                answers[0]('old');
                                await new Promise(resolve => setTimeout(resolve));
                                lifetime.abort();
                                return delivered")))
    ;; The Sign in page asked every two seconds, and each refusal went into the audit log.
    (testing "a denied load is not repeated"
      (is (= [0 0 1]
             (browser/js "const { poll } = await import('./_page/core/poll.js');
                          const { setTimeout: real } = window, found = [];
                          for (const status of [401, 403, 503]) {
                            const lifetime = new AbortController();
                            let timers = 0;
                            window.setTimeout = (...all) => (timers++, real(...all));
                            await new Promise(deliver => poll(lifetime.signal,
                              () => Promise.reject(Object.assign(new Error(), { status })), deliver));
                            window.setTimeout = real;
                            lifetime.abort();
                            found.push(timers);
                          }
                          return found"))))))

(defn- check-bounds []
  (is (> 600 (long (value "document.querySelectorAll('*').length"))))
  (let [requests (value "performance.getEntriesByType('resource').filter(r => r.initiatorType === 'fetch')
                           .map(r => [r.name, r.decodedBodySize])")]
    (is (< 1 (count (set (map first requests))) 20))
    (is (empty? (filter #(< 20000 (long (second %))) requests))))
  (value "performance.clearResourceTimings()"))

(deftest large-stores-cost-no-more
  (with-server [store server]
    (let [n (long (parse-long (or (System/getenv "QUORATE_CONSOLE_KEYS") "5000")))]
      (doseq [batch (partition-all 5000 (range n))
              :let  [lines (map #(str "{\"key\":\"stock/" (+ 10000000 (long %)) "\",\"value\":\"v\"}\n") batch)]]
        (is (= 200 (api/status server "POST /_keys" :body (str/join lines)))))
      (api/call server "PUT /zebra" :body "v")
      (run! deref (mapv #(q/put! (q/queue store (str "q" %)) 1) (range 1000 2000)))
      (open! server "data")
      (sees "stock/ zebra")
      (press! "stock/" "Next")
      (sees "10000025" "Page 2")
      (sees-no "10000024")
      (check-bounds)
      (fill! :prefix (str "stock/" (+ 9999999 n)))
      (press! "Find" (str "stock/" (+ 9999999 n)))
      (sees "Revision")
      (press! "Queues and logs")
      (sees "q1000")
      (press! "Next")
      (sees "q1049")
      (check-bounds)
      (fill! :search "1999")
      (sees "q1999"))))
