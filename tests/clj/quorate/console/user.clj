(ns quorate.console.user
  "Uses the console as a person would. Each step waits until it is possible, and throws if it never is."
  (:require [clojure.test :refer [is]]
            [quorate.console.browser :as browser]
            [quorate.ring.api :as api]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:dynamic *patience-seconds* 120)

(def hostile "<img src=x onerror=window.hacked=1>")

(def ^:private helpers
  "const all = (selector, root = document) => [...root.querySelectorAll(selector)].filter(e => e.checkVisibility());
   const usable = selector => all(selector, document.querySelector('dialog') ?? document);
   const controls = label => usable('a, button').filter(e => (e.ariaLabel ?? e.textContent) === label);
   const text = selector => all(selector).map(e => e.innerText).join(' ').replace(/\\s+/g, ' ');")

(defn value
  "The value of a JavaScript expression, which may use the `helpers`."
  [expression & args]
  (apply browser/js (str helpers "return " expression) args))

(defn until
  "Waits for a truthy [[value]], and returns it."
  [expression & args]
  (let [one-second (str helpers "for (let i = 0; i < 20; i++) {
                                   const found = (" expression ");
                                   if (found) return found;
                                   await new Promise(resolve => setTimeout(resolve, 50));
                                 }")]
    (or (some identity (repeatedly *patience-seconds* #(apply browser/js one-second args)))
        (throw (ex-info (str "Never true: " (pr-str args) " " expression "\nPage: " (value "text('body')")) {})))))

(defn sees
  "Asserts that the page comes to show each text or pattern."
  [& expected]
  (doseq [one expected]
    (is (until (if (string? one) "text('body').includes(args[0])" "new RegExp(args[0]).test(text('body'))")
               (str one)))))

(defn sees-no [text]
  (is (until "!text('main').includes(args[0])" text)))

(defn press!
  "Presses each button or link once it is enabled."
  [& labels]
  (doseq [label labels]
    (until "controls(args[0]).some(e => !e.ariaDisabled && (e.focus(), e.click(), true))" label)))

(defn click!
  "Clicks a button with the mouse, and waits for what that starts. `nth-click` is 2 for a double click's second."
  [label nth-click]
  (browser/click! (until "controls(args[0]).filter(e => !e.ariaDisabled).map(e => {
                            e.scrollIntoView({ block: 'center' });
                            const { x, y, width, height } = e.getBoundingClientRect();
                            return [x + width / 2, y + height / 2];
                          })[0]" label)
                  nth-click)
  (until "!document.body.hasAttribute('data-busy')"))

(defn sees-no-dialog []
  (is (until "!document.querySelector('dialog')")))

(defn sees-disabled [label reason]
  (is (until "controls(args[0]).some(e => e.ariaDisabled && e.title.includes(args[1]))" label reason)))

(defn fill! [& names-and-values]
  (doseq [[field text] (partition 2 names-and-values)]
    (until "usable(`[name=${args[0]}]`).some(e => {
              e.value = args[1];
              return ['input', 'change'].map(type => e.dispatchEvent(new Event(type)));
            })" (name field) text)))

(defn grant!
  "Fills the last row of a new token's grants."
  [kind target]
  (until "usable('.grant').slice(-1).some(({ children: [kind, target] }) => {
            [kind.value, target.value] = args;
            return kind.dispatchEvent(new Event('change'));
          })" (name kind) target))

(defn go!
  "Navigates within the console."
  [route]
  (browser/js "if (location.hash !== args[0]) await new Promise(resolve => {
                 addEventListener('hashchange', () => resolve(), { once: true });
                 location.hash = args[0];
               })" (str "#/" route)))

(defn sign-in! [token]
  (fill! :token token)
  (press! "Sign in")
  (sees "Sign out"))

(defn open!
  "Loads the console of a `quorate.ring.api` server, and signs in if that has a token."
  [{:keys [url token]} route]
  (browser/command "/url" {"url" (str url "/#/" route)})
  (if token (sign-in! token) (sees "anonymous")))

(defn leave! []
  (browser/js "if (location.host) sessionStorage.clear()")
  (browser/command "/url" {"url" "about:blank"}))

(defn check-page
  "An `:each` fixture: nothing threw, no stored text ran, and no request left the console's prefix."
  [test]
  (try
    (test)
    (is (empty? (browser/errors)))
    (is (nil? (value "window.hacked")))
    (is (= [] (value "performance.getEntriesByType('resource').map(r => r.name)
                        .filter(url => !url.startsWith(location.origin + location.pathname))")))
    (finally (leave!))))

(defn fail-next-job!
  "As an HTTP worker, takes a job of the queue `mail` and reports `error`."
  [server error]
  (let [job (:location (api/call server "POST /_queues/mail/take"))]
    (is (= 204 (api/status server (str "POST " job "/retry") :body error)))))

(def patient
  "A configuration under which an overloaded machine loses neither leaders nor sessions."
  (assoc api/patient :timeout-ms 3000, :heartbeat-ms 300))

(defmacro with-server
  "Runs `body` with a store of one node and its HTTP server."
  [[store server & options] & body]
  `(with-open [cluster# (qt/cluster 1 patient)]
     (let [store# (qt/node cluster# "a"), ~store store#, ~server (api/serve store# ~@options)]
       ~@body)))
