(ns quorate.ring.memory-store
  "A store in memory, for tests of the handler."
  (:require [quorate.ring.store :as store])
  (:import (java.util Arrays)
           (java.util.concurrent CompletableFuture)))

(defn- text [^bytes k] (String. k "UTF-8"))

(defn- holds? [entries [kind k revision]]
  (let [entry (entries (text k))]
    (case kind
      :exists        (some? entry)
      :absent        (nil? entry)
      :mod-revision (= revision (:revision entry)))))

(defn- written [entries revision [kind k ^bytes v life]]
  (case kind
    :put    (assoc entries (text k) {:value (Arrays/copyOf v (alength v)), :revision revision, :life life})
    :delete (dissoc entries (text k))))

(defrecord MemoryStore [state fault]
  store/Store
  (fetch [_ k consistency]
    (or (when-let [fault @fault] (fault :fetch consistency))
        (CompletableFuture/completedFuture (get-in @state [:entries (text k)]))))
  (transact [_ {:keys [then else] guards :if}]
    (or (when-let [fault @fault] (fault :transact nil))
        (let [result (atom nil)]
          (swap! state
                 (fn [{:keys [entries revision members]}]
                   (let [revision  (inc revision)
                         succeed?  (every? #(holds? entries %) guards)]
                     (reset! result {:succeeded? succeed? :revision revision
                                     :current (when-let [[_ k] (first (remove #(holds? entries %) guards))]
                                                (when-let [{:keys [revision]} (entries (text k))]
                                                  {:revision revision}))})
                     {:revision revision
                      :members members
                      :entries  (reduce #(written %1 revision %2) entries (if succeed? then else))})))
          (CompletableFuture/completedFuture @result))))
  (confirm [_ _timeout-ms]
    (or (when-let [fault @fault] (fault :confirm nil))
        (CompletableFuture/completedFuture nil)))
  (remove-member [_ server]
    (or (when-let [fault @fault] (fault :remove server))
        (do (swap! state update :members (fn [members] (vec (remove #(= server (:name %)) members))))
            (CompletableFuture/completedFuture true))))
  (transfer-lead [_ _] (CompletableFuture/completedFuture true))
  (scan [_ _ _] (CompletableFuture/failedFuture (UnsupportedOperationException. "lists")))
  (changes [_ _ _ _] (CompletableFuture/failedFuture (UnsupportedOperationException. "changes")))
  (queue [_ _] (CompletableFuture/failedFuture (UnsupportedOperationException. "queues")))
  (log [_ _] (CompletableFuture/failedFuture (UnsupportedOperationException. "logs")))
  (status [_] {:leader "localhost:3000", :problem (when @fault "Nobody answers."), :members (:members @state)
               :draining (:draining @state)})
  (metrics [_] "quorate_test 1\n"))

(defn memory-store
  "An empty store. `fault` is an atom with nil, or with a function that may return a future instead of the store's own."
  []
  (->MemoryStore (atom {:revision 0, :entries {}
                        :members [{:name "a", :voter true} {:name "b", :voter true} {:name "c", :voter true}
                                  {:name "d", :voter false}]}) (atom nil)))
