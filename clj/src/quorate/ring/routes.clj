(ns quorate.ring.routes
  "Dispatches on the request method.")

(set! *warn-on-reflection* true)

(def ^:private method-names
  (array-map :get "GET", :head "HEAD", :post "POST", :put "PUT", :patch "PATCH", :delete "DELETE"))

(defn by-method
  "What `routes`, from methods to routes, has for `method`, or else the allowed methods."
  [routes method]
  (or (get routes (if (= :head method) :get method))
      (into [] (comp (filter #(get routes (if (= :head %) :get %))) (map method-names)) (keys method-names))))
