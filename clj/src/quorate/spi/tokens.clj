(ns quorate.spi.tokens
  "What a front end needs to create tokens and to check their typed grants as the client port does."
  (:require [quorate.impl.tokens :as tokens]))

(set! *warn-on-reflection* true)

(defn hashed
  "The hash under which `token` is stored."
  [token]
  (tokens/hashed token))

(defn record
  "The EDN text to store for `spec`, a map like those of `:tokens` under `:clients`. Throws ex-info `:raft/invalid`."
  ^String [spec]
  (tokens/record spec))

(defn allows-key?
  "Whether the typed grants of the parsed `record` give the `right`, :read or :write, to an encoded key or prefix."
  [record right stored]
  (let [^String k (tokens/hex stored)
        ;; 00 ff continues a text, so such a key has another name.
        covers?   (fn [^String prefix]
                    (and (.startsWith k prefix)
                         (not (and (.endsWith prefix "00") (.startsWith k "ff" (.length prefix))))))]
    (boolean (some covers? (get record (case right :read :read-hex, :write :write-hex))))))

(defn allows-object?
  "Like [[allows-key?]] for one of the `kind` :locks, :queues or :logs. Throws ex-info `:raft/unreadable` for an invalid
  name."
  [record right kind object-name]
  (allows-key? record right (first ((tokens/prefixes-of kind) object-name))))
