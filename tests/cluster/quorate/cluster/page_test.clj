(ns quorate.cluster.page-test
  "The page for browsers in Chromium. With QUORATE_PICTURES in the environment, a folder, the pictures of the manual are
  taken."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cli.http :as http-client]
            [quorate.cluster.browser :as browser]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.ring.json :as json]
            [quorate.ring.trends :as trends]))

(set! *warn-on-reflection* true)

(defn- text [browser id]
  (browser/js browser "return document.getElementById(arguments[0]).textContent" id))

(defn- shows?
  "Waits until the element `id` has the text `part`."
  [browser id part]
  (or (process/eventually 60 #(str/includes? (text browser id) part))
      (println (text browser id))))

(defn- picture! [browser picture]
  (when-let [folder (System/getenv "QUORATE_PICTURES")]
    (browser/picture! browser (str folder "/" picture ".png"))))

(defn- press!
  "Clicks the first button with this text or label in the element `id`, once it is there."
  [browser id label]
  (is (process/eventually 60 #(browser/js browser "const button = [...document.getElementById(arguments[0])
                                                     .querySelectorAll('button')]
                                                     .find(b => [b.textContent, b.ariaLabel].includes(arguments[1])
                                                           && b.checkVisibility());
                                                   button?.click();
                                                   return !!button" id label))
      label))

(defn- holds?
  "Waits until the JavaScript expression is true."
  [b expression & args]
  (process/eventually 60 #(apply browser/js b
                                 (str "const at = id => document.getElementById(id); return !!(" expression ")") args)))

(defn- answer!
  "Answers the question, and waits until the browser has told the page."
  [b label]
  (browser/js b "window.answered = false; document.getElementById('sure').onclose = () => window.answered = true")
  (press! b "sure" label)
  (holds? b "answered"))

(defn- enter! [b id value]
  (browser/js b
              "const field = document.getElementById(arguments[0]); field.value = arguments[1];
               field.dispatchEvent(new Event('input'))" id value))

(defn- idle? [b]
  (holds? b "!document.querySelector('[data-busy]')"))

(defn- find! [b prefix]
  (enter! b "prefix" prefix)
  (press! b "find" "Find")
  (idle? b))

(defn- post [server path content & options]
  (json/read (:text (apply http/ask server "POST" path :body (json/write content) options))))

(defn- transact [server & writes]
  (first (get (post server "/_txn" {"then" writes}) "results")))

(defn- opening-and-saving-changes-nothing
  "Form fields drop line breaks and CRs, decoders the BOM, and URLs their dots."
  [b server]
  (doseq [[k value] {"crlf" {"value" "a\r\nb"}, "mixed" {"value" "a\rb\nc"}, "bom" {"value" "\uFEFFa"}
                     "binary" {"base64" "/wAB"}
                     ".." {"value" "dots"}, "two\nlines" {"value" "v"}}]
    (testing (pr-str k)
      (transact server (assoc value "put" k))
      (let [stored #(transact server {"get" k})
            before (get (stored) "revision")]
        (find! b (first (str/split-lines k)))
        (is (shows? b "found" (subs k 0 2)))
        (browser/js b "document.querySelector('#found button').click()")
        (is (shows? b "revision" (str "Revision " before ".")))
        (press! b "edit" "Save")
        (idle? b)
        (is (process/eventually 60 #(not= before (get (stored) "revision"))))
        (is (= value (dissoc (stored) "revision")))
        (transact server {"delete" k})))))

(defn- a-new-key-overwrites-none [b server]
  (transact server {"put" ".", "value" "green"})
  (doseq [k ["colours/sea" "."]]
    (press! b "edit" "New key")
    (enter! b "key" k)
    (press! b "edit" "Save")
    (is (shows? b "message" "exists already"))
    (is (= "green" (get (transact server {"get" k}) "value"))))
  (transact server {"delete" "."}))

(defn- late-answers-are-dropped [b]
  (find! b "colours/s")
  (browser/js b "const real = fetch,
                   held = new Promise(resolve => window.release = () => { window.fetch = real; resolve(); });
                 window.fetch = (path, options) => path.endsWith('sea')
                   ? held.then(() => real(path, options)) : real(path, options)")
  (press! b "found" "colours/sea")
  (press! b "found" "colours/sky")
  (is (holds? b "at('key').value === 'colours/sky'"))
  (doseq [prefix ["colours/sea" "colours/sky"]]
    (enter! b "prefix" prefix)
    (press! b "find" "Find"))
  (is (holds? b "at('found').textContent === 'colours/sky'"))
  (browser/js b "release()")
  (idle? b)
  (is (= ["colours/sky" "colours/sky"]
         [(text b "found") (browser/js b "return document.getElementById('key').value")])))

(defn- more-continues-the-list [b server]
  (apply transact server (for [i (range 100 201)] {"put" (str "stock/" i), "value" "v"}))
  (find! b "stock/")
  (is (shows? b "found" "stock/199"))
  (enter! b "prefix" "other")
  (browser/js b "document.getElementById('more').click()")
  (is (shows? b "found" "stock/200")))

(defn- news-leave-the-focus
  "The answers are altered on their way, to states that are costly to bring about."
  [b]
  (browser/js b "(window.focused = document.querySelector('[aria-label=\"Remove c\"]')).focus();
                 window.real = fetch;
                 window.fetch = async (path, options) => {
                   if (path !== './_cluster') return real(path, options);
                   const cluster = await (await real(path, options)).json();
                   Object.assign(cluster.members[0].status,
                                 {diverged: [{server: 'c'}], disk: {free_bytes: 1, total_bytes: 100}});
                   cluster.members.splice(1, 0, {name: 'former', reachable: true, status: {role: 'learner'}});
                   cluster.foreign = [{name: 'stray', url: null, cluster_id: '0a'}];
                   return Response.json(cluster);
                 }")
  (is (shows? b "members" "not a member"))
  (is (shows? b "problems" "c: Its state differs"))
  (is (shows? b "problems" "stray belongs to another cluster"))
  (is (shows? b "problems" "99 % full"))
  (is (browser/js b "window.fetch = real; return focused === document.activeElement"))
  (is (holds? b "!at('members').textContent.includes('former')")))

(defn- partitions-show-only-if-there-are-any
  "`quorate.cluster.partitions-test` holds a real answer to this form."
  [b]
  (is (holds? b "at('partitioned').hidden && at('shares').hidden"))
  (browser/js b "window.fetch = async (path, options) => path !== './_cluster' ? real(path, options) : Response.json({
                   ...await (await real(path, options)).json(), replicas: 1, split_at: 'g', draining: ['c'],
                   partitions: [{partition: 2, from: '<b>g', to: null, servers: ['a'], leader: null,
                                 joining: ['a'], leaving: ['c'], pinned: true, keys: 0,
                                 problems: [{server: 'a', problem: 'Full.'}]}]})")
  (doseq [[id part] {"partitions" "<b>g", "partitioned" "a joins, c leaves, pinned", "members" "1, leads 0, draining"
                     "problems" "a, partition 2: Full."
                     "join" "--replicas 1 --split-at g"}]
    (is (shows? b id part)))
  (is (holds? b "!at('partitioned').hidden && !at('backup').hidden"))
  (browser/js b "window.fetch = real"))

(defn- a-token-with-few-rights [b server]
  (let [admin (get (post server "/_tokens" {"name" "ops", "admin" true}) "token")
        _     (is (holds? b "!at('access').hidden"))
        shop  (get (post server "/_tokens" {"name" "shop", "write" ["orders/"]}
                         :headers {"Authorization" (str "Bearer " admin)}) "token")]
    (is (process/eventually 60 #(= 200 (:status (http/fetch server "/_trends"
                                                            :headers {"Authorization" (str "Bearer " shop)})))))
    (enter! b "token" "wrong\u2026")
    (press! b "access" "Sign in")
    (is (shows? b "message" "copy it again"))
    (enter! b "token" shop)
    (press! b "access" "Sign in")
    (is (shows? b "found" "is not allowed"))
    (enter! b "key" "orders/1")
    (press! b "edit" "Save")
    (is (shows? b "revision" "Saved.") "although it may not list keys")
    (press! b "top" "Forget the token")
    (enter! b "token" admin)
    (press! b "access" "Sign in")
    (is (shows? b "found" "orders/1"))))

(def ^:private evil "<img src=x onerror=\"window.hacked=1\">")

(defn- an-admin-manages-tokens [b server]
  (browser/js b "document.getElementById('manage').open = true")
  (is (shows? b "issued" "write orders/"))
  (enter! b "token-name" "mailer")
  (enter! b "grant-queues" "mail\n[:unclosed")
  (press! b "issue" "Create")
  (is (shows? b "message" "Invalid EDN"))
  (enter! b "grant-queues" (str "mail\n:letters\n" evil))
  (press! b "issue" "Create")
  (is (shows? b "issued" "queues :letters"))
  (is (holds? b "at('issued').textContent.includes('<img') && !at('issued').querySelector('img')"))
  (let [headers {"Authorization" (str "Bearer " (re-find #"quorate_\S+" (text b "secret")))}
        enqueue #(:status (http/ask server "POST" (str "/_queues/" %) :body "job", :headers headers))]
    (is (process/eventually 60 #(= [201 403] (map enqueue ["mail" "other"]))))
    (press! b "issued" "Revoke mailer")
    (answer! b "Yes")
    (is (holds? b "!at('issued').textContent.includes('mailer')"))
    (is (= 401 (enqueue "mail")))))

(deftest people-see-and-change-their-cluster
  (nodes/with-folder
    (fn [folder]
      (let [ports   (zipmap ["a" "b" "c"] (process/free-ports 3))
            servers (apply nodes/start (map #(nodes/named folder ports %) ["a" "b" "c"]))
            server  (first servers)]
        (doseq [[k v] {"/colours/sky" "blue", "/colours/sea" "green"
                       (str "/colours/" (http-client/escaped evil)) evil}]
          (is (= 201 (:status (http/put server k v)))))
        (browser/with-browser 1100 1750
          (fn [b]
            (browser/open b (str "http://localhost:" (ports "a") "/"))
            (is (shows? b "summary" "3 of 3 servers reachable"))
            (testing "what is stored stays text"
              (is (shows? b "found" evil))
              (press! b "found" (str "colours/" evil))
              (is (process/eventually 60 #(= evil (browser/js b "return document.getElementById('value').value"))))
              (is (nil? (browser/js b "return window.hacked"))))
            (testing "with the keyboard alone"
              (browser/js b "document.getElementById('prefix').focus()")
              (browser/keys! b "colours/sk\uE007")
              (is (process/eventually 60 #(= "colours/sky" (text b "found"))))
              (browser/keys! b "\uE004\uE004") ; to the button Find, and to the key that was found
              (browser/keys! b "\uE007")
              (is (process/eventually 60 #(= "blue" (browser/js b "return document.getElementById('value').value")))))
            (testing "a value that somebody else has changed is not overwritten"
              (http/put server "/colours/sky" "grey")
              (press! b "edit" "Save")
              (is (shows? b "message" "has changed or deleted"))
              (press! b "found" "colours/sky")
              (is (process/eventually 60 #(= "grey" (browser/js b "return document.getElementById('value').value"))))
              (browser/js b "document.getElementById('value').value = 'red'")
              (press! b "edit" "Save")
              (is (process/eventually 60 #(= "red" (:text (http/fetch server "/colours/sky"))))))
            (idle? b)
            (opening-and-saving-changes-nothing b server)
            (a-new-key-overwrites-none b server)
            (late-answers-are-dropped b)
            (more-continues-the-list b server)
            (news-leave-the-focus b)
            (partitions-show-only-if-there-are-any b)
            (is (shows? b "members" "GiB free"))
            (testing "the lead moves"
              (let [before (nodes/leader server)]
                (press! b "members" "Lead")
                (answer! b "Yes")
                (is (process/eventually 60 #(not (contains? #{nil before} (nodes/leader server)))))
                (is (holds? b
                            (str "/" (nodes/leader server)
                                 " (leads in|was elected leader of) term/
                                  .test(document.getElementById('events').textContent)")))
                (is (holds? b "document.querySelector('#elections .election')"))))
            (http/delete server (str "/colours/" (http-client/escaped evil)))
            (dotimes [i 40]
              (http/put server (str "/prices/" i) "v"))
            (browser/js b "document.getElementById('prefix').value = ''; document.getElementById('clear').click()")
            (press! b "find" "Find")
            (is (process/eventually 60
                                    #(<= 3
                                         (long (browser/js b
                                                           "return document
                                                              .querySelectorAll('#plots path[d*=L]').length")))))
            (picture! b "page")
            (testing "a server dies"
              (process/kill-9 (last servers))
              (is (shows? b "summary" "2 of 3 servers reachable"))
              (is (shows? b "members" "no answer"))
              (browser/style! b "dark")
              (picture! b "page-dark"))
            (testing "on a phone"
              (browser/style! b "light")
              (browser/screen! b 360 800)
              (is (holds? b
                          "[...document.querySelectorAll('#members td, #members button, figure')]
                             .every(e => e.checkVisibility() && e.getBoundingClientRect().right <= 360)"))
              (picture! b "page-narrow"))
            (testing "no old member is proposed as the replacement"
              (press! b "members" "Replace c")
              (is (holds? b "at('sure').open && at('choice').value === ''"))
              (answer! b "No"))
            (testing "what loses the majority must be said twice, and the refusal is in sight"
              (press! b "members" "Remove b")
              (answer! b "Yes")
              (is (shows? b "question" "not a quorum"))
              (answer! b "No")
              (is (holds? b "(scrollTo(0, 9999), at('message').getBoundingClientRect().top > 0)")))
            (testing "the dead server is taken out"
              (nodes/wait-ready [server])
              (press! b "members" "Remove c")
              (answer! b "Yes")
              (is (shows? b "summary" "2 of 2 servers reachable")))
            (a-token-with-few-rights b server)
            (an-admin-manages-tokens b server)
            (testing "a server that hangs is not shown as well"
              (browser/js b "const timeout = AbortSignal.timeout;
                             AbortSignal.timeout = () => timeout.call(AbortSignal, 1);
                             window.fetch = (_, {signal}) =>
                               new Promise((_, reject) => signal?.addEventListener('abort',
                                 () => reject(signal.reason)))")
              (is (shows? b "summary" "Last updated at"))
              (is (holds? b "document.title.startsWith('(!)') && document.body.matches('.stale')"))
              (enter! b "key" "late")
              (press! b "edit" "Save")
              (is (shows? b "message" "may have been made"))
              (picture! b "page-gone"))
            (is (= []
                   (browser/js b
                               "return performance.getEntriesByType('resource').map(r => r.name)
                                  .filter(n => !n.startsWith(location.origin) && !n.startsWith('data:'))"))
                "nothing comes from elsewhere")))))))

(deftest samples-are-true-to-what-happened
  (let [before {:at 0, :reads 0, :writes 0, :index 0, :read-nanos 0, :write-nanos 0, :syncs 0, :sync-us 0}
        now    (assoc before :at 2001000000)]
    (is (= 0.5 (:writes (#'trends/sample before (assoc now :writes 1)))) "a single write is not rounded away")
    (is (zero? (double (:applied (#'trends/sample (assoc before :index nil) (assoc now :index 1000000)))))
        "old writes are no burst at the start")
    (is (= 5.0 (:applied (#'trends/sample (assoc before :revisions [1 2 nil]) (assoc now :revisions [5 8 1000]))))
        "partitions count while they have a leader")
    (is (= 80.0 (:sync-ms (#'trends/sample (assoc before :syncs 10000000, :sync-us (* 500 10000000))
                                           (assoc now :syncs 10000010, :sync-us (* 500 10000010)
                                                  :last-sync-us 80000))))
        "a disk that turns slow shows, although the mean since the start stays")))
