(ns examples.chat
  "A chat on three servers. Each server has the whole chat in memory; what is said is on the disks of a majority."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [ring.adapter.jetty :as jetty]
            [ring.middleware.params :as params]
            [ring.util.codec :as codec])
  (:import (org.eclipse.jetty.server Server)))

(set! *warn-on-reflection* true)

(def servers
  "The address of each server for the others, and the port of its page."
  {"a" {:address "127.0.0.1:7101", :port 8101}
   "b" {:address "127.0.0.1:7102", :port 8102}
   "c" {:address "127.0.0.1:7103", :port 8103}})

(def ^:const messages-max "Messages that are kept." 200)
(def ^:const text-max "Characters of one message." 1000)
(def ^:private ^:const wait-ms "How long a page waits for new messages before it asks again." 20000)

;; ------------------------------------------------------------------------------------------------------- the chat

(defn chat
  "The chat that is kept in `store`: the same one on every server."
  [store]
  {:store    store
   :people   (d/map store :people)
   :messages (d/atom store :messages [])})

(defn- with-message [messages who text]
  (let [id (inc (long (:id (peek messages) 0)))]
    (into []
          (drop (- (inc (count messages)) (long messages-max)))
          (conj messages {:id id, :who who, :text text}))))

(defn say!
  "Adds a message. Returns nil."
  [{:keys [messages]} who text]
  (swap! messages with-message who text)
  nil)

(defn enter!
  "Reserves the name `who`, and tells the others. Returns true, or nil if somebody has that name: two people who choose
  it at the same time, on two servers, do not both get it."
  [{:keys [store people messages]} who]
  (d/dosync [store {:consistency :linearizable}]
    (when-not (contains? @people who)
      (swap! people assoc who {:number (inc (count @people))})
      (swap! messages with-message who "is here.")
      true)))

(defn- after [id messages]
  (filterv #(< (long id) (long (:id %))) messages))

(defn hear
  "The messages after the one with the number `id`. If there are none, waits for one, `timeout-ms` at most."
  [{:keys [messages]} id timeout-ms]
  (after id (d/wait-for messages #(seq (after id %)) timeout-ms [])))

;; ------------------------------------------------------------------------------------------------------- the page

(defn- text-response [status text]
  {:status status, :headers {"Content-Type" "text/plain; charset=utf-8"}, :body text})

(defn- lines
  "One line for each message, form-encoded, which a browser can read without a library."
  [messages]
  (str/join "\n" (map #(codec/form-encode (update-keys % name)) messages)))

(defn handler
  "The ring handler of a `chat`."
  [chat]
  (params/wrap-params
   (fn [{:keys [request-method uri] {:strs [who text after]} :params}]
     (case [request-method uri]
       [:get "/"]          {:status  200
                            :headers {"Content-Type" "text/html; charset=utf-8"}
                            :body    (slurp (io/resource "examples/chat.html"))}
       [:get "/messages"]  (text-response 200 (lines (hear chat (or (parse-long (str after)) 0) wait-ms)))
       [:post "/people"]   (cond
                             (str/blank? who)  (text-response 400 "Choose a name.")
                             (enter! chat who) (text-response 200 "Welcome.")
                             :else             (text-response 409 "Somebody has this name; choose another one."))
       [:post "/messages"] (if (or (str/blank? who) (str/blank? text) (< (long text-max) (count text)))
                             (text-response 400 (str "A message has 1 to " text-max " characters."))
                             (do (say! chat who text)
                                 (text-response 200 "Said.")))
       (text-response 404 "There is no such page.")))))

(defn start
  "Starts the server `server`, with its data in `directory`. `servers` as in [[servers]]; port 0 is any free one.
  Returns a function that stops it; its metadata has the `:chat` and the `:port`."
  [servers server directory]
  (let [store (kv/open {:this-server server, :servers (update-vals servers :address), :log-directory directory})
        chat  (chat store)
        page  (jetty/run-jetty (handler chat) {:host "127.0.0.1", :port (:port (servers server)), :join? false})]
    (with-meta (fn []
                 (.stop ^Server page)
                 (kv/close store))
      {:chat chat, :port (.getPort (.getURI ^Server page))})))

(defn -main
  "Runs the server `server`: a, b or c."
  [& [server]]
  (if (contains? servers server)
    (do (println "Waiting for the other servers ...")
        (let [stop (start servers server (str "target/chat/" server))]
          (.addShutdownHook (Runtime/getRuntime) (Thread. ^Runnable stop))
          (println (str "Open http://127.0.0.1:" (:port (meta stop)) ". Ctrl-C stops this server."))))
    (do (println "Usage: lein with-profile stock-ring run -m examples.chat a|b|c")
        (System/exit 2))))
