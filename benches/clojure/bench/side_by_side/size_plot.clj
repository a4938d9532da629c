(ns bench.side-by-side.size-plot
  "Draws the rows of `bench.sizes` as SVG: a panel for each case, with a line for each storage engine."
  (:require [bench.side-by-side.figures :as figures]
            [bench.side-by-side.plot :as plot :refer [element]]
            [clojure.string :as str]))

(def ^:private width 360)
(def ^:private height 220)
(def ^:private margin 80)
(def ^:private grid-lines 5)

(defn- rate-step
  "A round distance between grid lines, such that they reach `highest`."
  [highest]
  (first (for [power (iterate #(* 10 %) 1), step [power (* 2 power) (* 5 power)]
               :when (<= highest (* step grid-lines))]
           step)))

(defn- points [rows system variant]
  (for [[size own] (sort-by key (group-by figures/size rows))
        :let  [rate (:median (figures/figure own system variant :ops_per_s))]
        :when rate]
    [size rate]))

(defn- line [x y position system points]
  (let [colour (plot/colours system)]
    (str (element "polyline" {:points (str/join " " (for [[size rate] points] (str (x size) "," (y rate))))
                              :fill   "none", :stroke colour, :stroke-width 2})
         (str/join (for [[size rate] points] (element "circle" {:cx (x size), :cy (y rate), :r 3, :fill colour})))
         (element "text" {:x width, :y (- (* 16 position) 26), :text-anchor "end", :fill colour, :font-weight "bold"}
                  (figures/system-titles system)))))

(defn- panel [rows position variant]
  (let [lines    (map #(points rows % variant) figures/storage-systems)
        sizes    (map figures/size rows)
        smallest (Math/log10 (double (reduce min sizes)))
        decades  (max 1.0 (- (Math/log10 (double (reduce max sizes))) smallest))
        step     (rate-step (reduce max 1 (map second (apply concat lines))))
        x        #(Math/round (* width (/ (- (Math/log10 (double %)) smallest) decades)))
        y        #(Math/round (double (* height (- 1 (/ % step grid-lines)))))]
    (element "g" {:transform (str "translate(" (+ margin (* position (+ width margin 20))) "," margin ")")}
             (element "text" {:y -14, :font-weight "bold"} (figures/titles variant))
             (str/join (for [rate (take (inc grid-lines) (iterate #(+ step %) 0))]
                         (str (element "line" {:x2 width, :y1 (y rate), :y2 (y rate), :stroke "#ddd"})
                              (element "text" {:x -8, :y (+ 4 (y rate)), :text-anchor "end"} (figures/number rate)))))
             (str/join (for [size (take-while #(<= (x %) width) (iterate #(* 10 %) 1))
                             :when (<= 0 (x size))]
                         (element "text" {:x (x size), :y (+ height 20), :text-anchor "middle"} (figures/number size))))
             (str/join (map #(line x y %1 %2 %3) (range) figures/storage-systems lines)))))

(defn svg [rows]
  (plot/document {:width (* (count figures/size-cases) (+ width margin 40)), :height (+ height margin 36)}
                 "Operations per second, by the number of keys"
                 (map-indexed #(panel rows %1 %2) figures/size-cases)))
