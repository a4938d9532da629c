(ns quorate.ring
  "The HTTP API and console for an embedded node: [[serve]] starts a server, and [[handler]] mounts them in yours.

  A store from `quorate.kv/open` gets all routes. A node with its own state machine gets the operational ones: health,
  status, metrics, membership and backups.

  While no tokens exist, [[serve]] admits only loopback clients, and [[handler]] admits no one unless you opt in."
  (:require [quorate.ring.embedded :as embedded]
            [quorate.ring.http.mount :as mount]
            [quorate.ring.options :as options])
  (:import (quorate.impl Vars)))

(set! *warn-on-reflection* true)

(defn handler
  "A Ring handler, both synchronous and asynchronous, for `store`. Create it once: it holds a watch and a few threads
  until the node closes, and responds with 503 from then on. Options:

    :prefix             the path it is mounted at, such as \"/quorate\"; by default the request's `:context`
    :url                the URL to advertise to other members, including the prefix
    :admin-token        an admin token for this handler, of at least 16 characters; turns off anonymous access
    :allowed-hosts      more names to accept in the Host header of anonymous requests
    :allow-local?       serve anonymous loopback clients while no tokens exist; unsafe behind a local proxy
    :insecure?          serve anonymous remote and proxied clients while no tokens exist
    :assume-no-tokens?  need no quorum to confirm that no tokens exist
    :timeout-ms         how long a request waits for the cluster; by default the node's command timeout
    :limits             `:body-bytes-max` and `:body-ms`; other limits are up to your server

  Behind middleware that parses request bodies, add [[wrap-raw-body]]. Throws ex-info `:raft/invalid` for an invalid
  store or option, and `:raft/shutdown` if the node is closed."
  ([store] (handler store nil))
  ([store opts] (embedded/handler store (options/for-handler opts))))

(defn wrap-raw-body
  "Middleware that hides the bodies of requests under `prefix` from everything between it and [[handler]]. Apply it
  outside `wrap-params` and the like, which would consume a value that is labelled as a form, as by `curl -d`."
  [app prefix]
  (options/for-handler {:prefix prefix})
  (fn
    ([request] (app (mount/hide-body request prefix)))
    ([request respond raise] (app (mount/hide-body request prefix) respond raise))))

(defn serve
  "Starts an HTTP server for `store` and advertises its URL. Returns a Closeable with the keys `:url` and `:port`;
  closing the node stops the server too. Its threads are daemons, so it does not keep the JVM alive.
  Takes the options of [[handler]], and:

    :port    3000 by default; 0 picks a free port
    :host    the address at which others reach this server, 127.0.0.1 by default
    :listen  the address to bind, `:host` by default
    :tls     `{:cert :key :ca}`, PEM files for HTTPS
    :limits  any of `quorate.ring.limits/defaults`

  Addresses beyond loopback require `:tls` or `:insecure?`. Throws like [[handler]], and `:raft/config` if the port or
  the certificate cannot be used."
  ^java.io.Closeable [store opts]
  ;; Loaded on demand, so that `handler` works beside any version of Jetty, or none.
  ((Vars/resolve "quorate.ring.embedded.server" "start") store (options/for-server opts)))
