(ns ^:no-doc fluree.raft.alias
  "Re-exports Quorate's functions under the names of fluree/raft.")

(defmacro defaliases
  "Defines each of `names` as the function of that name in the namespace `from`, with its documentation."
  [from & names]
  `(do ~@(for [function names
               :let [original (symbol (str from) (str function))]]
           `(alter-meta! (def ~function ~original) merge (select-keys (meta (var ~original)) [:doc :arglists])))))
