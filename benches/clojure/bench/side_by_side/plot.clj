(ns bench.side-by-side.plot
  "Draws the headline table as SVG: a panel of bars for each case, each with its own linear scale."
  (:require [bench.side-by-side.figures :as figures]
            [clojure.string :as str]))

(def colours
  {"quorate" "#0072b2", "fjall" "#56b4e9", "etcd" "#d55e00", "nats" "#009e73", "valkey" "#cc79a7"})

(def ^:private panel-width 480)
(def ^:private panel-height 131)
(def ^:private bars-left 100)
(def ^:private longest-bar 215)

(defn element [tag attributes & content]
  (str "<" tag (str/join (for [[k v] (sort attributes)] (str " " (name k) "=\"" v "\""))) ">"
       (str/join content) "</" tag ">"))

(defn document
  "An SVG image of `size`, with a `title` above its `panels`."
  [size title panels]
  (str (element "svg" (assoc size :xmlns "http://www.w3.org/2000/svg", :font-family "sans-serif", :font-size 13
                             :viewBox (str "0 0 " (:width size) " " (:height size)), :fill "#222")
                (element "rect" (assoc size :fill "white"))
                (element "text" {:x 16, :y 24, :font-size 15} title)
                (str/join (map #(str "\n" %) panels)))
       "\n"))

(defn- bar [line scale {:keys [system median least most note]}]
  (let [y (+ 24 (* 19 line))
        x #(+ bars-left (Math/round (double (* scale %))))]
    (str (element "text" {:x (- bars-left 8), :y (+ y 12), :text-anchor "end"} (figures/system-titles system))
         (element "rect" {:x bars-left, :y y, :width (max 1 (- (x median) bars-left)), :height 15
                          :fill (colours system)})
         (element "line" {:x1 (x least), :x2 (x most), :y1 (+ y 7.5), :y2 (+ y 7.5), :stroke "#222"})
         (element "text" {:x (+ (x most) 6), :y (+ y 12)}
                  (figures/number (Math/rint median)) (element "tspan" {:dx 6, :fill "#666"} note)))))

(defn- panel [i [title bars]]
  (let [scale (/ longest-bar (double (apply max (map :most bars))))
        place (str "translate(" (+ 16 (* panel-width (rem i 2))) "," (+ 40 (* panel-height (quot i 2))) ")")]
    (element "g" {:transform place}
             (element "text" {:y 15, :font-weight "bold"} title)
             (str/join (map-indexed #(bar %1 scale %2) bars)))))

(defn svg [rows]
  (let [bars   (fn [spread-of note]
                 (for [system figures/headline-systems
                       :let   [spread (spread-of system)]
                       :when  spread]
                   (assoc spread :system system, :note (note system))))
        p99    #(str "p99 " (figures/number (:median (figures/figure rows %2 %1 figures/p99-ms))) " ms")
        rates  (fn [variant]
                 [(figures/titles variant) (bars #(figures/figure rows % variant :ops_per_s) (partial p99 variant))])
        panels (filter (comp seq second)
                       (conj (mapv rates figures/headline-cases)
                             ["A server's largest memory (less is better)"
                              (bars #(figures/largest-memory rows %) (constantly "MiB"))]))
        size   {:width (+ 16 (* 2 panel-width)), :height (+ 44 (* panel-height (quot (inc (count panels)) 2)))}]
    (document size "Operations per second. Bars are medians, and lines span the rounds. Scales differ."
              (map-indexed panel panels))))
