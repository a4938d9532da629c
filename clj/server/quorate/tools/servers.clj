(ns quorate.tools.servers
  "Which servers a command or the loader talks to, and with which credentials."
  (:require [clojure.string :as str]
            [quorate.common.certificates :as certificates]
            [quorate.common.connection :as connection]
            [quorate.common.files :as files]
            [quorate.common.header-text :as header-text]
            [quorate.tools.answers :refer [stop warn]])
  (:import (clojure.lang ExceptionInfo)
           (java.io File IOException)
           (javax.net.ssl SSLContext)))

(set! *warn-on-reflection* true)

(defn variable
  "The value of an environment variable, unless it is blank."
  [^String variable-name]
  (some-> (System/getenv variable-name) str/trim not-empty))

(defn urls
  "The URLs in the value of `--server`, which may be nil."
  [given]
  (vec (distinct (for [text (str/split (or given (variable "QUORATE_SERVER") "localhost:3000") #"," -1)]
                   (or (:url (connection/endpoint (str/trim text)))
                       (stop 2 (pr-str text) " is not a server URL; write it like http://localhost:3000."))))))

(defn- warn-of-wrapping
  "It is still sent: an admin token may really have quotes, since Docker's --env-file keeps them."
  [source token]
  (when-let [what (condp re-find token
                    #"^[A-Z_]*TOKEN=." "a variable's name"
                    #"^[\"'\u2018-\u201F].*[\"'\u2018-\u201F]$" "quotation marks"
                    nil)]
    (warn (str "Warning: " source " has " what ", which the server takes for a part of the token; keep only the "
               "token itself."))))

(defn- checked-token [source token]
  (cond (not (re-matches #"[^\x00-\x20\x7f]+" token))
        (stop 2 source " must contain only the token, as printed by quorate token.")

        (str/includes? token "\uFFFD")
        (stop 2 source " cannot be decoded; write the token in UTF-8, and for a variable also set LC_ALL=C.UTF-8.")

        :else (doto token (->> (warn-of-wrapping source)))))

(defn- file-token
  "A name that leads to no file is never shown: it may be the token."
  [^String file]
  (when-not (.exists (File. file))
    (stop 2 "The token file cannot be read: there is no such file, or its directory is inaccessible. Check "
          "--token-file or QUORATE_TOKEN_FILE; the token itself belongs in QUORATE_TOKEN."))
  (try
    (checked-token file (str/trim (files/text file)))
    (catch IOException e
      (stop 2 "The token file cannot be read: " (ex-message e) "; check --token-file or QUORATE_TOKEN_FILE."))))

(defn- trust [ca]
  (try (if ca (certificates/trusting ca) (SSLContext/getDefault))
       (catch ExceptionInfo e (stop 2 (ex-message e) " Check --ca or QUORATE_CA."))))

(defn credentials
  "The credentials for the servers at `urls`. The files `token-file` and `ca` override the environment."
  [urls token-file ca]
  {:authorization (some->> (or (some-> token-file file-token)
                               (some->> (variable "QUORATE_TOKEN") (checked-token "QUORATE_TOKEN"))
                               (some-> (variable "QUORATE_TOKEN_FILE") file-token))
                           header-text/encode
                           (str "Bearer "))
   :tls-advice    " (check the URL, and --ca or QUORATE_CA)"
   :trust         (when (some #(str/starts-with? % "https:") urls)
                    (trust (or ca (variable "QUORATE_CA"))))})
