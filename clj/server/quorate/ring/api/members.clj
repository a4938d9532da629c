(ns quorate.ring.api.members
  "Membership changes, under `/_members/`."
  (:require [clojure.string :as str]
            [quorate.impl.futures :refer [complete-after done then then-compose]]
            [quorate.ring.api.removal :as removal]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private poll-ms "How often to check whether a new server is a voter." 200)
(def ^:private join-ms "How long a new server may take to join and catch up while a request waits for it." 60000)

(defn- unknown [store server]
  (removal/unknown (:members (store/status store)) server))

(defn- draining [store server]
  (when (some #{server} (:draining (store/status store)))
    (str server " is draining its partitions; keep it running until it has been removed.")))

(defn- drained?
  "Whether `server` has left a store with partitions for good: it counts as draining until its removal is committed."
  [store server]
  (let [{:keys [members draining]} (store/status store)]
    (and draining (seq members) (not-any? #{server} (concat draining (map :name members))))))

(defn- take-out
  "A future of the response to the removal of a member. An earlier request may have removed it meanwhile, so that the
  cluster refuses this one; or it ends just as the time runs out. Both are successes."
  [store server]
  (then (response/of-change (store/remove-member store server) #(draining store server))
        #(if (or (and (= 409 (:status %)) (unknown store server)) (drained? store server))
           (response/empty-body 204)
           %)))

(defn- remove!
  "Removes a member. Unless `force?`, refuses if no quorum would remain, or else with the message `doubt`. A removal
  that is already in progress is never refused."
  [{:keys [store members]} server force? doubt]
  (let [known (:members (store/status store))
        out   #(take-out store server)]
    (if (or force? (draining store server))
      (out)
      (then-compose (members)
                    (fn [seen]
                      (if-let [why (or (removal/objection known (:members seen) server) doubt)]
                        (done (response/sentence 409 why))
                        (out)))))))

(defn remove-member
  "A future of the response to a member's removal."
  [{:keys [store] :as context} {{:keys [server]} :path-params, :keys [query-string]}]
  (let [force? (request/force? query-string)]
    (if-let [why (unknown store server)]
      (done (response/sentence 404 why))
      (remove! context server force? nil))))

(defn transfer-lead
  "A future of the response, once the member leads."
  [{:keys [store]} {{:keys [server]} :path-params}]
  (if-let [why (unknown store server)]
    (done (response/sentence 404 why))
    (then (store/transfer-lead store server) (constantly (response/empty-body 204)))))

(defn- votes? [store server]
  (some #(and (= server (:name %)) (:voter %)) (:members (store/status store))))

(defn- voting
  "A future of whether `server` votes before `deadline`, a time of System/nanoTime."
  ^CompletableFuture [store server deadline]
  (cond (votes? store server)              (done true)
        (< (long deadline) (System/nanoTime)) (done false)
        :else (then-compose (complete-after (CompletableFuture.) nil poll-ms)
                            (fn [_] (voting store server deadline)))))

(defn replace!
  "Waits until the server `by` votes, and removes `server` then. A future of the response."
  ^CompletableFuture [{:keys [store] :as context} server by force?]
  (then-compose (voting store by (+ (System/nanoTime) (* 1000000 (long join-ms))))
                (fn [votes?]
                  (if votes?
                    (remove! context server force? (removal/shrinking (:members (store/status store)) server by))
                    (done (response/sentence 409 (str "The server " by " has not joined, so " server " stays. Start " by
                                                      " with an empty directory, JOIN=true and a member in CLUSTER, "
                                                      "then retry.")))))))

(defn replace-member
  "Checks the request, then see [[replace!]]."
  [{:keys [store] :as context} {{:keys [server]} :path-params, {:strs [by force]} :params}]
  (let [force? (request/force? (when force (str "force=" force)))]
    (cond (str/blank? by)        (request/refuse 400 "Specify the replacement server with by=NAME.")
          (= by server)
          (request/refuse 400 "To replace a server under the same name, start it empty with JOIN=true.")
          (unknown store server) (done (response/sentence 404 (unknown store server)))
          :else                  (replace! context server by force?))))
