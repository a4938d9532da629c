(ns quorate.impl.codec.queue-keys
  "The keys of queues and logs. They are part of the storage format, and the engine uses them too.

  Each function returns the prefix that all keys of its kind share, followed by the given elements. `r` and `p` stand
  for the revision of a write, and its position in the transaction.")

(defn- under [root]
  (fn [& elements] (into [root] elements)))

(def job
  "`name state r p & id`: a job that is :ready, :held by a consumer, due :later, or \"blocked\" by an earlier one with
  its ordering key. When a job is unblocked it gets a new `r p`, and a generated id is spelled out as `id :generated`.
  `name \"successor\" id` is the job that follows the one with this id."
  (under :quorate.queues/queue))

(def job-id "`name id`: `[r p]` of the job with this id (0.3.0: true)." (under :quorate.queues/id))

(defn job-details
  "`name & identity`: a job's ordering key, last error and more. `identity` is `id`, or `id :generated`."
  [queue-name & identity]
  (apply job-id queue-name :details identity))

(defn ordered
  "`name`, followed by a key: the first job with that ordering key. Followed by `key r p & id`: a blocked one."
  [queue-name]
  (job-id queue-name :key))

(def schedule "`name id`: a recurring job." (under :quorate.queues/schedule))
(def worker "`name uuid`: the server and threads of a running work!." (under :quorate.queues/worker))

(def log-entry "`name r p`: an entry of a log." (under :quorate.queues/log))
(def reader "`name reader`: a reader's position, and the name of its lock." (under :quorate.queues/reader))
(def reader-count "`name`: the number of a log's readers, in data of 0.3.0." (under :quorate.queues/readers))

(def options "`kind name`: the stored options of a :queue or :log." (under :quorate.queues/options))

(defn of-queue
  "The prefixes of all keys that belong to a queue."
  [queue-name]
  [(job queue-name) (job-id queue-name) (schedule queue-name) (options :queue queue-name) (worker queue-name)])

(defn of-log
  "The prefixes of all keys that the users of a log touch. Only the engine has `[:quorate.queues/old name]`, the
  revision up to which entries are past their retention time."
  [log-name]
  [(log-entry log-name) (reader log-name) (reader-count log-name) (options :log log-name)])
