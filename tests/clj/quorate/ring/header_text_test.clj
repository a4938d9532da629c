(ns quorate.ring.header-text-test
  "Non-ASCII names in `Location`, which used to become spaces, and admin tokens, which used to match only in Latin-1."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is use-fixtures]]
            [clojure.tools.logging.test :as log-test]
            [quorate.cli.support :as cli]
            [quorate.clusters :as clusters]
            [quorate.load-stub :as stub]
            [quorate.ring :as ring]
            [quorate.ring.api :as api]
            [quorate.ring.raw :as raw :refer [utf-8]]
            [quorate.tools.http :as http :refer [escaped]]))

(set! *warn-on-reflection* true)

(use-fixtures :once api/share-server)

(def ^:private mail "\u043f\u043e\u0447\u0442\u0430")
(def ^:private cafe "caf\u00e9")

(deftest jobs-and-locks-are-found-at-their-locations
  (api/with-shared-server [_ server]
    (doseq [[sent expected] [[mail (escaped mail)] [cafe "caf%C3%A9"] ["\ud834\udd1e" "%F0%9D%84%9E"]
                             [(str cafe "%20%2f%25") "caf%C3%A9%20%2f%25"] ["a|b\\[c]" "a%7Cb%5C%5Bc%5D"]]
            :let [_    (is (= 201 (api/status server (str "POST /_queues/" expected) :body "job")))
                  job  (raw/ask server (utf-8 (str "POST /_queues/" sent "/take")))
                  lock (raw/ask server (utf-8 (str "POST /_locks/" sent)))]]
      (is (str/starts-with? (raw/header job "Location") (str "/_queues/" expected "/jobs/")))
      (is (str/starts-with? (raw/header lock "Location") (str "/_locks/" expected "/")))
      (is (str/starts-with? (raw/header lock "Content-Location") (str "./" expected "/")))
      (doseq [response [job lock]]
        (is (= 204 (raw/status (raw/ask server (str "DELETE " (raw/header response "Location"))))) sent)))))

(deftest a-prefix-is-escaped-once
  (api/with-shared-server [store server]
    (are [sent expected] (-> (raw/ask server (str "POST /_locks/" (random-uuid)) (str "X-Forwarded-Prefix: " sent))
                             (raw/header "Location")
                             (str/starts-with? (str expected "/_locks/")))
      (utf-8 (str "/" mail "/a%20b")) (str "/" (escaped mail) "/a%20b")
      (utf-8 "/\u0445, /voil\u00e0")  "/%D1%85/voil%C3%A0"
      (str "/" cafe)                  "/caf%C3%A9"
      "/caf%C3%A9"                    "/caf%C3%A9"
      (utf-8 (str "//" mail))         ""
      "/\\elsewhere"                  "")
    (let [handler  (ring/handler store {:insecure? true, :timeout-ms 50000})
          context  (str "/" mail)
          location #(get-in (handler {:request-method %1, :uri (str context %2), :context context, :headers %3})
                            [:headers "Location"])]
      (is (= (str "./" (escaped mail) "/") (location :get "" {})))
      (doseq [headers [{} {"x-forwarded-prefix" (str "/" (escaped mail))}]]
        (is (str/starts-with? (location :post (str "/_locks/" (random-uuid)) headers)
                              (str "/" (escaped mail) "/_locks/")))))))

(deftest the-cli-follows-a-redirect-with-unescaped-utf-8
  (stub/with-server #(if (= "/old" (:path %))
                       {:status 307, :location (utf-8 (str "/" mail "%20"))}
                       {:status 200, :text (:path %)})
    #(is (= (str "/" (escaped mail) "%20") (http/text (http/ask % "GET" "/old" {:wait-ms 60000}))))))

(def ^:private spanish "contrase\u00f1a-del-administrador")
;; In UTF-8, these have the bytes 0x80 to 0xA0, which pass for control characters and spaces.
(def ^:private russian (str "\u0440-" mail "-0123456789-\u0445"))
(def ^:private french "0123456789abcdef-voil\u00e0")

(defn- whoami [server token]
  (raw/status (raw/ask server "GET /_whoami" (str "Authorization: Bearer " token))))

(defn- serve-with-warnings [store token]
  (log-test/with-log
    (assoc (api/serve store :admin-token token)
           :warnings (mapv :message (filter #(= :warn (:level %)) (log-test/the-log))))))

(deftest an-admin-token-is-accepted-in-utf-8-and-latin-1
  (clusters/with-directory
   (fn [directory]
     (api/with-shared-server [store _]
       (is (= [] (:warnings (serve-with-warnings store api/admin))))
       (doseq [token [spanish russian french]
               :let  [{:keys [url warnings] :as server} (serve-with-warnings store token)
                      file                              (doto (str directory "/token") (spit (str token "\n")))]]
         (is (re-find #"prefer an ASCII token" (str warnings)))
         (is (not (re-find #"contrase|0123" (str warnings))))
         (is (= 200 (whoami server (utf-8 token))))
         (is (= (if (= russian token) 401 200) (whoami server token)) "Latin-1, with ? for other characters")
         (is (= [401 401 401] (map #(whoami server (utf-8 %))
                                   [(subs token 1) (str token "\u00e9") (str/replace token #"[^!-~]" "\uFFFD")])))
         (cli/output url "put" "k" "v" "--token-file" file)
         (is (= 1 (:operations (stub/run-load "k v\n" url "--timeout" "60" "--token-file" file)))))))))

(deftest the-cli-sends-a-token-in-utf-8-however-its-file-is-saved
  (clusters/with-directory
   (fn [directory]
     (let [file (str directory "/token")]
       ;; Windows PowerShell's > writes UTF-16LE with a mark.
       (doseq [[mark encoding] [["" "UTF-8"] ["\ufeff" "UTF-8"] ["\ufeff" "UTF-16LE"]]
               :let [received (promise)]]
         (spit file (str mark spanish "\r\n") :encoding encoding)
         (stub/with-server #(do (deliver received (:authorization %)) {:status 201})
           #(cli/output % "put" "k" "v" "--token-file" file))
         (is (= (str "Bearer " (utf-8 spanish)) (deref received 0 nil))))
       (spit file spanish :encoding "UTF-16LE")
       (stub/with-server (constantly {:status 201})
         #(is (re-find #"^2 .*UTF-16 without" (cli/failure % "put" "k" "v" "--token-file" file))))))))

;; Without a locale, the JVM reads each non-ASCII byte of a variable as U+FFFD, so anyone could guess the result.
(deftest a-token-that-could-not-be-decoded-admits-nobody
  (api/with-shared-server [store _]
    (let [token  (.repeat "\uFFFD" 20)
          server (serve-with-warnings store token)]
      (is (re-find #"LC_ALL" (str (:warnings server))))
      (is (= [401 401 401] (map #(whoami server %) [(utf-8 token) (.repeat "\u00ff" 20) (.repeat "?" 20)])))
      (is (= 401 (raw/status (raw/ask server "GET /_whoami")))))))
