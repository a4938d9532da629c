(ns quorate.cluster.manifests
  "Interprets the shipped systemd, Compose and Kubernetes files. Each yields `:setup`, the command that creates the
  certificates, perhaps the scheduled `:backup`, and `:servers`, each with:

    :host           the name that the platform gives it
    :command :env   what the platform runs
    :writable       its writable directories
    :mounts         its files, mapped to those that the setup creates
    :ready :alive   probes, as shell commands"
  (:require [clojure.java.shell :as shell]
            [clojure.string :as str]
            [quorate.ring.json :as json]))

(set! *warn-on-reflection* true)

(def token "The admin token that the operator supplies." "0123456789abcdef0123")

(defn shipped [file] (slurp (str "dev/dist/" file)))

(defn- yaml [text]
  (let [script "import json, sys, yaml; json.dump(list(yaml.safe_load_all(sys.stdin)), sys.stdout)"
        {:keys [exit out err]}
        (shell/sh "sh" "-c" "python3 -c \"$0\" || /usr/bin/python3 -c \"$0\"" script :in text)]
    (assert (= 0 exit) err)
    (json/read out)))

(defn- entrypoint []
  (json/read (second (re-find #"(?m)^ENTRYPOINT (.*)" (shipped "Dockerfile")))))

(defn- setup [text] (re-find #"\./make-certs\.sh [^`\n]+" text))

(defn- tls-files [directory]
  (into {} (for [file ["tls.crt" "tls.key" "ca.crt"]] [(str directory "/" file) (str "tls/" file)])))

(defn- http-probe
  "Like the kubelet, it sends no token and does not verify the certificate."
  [scheme port path]
  (str "curl -fsk --noproxy '*' -m 30 " scheme "://$LISTEN:" port path))

(defn- service [file machine]
  (let [pairs    #(into {} (map (comp vec rest)) (re-seq #"(?m)^(\w+)=(.*)" %))
        unit     (pairs (shipped file))
        settings (-> (unit "EnvironmentFile") (str/replace #"-?/etc/quorate/" "") shipped
                     (str/replace "change-me" token))]
    {:host     (str machine ".example")
     :command  (str/split (unit "ExecStart") #" ")
     :env      (merge (pairs (-> (unit "Environment") (str/replace "%l" machine) (str/replace " " "\n")))
                      (pairs settings))
     :writable [(str "/var/lib/" (unit "StateDirectory")) (str "/var/cache/" (unit "CacheDirectory"))]
     :mounts   (tls-files "/etc/quorate/tls")}))

(defn systemd []
  {:setup   (setup (slurp "docs/deployment.md"))
   :backup  (service "quorate-backup.service" "backup")
   :servers (for [machine ["a" "b" "c"]]
              (assoc (service "quorate.service" machine) :ready (http-probe "https" 3000 "/_ready")))})

(defn compose []
  (let [text (shipped "compose.yaml")
        [{:strs [services secrets]}] (yaml (-> text (str/replace #"\$\{ADMIN_TOKEN:.*}" token) (str/replace "$$" "$")))]
    {:setup   (setup text)
     :servers (for [[host {:strs [command environment volumes healthcheck] :as service}] services]
                {:host     host
                 :command  (concat (entrypoint) command)
                 :env      environment
                 :writable (map #(second (str/split % #":")) volumes)
                 :mounts   (into {} (for [id (service "secrets")]
                                      [(str "/run/secrets/" id) (get-in secrets [id "file"])]))
                 :ready    (second (healthcheck "test"))})}))

(defn resources
  "The specs in the Kubernetes manifest, by kind and name."
  []
  (into {} (for [{:strs [kind metadata spec]} (yaml (shipped "kubernetes.yaml"))] [[kind (metadata "name")] spec])))

(defn- pod-env
  "`$(NAME)` expands only to variables that were defined earlier."
  [variables pod space]
  (reduce (fn [env {:strs [name value valueFrom]}]
            (assoc env name (condp = valueFrom
                              nil (str/replace value #"\$\((\w+)\)" (fn [[all variable]] (env variable all)))
                              {"fieldRef" {"fieldPath" "metadata.name"}}               pod
                              {"fieldRef" {"fieldPath" "metadata.namespace"}}          space
                              ;; The first pod's node has no such label.
                              {"fieldRef" {"fieldPath" "metadata.labels['topology.kubernetes.io/zone']"}}
                              (if (= "quorate-0" pod) "" (str "zone-of-" pod))
                              {"secretKeyRef" {"name" "quorate-admin", "key" "token"}} (str token "\n"))))
          {} variables))

(defn backup-pod
  "The template of the CronJob's pod, and the name of the volume claim beside it."
  []
  (let [[claim job] (yaml (shipped "kubernetes-backup.yaml"))]
    [(get-in job ["spec" "jobTemplate" "spec" "template"]) (get-in claim ["metadata" "name"])]))

(defn- backup-job [space]
  (let [[{{[container] "containers", volumes "volumes"} "spec"} claim] (backup-pod)
        mount (fn [volume] (some #(when (= (volume "name") (% "name")) (% "mountPath")) (container "volumeMounts")))]
    {:host     "backup"
     :command  (concat (entrypoint) (container "args"))
     :env      (pod-env (container "env") "backup" space)
     :writable (map mount (filter #(= claim (get-in % ["persistentVolumeClaim" "claimName"])) volumes))
     :mounts   (into {} (for [volume volumes, {:strs [key path]} (get-in volume ["secret" "items"])]
                          [(str (mount volume) "/" path) (str "tls/" key)]))}))

(defn kubernetes
  "The StatefulSet and the CronJob in the namespace `space`."
  [space]
  (let [{:strs [replicas serviceName template volumeClaimTemplates]} ((resources) ["StatefulSet" "quorate"])
        container (get-in template ["spec" "containers" 0])
        lookup    (fn [section id field] (some #(when (= id (% "name")) (% field)) (container section)))
        mount     #(lookup "volumeMounts" % "mountPath")
        probe     #(let [{:strs [scheme port path]} (get-in container [% "httpGet"])]
                     (http-probe scheme (lookup "ports" port "containerPort") path))]
    {:setup   (str/replace (setup (shipped "kubernetes.yaml")) "$NAMESPACE" space)
     :backup  (backup-job space)
     :servers (for [ordinal (range replicas), :let [pod (str "quorate-" ordinal)]]
                {:host     (str pod "." serviceName "." space ".svc")
                 :command  (concat (entrypoint) (container "args"))
                 :env      (pod-env (container "env") pod space)
                 :writable (map #(mount (get-in % ["metadata" "name"])) volumeClaimTemplates)
                 :mounts   (tls-files (mount "tls"))
                 :ready    (probe "readinessProbe")
                 :alive    (str (probe "startupProbe") " && " (probe "livenessProbe"))})}))
