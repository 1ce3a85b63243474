package command

// A limit is a row of docs/limits.md. Its number comes from a constant in the source.
type limit struct {
	source string // the package's directory, and the constant's name
	unit   unit
	what   string
	beyond string // what happens past it

	// past sends input just past the limit n, and returns the refusal. It is nil if nothing is refused, or
	// if the input is costly: then the constant's package has the test, with a smaller limit.
	past func(w *limitEnv, n int) string
}

type unit int

const (
	plainNumber unit = iota
	inBytes
	inTime
)

var limits = []limit{
	{"recipes/internal/session MaxName", inBytes, "a name; the ID or key of a job or message", "`ErrName` or `ErrOption`, 400", pastName},
	{"internal/values MaxDepth", plainNumber, "JSON nesting depth of a job, a message or a setting",
		"`ErrValue` or `setting.ErrRefused`, 400", pastDepth},
	{"node/internal/api maxWrite", inBytes, "one write, such as a job or a message, with its names", "refused, 413", pastWrite},
	{"node/internal/api maxKeyValue", inBytes, "the value of a key", "refused, 413", pastKey},
	{"recipes MinTTL", inTime, "the minimum TTL", "`ErrTTL`, 400", pastMinTTL},
	{"recipes MinLockTTL", inTime, "the minimum TTL of a lock, a semaphore or an election", "`ErrTTL`", nil},
	{"internal/plainkeys maxTTL", inTime, "the `ttl` of a key", "400", pastKeyTTL},
	{"recipes maxValue", inBytes, "the value of a candidate", "`ErrValue`", pastCandidate},
	{"recipes maxOwner", inBytes, "the name of an owner", "truncated", nil},
	{"recipes maxInstance", inBytes, "an instance of a service, with its metadata", "`ErrInstance`, 400", pastInstance},
	{"recipes MaxWeight", plainNumber, "the weight of an instance", "`ErrInstance`, 400", pastWeight},
	{"recipes/setting maxValueSize", inBytes, "the value of a setting", "`setting.ErrRefused`, 400", pastSetting},
	{"internal/settingform MaxHistory", plainNumber, "retained versions of a setting", "the oldest is dropped", nil},
	{"recipes/setting maxRetainedWhenFull", inBytes, "a setting that is deleted while the store is full", "the deletion cannot be rolled back", nil},
	{"recipes/internal/backlog MaxAfter", plainNumber, "dependencies of one job", "`ErrOption`, 400", pastAfter},
	{"recipes MaxResultSize", inBytes, "the result of a job", "`ErrValue`, 400", nil},
	{"recipes maxProgressSize", inBytes, "the progress of a job", "`ErrValue`, 400", nil},
	{"recipes/internal/backlog maxReasonSize", inBytes, "the reason why a job failed", "truncated", nil},
	{"recipes maxWaiting", plainNumber, "pending queue writes, in one process", "`ErrBusy`, 503", nil},
	{"recipes maxWaitingBytes", inBytes, "the size of these writes", "`ErrBusy`, 503", nil},
	{"recipes maxWriteWait", inTime, "the expected wait of an enqueue", "`ErrBusy`, 503", nil},
	{"recipes maxTxRows", plainNumber, "rows that a transaction reads, lists or writes, if it writes; 100 in an application", "`ErrValue`", nil},
	{"recipes maxTxLists", plainNumber, "lists of such a transaction", "`ErrValue`", nil},
	{"recipes maxTxWrites", plainNumber, "its writes of rows, jobs, messages and an ack", "`ErrValue`", nil},
	{"recipes maxIndexes", plainNumber, "indexes of a table, in one process", "`ErrOption`", nil},
	{"internal/bounds MemberTxnOps", plainNumber, "operations in one part of an etcd transaction, outside applications", "etcd's \"too many operations\"", nil},
	{"recipes maxTopicBound", plainNumber, "messages that a topic may keep", "`ErrOption`", pastTopicBound},
	{"recipes maxTopicBytes", inBytes, "the size that a topic may keep", "`ErrOption`", pastTopicBytes},
	{"recipes maxPublishing", inBytes, "messages that wait to be published, in one process", "`ErrBusy`, 503", nil},
	{"recipes/internal/topiclog MaxPath", inBytes, "the path of a message, or a pattern", "`ErrOption`, 400", pastPath},

	{"node/internal/api maxBody", inBytes, "HTTP: the body of a request, except for files", "413", pastBody},
	{"node/internal/api maxListKeys", plainNumber, "HTTP: keys in one list", "400", nil},
	{"node/internal/api maxListBytes", inBytes, "HTTP: the size of these keys and their values", "400", nil},
	{"cmd/peer/command maxSnapshotSize", inBytes, "a compressed or piped snapshot, unpacked", "refused", nil},
	{"node/internal/api maxHeaderBytes", inBytes, "HTTP: the URL and headers of a request on a socket", "431", nil},
	{"node/internal/api maxMessages", plainNumber, "HTTP: messages in one response", "400", pastMessages},
	{"node/internal/api maxItemListBytes", inBytes, "HTTP: the values of the jobs in one response", "400, which says how many fit", nil},
	{"node/internal/api maxHeldItems", plainNumber, "HTTP: jobs that one consumer holds", "400", pastConsumer},
	{"node/internal/api MaxStreams", plainNumber,
		"HTTP: open streams of a socket or handler; those of keys and of files are counted separately", "503", pastStreams},
	{"node/internal/core maxHolds", plainNumber, "HTTP: holders and waiters of a socket or handler", "503", pastHolds},
	{"node/internal/api maxControlConns", plainNumber, "HTTP: connections to a socket", "further ones wait", nil},

	{"internal/filekeys MaxNames", plainNumber, "files: names", "refused, 400", nil},
	{"node/internal/files/store maxEntries", plainNumber, "files: files, directories and links of a version", "refused, 400", nil},
	{"node/internal/files/store maxList", inBytes, "files: the names and hashes of a version", "refused, 400", nil},
	{"node/internal/files/store maxPath", inBytes, "files: a path, or the target of a link", "refused, 400", pastFilePath},
	{"node/internal/files/store maxElement", inBytes, "files: one name in a path", "refused, 400", pastFileName},
	{"node/internal/files/store freeBytes", inBytes, "files: the space that they leave free; less on a small disk", "refused, 507", nil},
	{"node/internal/files maxConcurrentImports", plainNumber, "files: concurrent puts", "further ones wait", nil},

	{"cmd/peer/internal/nameserver maxRecords", plainNumber, "DNS: records in a response", "a random selection is sent", nil},
	{"cmd/peer/internal/nameserver maxPublicUDPSize", inBytes, "DNS: a response over UDP to a public address", "truncated", nil},
	{"cmd/peer/internal/nameserver maxPrivateUDPSize", inBytes, "DNS: a response over UDP to a private address", "truncated", nil},
	{"cmd/peer/internal/nameserver maxCachedServices", plainNumber, "DNS: cached services", "further ones need quorum", nil},
	{"cmd/peer/internal/nameserver maxHosts", plainNumber, "DNS: host names of instances", "further ones are omitted", nil},
	{"cmd/peer/internal/nameserver maxQueries", plainNumber, "DNS: queries in progress", "SERVFAIL", nil},
	{"cmd/peer/internal/nameserver maxConnections", plainNumber, "DNS: connections over TCP", "further ones are closed", nil},

	{"node/internal/apps defaultQuota", inBytes, "application: its data, unless `quota` is set", "`ErrQuotaFull`, 507", nil},
	{"node/internal/apps minQuota", inBytes, "application: the minimum `quota`", "`ErrConfig`", pastMinQuota},
	{"internal/bounds DefaultRequestBytes", inBytes, "application: a request, unless `max_request` is set", "etcd's \"request is too large\"", nil},
	{"internal/bounds MaxRequestBytes", inBytes, "application: the maximum `max_request`", "`ErrConfig`", nil},
	{"internal/bounds DefaultTxnOps", plainNumber,
		"application: operations in one part of a transaction, unless `max_txn_ops` is set", "etcd's \"too many operations\"", nil},
	{"internal/bounds MaxTxnOps", plainNumber, "application: the maximum `max_txn_ops`", "`ErrConfig`", nil},
	{"embed/tenant maxJSONBytes", inBytes, "application: a request to etcd's JSON gateway; it grows with `max_request`", "refused", nil},
	{"embed/tenant maxWatches", plainNumber, "application: watches on one node", "a further one is refused", nil},
	{"embed/tenant maxOpenStreams", plainNumber, "application: gRPC streams on one node", "a further one is refused", nil},
	{"embed/tenant maxCalls", plainNumber, "application: calls in progress on one node", "`ErrBusy`", nil},
	{"embed/tenant maxLeases", plainNumber, "application: leases", "a grant is refused", nil},
	{"embed/tenant maxResponseBytes", inBytes, "application: responses being read; the same limit applies to unsent ones", "further calls wait", nil},
	{"embed/tenant maxInboundBytes", inBytes, "application: partially received requests",
		"large gRPC requests get `ErrBusy` before that; a connection that still adds much is closed", nil},
	{"embed/tenant maxUnreadBytes", inBytes, "application: unread JSON responses", "the connection of a further large one is closed", nil},
	{"embed/tenant maxPendingLogins", plainNumber, "application: pending password checks from one address", "etcd's \"too many requests\"", nil},
	{"node/internal/appport maxConns", plainNumber, "application: connections to its port", "a further one is refused", nil},

	{"internal/bounds MaxRepeatedBytes", inBytes, "etcd's sockets and ports: overlapping reads of one transaction", "refused", nil},
	{"internal/bounds MaxMemberWatches", plainNumber, "watches on `etcd.sock`, or of all of a member's proxy nodes", "a further one is refused", nil},
	{"internal/bounds MaxMemberStreams", plainNumber, "gRPC streams of the same", "a further one is refused", nil},
	{"embed defaultQuota", inBytes, "the database, unless `database` is set", "`ErrDatabaseFull`, 507; deleting and draining continue", nil},
	{"bootstrap/rules MaxDatabase", inBytes, "the maximum `database`", "`ErrConfig`", nil},
	{"node/internal/diagnosis MinFreeBytes", inBytes, "the minimum free space on a member's disk", "`ErrDiskFull`, 507; deleting and draining continue", nil},
	{"zookeeper defaultMaxSession", inTime,
		"a ZooKeeper port: the timeout of a session, unless `zookeeper_max_session` is set ([more limits](zookeeper.md#limits))",
		"capped", nil},
	{"node/internal/apps maxZooKeeperSession", inTime, "a ZooKeeper port: the maximum `zookeeper_max_session`", "`ErrConfig`", nil},
	{"node/internal/apps maxZooKeeperRequest", inBytes, "a ZooKeeper port: the maximum `zookeeper_max_request`", "`ErrConfig`", nil},
	{"zookeeper sharedRequestBytes", inBytes, "a ZooKeeper port: pending requests, beside 32 KiB of each connection", "further ones are not read", nil},
	{"zookeeper sharedResponseBytes", inBytes, "a ZooKeeper port: unread responses, beside 16 KiB of each connection", "further requests wait", nil},
	{"zookeeper maxUnsent", inBytes, "a ZooKeeper port: the same with events", "the connection with the most is closed", nil},
	{"zookeeper maxWatches", plainNumber, "a ZooKeeper port: watches", "\"System error\"", nil},
	{"bootstrap/rules MaxVoters", plainNumber, "voters", "`ErrConfig`", pastVoters},
	{"node/internal/keyrestore MaxKeys", plainNumber, "keys that a restore changes while the cluster runs", "refused; restore with all nodes stopped", nil},
	{"node/internal/keyrestore MaxBytes", inBytes, "data that a restore changes while the cluster runs", "refused; restore with all nodes stopped", nil},
	{"node maxRestoreURL", plainNumber, "bytes of the URL that has the names of a restore", "refused; name a prefix", nil},
	{"node/internal/events maxJournalBytes", inBytes, "a node's journal", "the oldest events are dropped", nil},
	{"node/internal/events maxFieldBytes", inBytes, "a text in the journal", "truncated", nil},
	{"node/internal/records maxArchiveBytes", inBytes, "a report that is read", "`ErrReport`", nil},
	{"node/internal/sockets maxPath", inBytes, "the path of a socket", "`ErrSocket`", pastSocket},
	{"cmd/peer/command maxConfig", inBytes, "the configuration file", "exit code 78", pastConfig},
}
