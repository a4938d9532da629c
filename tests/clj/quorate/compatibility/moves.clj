(ns quorate.compatibility.moves
  "Where the parts of the server and the command line that earlier releases' tests use are today. Without an entry
  here, moving one would silently leave those tests out."
  (:require [clojure.string :as str]))

(def namespaces
  "From former names to current ones."
  (into {}
        (map (partial mapv #(str "quorate." %)))
        '{cli.connection    common.connection
          cli.http          tools.http
          cli.terminal      tools.terminal
          load.entries      tools.entries
          load.formats      tools.formats
          load.input        tools.input
          load.separator    tools.separator
          ring.address      common.address
          ring.catalog      ring.api.catalog
          ring.certificates common.certificates
          ring.console      ring.api.console
          ring.futures      impl.futures
          ring.logs         ring.api.logs
          ring.pages        ring.api.pages
          ring.queues       ring.api.queues
          ring.text         common.text
          ring.tickets      ring.api.tickets
          ring.token-cache  ring.known-tokens}))

(def moved?
  "True for the current name, a string, of one of the [[namespaces]]."
  (set (vals namespaces)))

(defn updated
  "The Clojure `source` with the current names. Its lines keep their numbers."
  [source]
  (str/replace source #"(?<![\w.:-])quorate(?:\.[\w-]+)+" #(get namespaces % %)))
