package apidoc

// operation describes a route for the users of the API. Schemas and parameters are defined in
// openapi.json.
type operation struct {
	tag     string
	summary string
	params  string // names of parameters besides those in the path, separated by spaces
	body    string // schema of the request's body; empty: no body
	result  string // schema of the result; "[]" before the name means an array of it

	// bare is the content type of a response that is sent without the envelope. Then the field
	// result, if set, is the schema of the whole response.
	bare string

	// own is true if only vectord has this operation. A query parameter that it does not have is then
	// an error, because it must be misspelled. The operations with a tag in ownTags are own, too.
	own bool
}

// Parameters that several operations share.
const (
	writeParams   = "wait ordering timeout idempotency_key session"
	readParams    = "consistency max_lag missing timeout session"
	settingParams = "timeout"

	// everyParams are the query parameters that every operation accepts, also if they have no effect.
	everyParams = "wait ordering consistency max_lag missing timeout"
)

// The tags of operations.
const (
	tagService     = "Service"
	tagCollections = "Collections"
	tagAliases     = "Aliases"
	tagIndexes     = "Payload indexes"
	tagPoints      = "Points"
	tagSearch      = "Search"
	tagMemories    = "Memories"
	tagDocuments   = "Documents"
	tagSnapshots   = "Snapshots"
	tagCluster     = "Cluster"
	tagQueues      = "Queues"
	tagTasks       = "Tasks"
	tagAgents      = "Agents"
	tagStates      = "States"
	tagTeams       = "Teams"
	tagTenants     = "Tenants"
	tagFlags       = "Feature flags"
	tagSchedules   = "Schedules"
	tagOpenFeature = "OpenFeature"
	tagOpenAI      = "OpenAI"
)

// ownTags are the tags of operations that only vectord has.
var ownTags = []string{tagMemories, tagDocuments, tagQueues, tagTasks, tagAgents, tagStates, tagTeams, tagTenants, tagFlags, tagSchedules}

// operations describes every route, by method and path.
var operations = map[string]operation{
	"GET /":              {tag: tagService, summary: "Name and version", result: "Version", bare: jsonContentType},
	"GET /healthz":       {tag: tagService, summary: "The process is running", bare: plainContentType},
	"GET /livez":         {tag: tagService, summary: "The process is running", bare: plainContentType},
	"GET /readyz":        {tag: tagService, summary: "The server is ready for requests", bare: plainContentType},
	"GET /servingz":      {tag: tagService, summary: "The server is ready and, in a cluster, reaches a leader; for load balancers", bare: plainContentType},
	"GET /metrics":       {tag: tagService, summary: "Metrics in the text format of Prometheus", bare: plainContentType},
	"GET /openapi.json":  {tag: tagService, summary: "This description", result: "Description", bare: jsonContentType},
	"GET /access":        {tag: tagService, own: true, summary: "What the sent key or token permits; never refuses", result: "Access"},
	"GET /overview":      {tag: tagService, own: true, summary: "State of everything that the caller may read, with warnings", params: "overview_offset", result: "Overview"},
	"GET /models":        {tag: tagService, own: true, summary: "The models that turn texts into vectors", result: "TextModels"},
	"GET /history":       {tag: tagService, own: true, summary: "Measurements of this node: each second for 10 minutes, and each minute for a day", params: "since_time", result: "History"},
	"GET /searches/slow": {tag: tagService, own: true, summary: "The slowest searches of the last hour on this node", params: "slow_limit", result: "SlowSearches"},
	"POST /demo":         {tag: tagService, own: true, summary: "Load the manual into a collection, and register agents to try", params: settingParams, result: "Demo"},
	"DELETE /demo":       {tag: tagService, own: true, summary: "Remove the demo; false if there was none", params: settingParams, result: "Bool"},
	"GET /telemetry":     {tag: tagService, summary: "State and statistics of this process", params: "details_level anonymize timeout", result: "Telemetry"},
	"GET /issues":        {tag: tagService, summary: "Always an empty list; problems are in the log", result: "Issues"},
	"DELETE /issues":     {tag: tagService, summary: "Clear the issues; has no effect", result: "True"},

	"GET /debug/pprof/profile":   {tag: tagService, own: true, summary: "CPU profile of this node, for pprof", params: "profile_seconds", bare: fileContentType},
	"GET /debug/pprof/heap":      {tag: tagService, own: true, summary: "Heap profile of this node, for pprof", params: "profile_debug profile_gc", bare: fileContentType},
	"GET /debug/pprof/goroutine": {tag: tagService, own: true, summary: "Stacks of this node's goroutines, for pprof", params: "profile_debug", bare: fileContentType},

	"GET /purge":  {tag: tagService, own: true, summary: "State of the latest purge", result: "Purge"},
	"POST /purge": {tag: tagService, own: true, summary: "Erase deleted data from the files and events of all nodes", params: "wait timeout", result: "Purge"},

	"GET /v1/models":      {tag: tagOpenAI, summary: "The models that make dense vectors, the default one first", result: "OpenAIModels", bare: jsonContentType},
	"POST /v1/embeddings": {tag: tagOpenAI, summary: "Turn texts into vectors", params: "timeout", body: "OpenAIEmbeddingsRequest", result: "OpenAIEmbeddings", bare: jsonContentType},

	"POST /mcp": {tag: tagService, own: true, params: "mcp_tools mcp_user mcp_project mcp_collection mcp_time_zone", summary: "Model Context Protocol over streamable HTTP, without sessions", body: "Payload", result: "Payload", bare: jsonContentType},

	"GET /backup":                         {tag: tagSnapshots, own: true, summary: "Backup of the current state: points, tasks, queues, agents and states", bare: fileContentType},
	"GET /cluster":                        {tag: tagCluster, summary: "State of the cluster; \"disabled\" for a standalone node", result: "Cluster"},
	"GET /cluster/peers":                  {tag: tagCluster, summary: "All nodes, with the state of those that answer", result: "[]Peer"},
	"DELETE /cluster/peer/{peer}":         {tag: tagCluster, summary: "Move the copies of a node to other nodes, and then remove it", params: "accept_loss timeout", result: "True"},
	"DELETE /cluster/peer/{peer}/removal": {tag: tagCluster, own: true, summary: "Let a node stay that is being removed", params: settingParams, result: "True"},
	"GET /cluster/health":                 {tag: tagCluster, own: true, summary: "The current copies of every Raft group, and which nodes may stop", result: "ClusterHealth"},
	"POST /cluster/leader":                {tag: tagCluster, own: true, summary: "Make another node the leader", body: "NewLeader", result: "True"},
	"GET /ledger/members":                 {tag: tagCluster, own: true, summary: "The members of a ledger, with evidence against those that have lied", result: "[]LedgerMember"},
	"GET /ledger/collections":             {tag: tagCluster, own: true, summary: "The names of the collections, by their numbers in proofs", result: "LedgerCollections"},
	"GET /ledger/proofs/{index}":          {tag: tagCluster, own: true, summary: "Proof that the members of a ledger have agreed on an entry", result: "LedgerProof"},
	"GET /collections/{name}/cluster":     {tag: tagCluster, summary: "The nodes that keep each shard", result: "CollectionCluster"},
	"POST /collections/{name}/cluster":    {tag: tagCluster, summary: "Move, add or drop a replica of a shard of a distributed collection, recover a shard, or change the number of shards", params: settingParams, body: "ShardMove", result: "True"},
	"POST /clock/repair":                  {tag: tagCluster, own: true, summary: "Take the logs whose time is in the future back to the present", result: "ChangedLogs"},
	"POST /clock/confirm":                 {tag: tagCluster, own: true, summary: "Confirm a jump of the time, so that expired data is deleted now", result: "ChangedLogs"},
	"GET /clock":                          {tag: tagService, own: true, summary: "The time of a manual clock", result: "ClockTime"},
	"POST /clock/advance":                 {tag: tagService, own: true, summary: "Advance a manual clock, and wait until nothing more happens", body: "AdvanceClock", result: "ClockTime"},
	"POST /clock/crash-test":              {tag: tagService, own: true, summary: "Make the next run of a crash test, on a server with a manual clock", body: "CrashTest", result: "CrashTestProgress"},

	"GET /collections":               {tag: tagCollections, summary: "Names of collections", result: "Collections"},
	"GET /collections/{name}":        {tag: tagCollections, summary: "Settings and state", params: "with_fingerprints", result: "CollectionInfo"},
	"GET /collections/{name}/exists": {tag: tagCollections, summary: "Whether a collection or alias exists", result: "Exists"},
	"PUT /collections/{name}":        {tag: tagCollections, summary: "Create a collection", params: settingParams, body: "CreateCollection", result: "True"},
	"PATCH /collections/{name}":      {tag: tagCollections, summary: "Change settings", params: settingParams, body: "UpdateCollection", result: "True"},
	"DELETE /collections/{name}":     {tag: tagCollections, summary: "Delete a collection; false if it did not exist", params: settingParams, result: "Bool"},

	"GET /aliases":                    {tag: tagAliases, summary: "All aliases", result: "Aliases"},
	"GET /collections/{name}/aliases": {tag: tagAliases, summary: "Aliases of a collection", result: "Aliases"},
	"POST /collections/aliases":       {tag: tagAliases, summary: "Create, rename and delete aliases in one atomic step", params: settingParams, body: "AliasActions", result: "True"},

	"PUT /collections/{name}/index":            {tag: tagIndexes, summary: "Create a payload index", params: "wait ordering timeout", body: "CreateFieldIndex", result: "UpdateResult"},
	"DELETE /collections/{name}/index/{field}": {tag: tagIndexes, summary: "Delete a payload index", params: "wait ordering timeout", result: "UpdateResult"},

	"PUT /collections/{name}/vectors/{vector}":    {tag: tagCollections, summary: "Add a named vector to the collection", params: "wait ordering timeout", body: "NewVectors", result: "UpdateResult"},
	"PUT /collections/{name}/model":               {tag: tagCollections, own: true, summary: "Begin to embed all texts again with another model", params: settingParams, body: "ModelChange", result: "Bool"},
	"DELETE /collections/{name}/model":            {tag: tagCollections, own: true, summary: "Cancel the change of the model", params: settingParams, result: "Bool"},
	"DELETE /collections/{name}/vectors/{vector}": {tag: tagCollections, summary: "Delete a named vector from all points", params: "wait ordering timeout", result: "UpdateResult"},

	"GET /collections/{name}/shards":         {tag: tagCollections, summary: "List the shard keys", result: "ShardKeys"},
	"PUT /collections/{name}/shards":         {tag: tagCollections, summary: "Create a shard key", params: settingParams, body: "CreateShardKey", result: "Bool"},
	"POST /collections/{name}/shards/delete": {tag: tagCollections, summary: "Delete a shard key with its points", params: settingParams, body: "DeleteShardKey", result: "Bool"},

	"PUT /collections/{name}/points":                        {tag: tagPoints, summary: "Insert or replace points", params: writeParams, body: "Upsert", result: "UpdateResult"},
	"PUT /collections/{name}/points/vectors":                {tag: tagPoints, summary: "Write some vectors of points and keep the others", params: writeParams, body: "UpdateVectors", result: "UpdateResult"},
	"POST /collections/{name}/points/vectors/delete":        {tag: tagPoints, summary: "Delete vectors by name", params: writeParams, body: "DeleteVectors", result: "UpdateResult"},
	"POST /collections/{name}/points/delete":                {tag: tagPoints, summary: "Delete points", params: writeParams, body: "PointSelector", result: "UpdateResult"},
	"POST /collections/{name}/points/payload":               {tag: tagPoints, summary: "Merge a payload into those of points", params: writeParams, body: "SetPayload", result: "UpdateResult"},
	"PUT /collections/{name}/points/payload":                {tag: tagPoints, summary: "Replace payloads", params: writeParams, body: "SetPayload", result: "UpdateResult"},
	"POST /collections/{name}/points/payload/delete":        {tag: tagPoints, summary: "Remove payload keys", params: writeParams, body: "DeletePayload", result: "UpdateResult"},
	"POST /collections/{name}/points/payload/clear":         {tag: tagPoints, summary: "Clear payloads", params: writeParams, body: "PointSelector", result: "UpdateResult"},
	"POST /collections/{name}/points/batch":                 {tag: tagPoints, summary: "Several writes, executed in order", params: writeParams, body: "WriteBatch", result: "[]UpdateResult"},
	"POST /collections/{name}/points":                       {tag: tagPoints, summary: "Retrieve points by id", params: readParams, body: "Retrieve", result: "[]Record"},
	"GET /collections/{name}/points/{id}":                   {tag: tagPoints, summary: "Retrieve one point", params: readParams, result: "Record"},
	"POST /collections/{name}/points/scroll":                {tag: tagPoints, summary: "A page of points", params: readParams, body: "Scroll", result: "ScrollPage"},
	"POST /collections/{name}/points/count":                 {tag: tagPoints, summary: "Number of matching points", params: readParams, body: "Count", result: "Counted"},
	"POST /collections/{name}/points/query":                 {tag: tagSearch, summary: "Search", params: readParams, body: "QueryRequest", result: "QueryResult"},
	"POST /collections/{name}/points/query/batch":           {tag: tagSearch, summary: "Several searches", params: readParams, body: "QueryBatch", result: "[]QueryResult"},
	"POST /collections/{name}/points/search":                {tag: tagSearch, summary: "Search (older form)", params: readParams, body: "Search", result: "Hits"},
	"POST /collections/{name}/points/search/batch":          {tag: tagSearch, summary: "Several searches (older form)", params: readParams, body: "SearchBatch", result: "[]Hits"},
	"POST /collections/{name}/points/query/groups":          {tag: tagSearch, summary: "The best groups of points", params: readParams, body: "QueryGroups", result: "Groups"},
	"POST /collections/{name}/points/search/groups":         {tag: tagSearch, summary: "The best groups of points (older form)", params: readParams, body: "SearchGroups", result: "Groups"},
	"POST /collections/{name}/points/recommend":             {tag: tagSearch, summary: "Points similar to examples (older form)", params: readParams, body: "Recommend", result: "Hits"},
	"POST /collections/{name}/points/recommend/batch":       {tag: tagSearch, summary: "Several recommendations (older form)", params: readParams, body: "RecommendBatch", result: "[]Hits"},
	"POST /collections/{name}/points/recommend/groups":      {tag: tagSearch, summary: "The best groups of points similar to examples (older form)", params: readParams, body: "RecommendGroups", result: "Groups"},
	"POST /collections/{name}/points/discover":              {tag: tagSearch, summary: "Points near a target or in a context (older form)", params: readParams, body: "Discover", result: "Hits"},
	"POST /collections/{name}/points/discover/batch":        {tag: tagSearch, summary: "Several discoveries (older form)", params: readParams, body: "DiscoverBatch", result: "[]Hits"},
	"POST /collections/{name}/points/search/matrix/pairs":   {tag: tagSearch, summary: "Nearest neighbours within a sample of points, as pairs", params: readParams, body: "Matrix", result: "MatrixPairs"},
	"POST /collections/{name}/points/search/matrix/offsets": {tag: tagSearch, summary: "Nearest neighbours within a sample of points, as a sparse matrix", params: readParams, body: "Matrix", result: "MatrixOffsets"},
	"POST /collections/{name}/map":                          {tag: tagSearch, own: true, summary: "Places in a plane for up to 20,000 points; similar points are near each other", params: readParams, body: "Map", result: "PointMap"},
	"POST /collections/{name}/facet":                        {tag: tagSearch, summary: "Number of points for each value of a payload field", params: readParams, body: "Facet", result: "FacetHits"},

	"PUT /collections/{name}/memories":          {tag: tagMemories, summary: "Store memories, optionally without duplicates", params: writeParams, body: "StoreMemories", result: "StoredMemories"},
	"POST /collections/{name}/memories":         {tag: tagMemories, summary: "Store the new messages of a conversation, and let a language model find its facts", params: "wait ordering timeout", body: "Conversation", result: "Remembered"},
	"POST /collections/{name}/memories/recall":  {tag: tagMemories, summary: "Compose a text for a prompt from the memories that fit a question", params: readParams, body: "RecallQuery", result: "Recalled"},
	"POST /collections/{name}/memories/search":  {tag: tagMemories, summary: "Search memories by meaning, words and dates; touch needs the permission write", params: readParams, body: "SearchMemories", result: "FoundMemories"},
	"POST /collections/{name}/memories/list":    {tag: tagMemories, summary: "List memories, the newest first", params: readParams, body: "ListMemories", result: "MemoryPage"},
	"POST /collections/{name}/memories/history": {tag: tagMemories, summary: "A memory with all that it has replaced and that have replaced it, the newest first", params: readParams, body: "MemoryID", result: "MemoryHistory"},
	"POST /collections/{name}/memories/pin":     {tag: tagMemories, summary: "Pin memories, so that they never age, expire or are forgotten with others", params: "wait ordering timeout", body: "PinMemories", result: "ChangedMemories"},
	"POST /collections/{name}/memories/touch":   {tag: tagMemories, summary: "Record that memories were used", params: "wait ordering timeout", body: "TouchMemories", result: "TouchedMemories"},
	"POST /collections/{name}/memories/delete":  {tag: tagMemories, summary: "Delete memories; the log records it", params: "wait ordering timeout", body: "ForgetMemories", result: "ForgottenMemories"},

	"PUT /collections/{name}/documents":         {tag: tagDocuments, summary: "Create or replace documents; with wait=false, do not wait for their vectors", params: "wait create ordering timeout", body: "StoreDocuments", result: "StoredDocuments"},
	"PUT /collections/{name}/documents/file":    {tag: tagDocuments, summary: "Create or replace a document from a file, such as a PDF", params: "file_name file_metadata wait create ordering timeout", body: "AnyContent", result: "StoredDocuments"},
	"POST /collections/{name}/documents/search": {tag: tagDocuments, summary: "Search the passages of documents by meaning and words", params: readParams, body: "SearchDocuments", result: "FoundPassages"},
	"POST /collections/{name}/documents/read":   {tag: tagDocuments, summary: "Read the text of a document, or of some of its passages", params: readParams, body: "ReadDocument", result: "DocumentText"},
	"POST /collections/{name}/documents/list":   {tag: tagDocuments, summary: "List documents by name", params: readParams, body: "ListDocuments", result: "DocumentPage"},
	"POST /collections/{name}/documents/delete": {tag: tagDocuments, summary: "Delete documents with their passages", params: "wait ordering timeout", body: "DeleteDocuments", result: "DeletedDocuments"},

	"GET /collections/{name}/snapshots":               {tag: tagSnapshots, summary: "Snapshots of a collection", result: "[]Snapshot"},
	"POST /collections/{name}/snapshots":              {tag: tagSnapshots, summary: "Create a snapshot of a collection", params: "wait", result: "Snapshot"},
	"GET /collections/{name}/snapshots/{snapshot}":    {tag: tagSnapshots, summary: "Download a snapshot", bare: fileContentType},
	"DELETE /collections/{name}/snapshots/{snapshot}": {tag: tagSnapshots, summary: "Delete a snapshot", params: "wait", result: "True"},
	"PUT /collections/{name}/snapshots/recover":       {tag: tagSnapshots, summary: "Replace the collection with a snapshot", params: "wait", body: "RecoverSnapshot", result: "True"},
	"POST /collections/{name}/snapshots/upload":       {tag: tagSnapshots, summary: "Replace the collection with the uploaded snapshot", params: "wait checksum priority from_collection", body: "UploadSnapshot", result: "True"},
	"GET /queues":            {tag: tagQueues, summary: "All queues, sorted by name", result: "Queues"},
	"GET /queues/{queue}":    {tag: tagQueues, summary: "Settings and state of a queue", result: "Queue"},
	"PUT /queues/{queue}":    {tag: tagQueues, summary: "Create or reconfigure a queue; absent settings get their defaults", params: settingParams, body: "QueueConfig", result: "True"},
	"PATCH /queues/{queue}":  {tag: tagQueues, summary: "Change the given settings of a queue", params: settingParams, body: "QueueConfig", result: "True"},
	"DELETE /queues/{queue}": {tag: tagQueues, summary: "Delete a queue", params: "force timeout", result: "True"},

	"POST /queues/{queue}/tasks":                {tag: tagTasks, summary: "Submit one or more tasks", params: "timeout task_key traceparent", body: "Submission", result: "SubmissionResult"},
	"POST /queues/{queue}/tasks/lease":          {tag: tagTasks, summary: "Lease tasks, and wait if there are none", params: "timeout with_vector confirm", body: "Lease", result: "Leased"},
	"GET /queues/{queue}/webhook":               {tag: tagQueues, summary: "The webhook of a queue, without its secrets, and how it fares", result: "WebhookInfo"},
	"PUT /queues/{queue}/webhook":               {tag: tagQueues, summary: "Create or replace the webhook of a queue, which gets a signed message when a task has ended", params: "timeout", body: "Webhook", result: "WebhookInfo"},
	"DELETE /queues/{queue}/webhook":            {tag: tagQueues, summary: "Delete the webhook of a queue; false if there was none", params: "timeout", result: "Bool"},
	"GET /queues/{queue}/trades":                {tag: tagQueues, summary: "The agents of a queue by their descriptions, with the tasks that wait for them; the bottleneck first", result: "Trades"},
	"GET /queues/{queue}/examples":              {tag: tagQueues, summary: "The examples that the routing of a queue has learned, the newest first", params: "trade_id", result: "RoutingExamples"},
	"POST /queues/{queue}/examples/forget":      {tag: tagQueues, summary: "Remove learned examples", params: settingParams, body: "ForgetExamples", result: "ForgottenExamples"},
	"POST /queues/{queue}/examples/restore":     {tag: tagQueues, summary: "Add examples that another queue has learned", params: settingParams, body: "RestoreExamples", result: "RestoredExamples"},
	"GET /queues/{queue}/dead_letters":          {tag: tagQueues, summary: "The failed tasks of a queue", params: "task_limit after_task with_vector", result: "TaskPage"},
	"POST /queues/{queue}/dead_letters/redrive": {tag: tagQueues, summary: "Retry failed tasks with a fresh number of attempts", params: settingParams, body: "Redrive", result: "Redriven"},

	"POST /tasks/lease":             {tag: tagTasks, summary: "Lease tasks from all queues that the agent serves", params: "timeout with_vector confirm", body: "Lease", result: "Leased"},
	"POST /tasks/heartbeat":         {tag: tagTasks, summary: "Extend several leases", params: settingParams, body: "Heartbeats", result: "CallResults"},
	"POST /tasks/complete":          {tag: tagTasks, summary: "Complete several tasks", params: settingParams, body: "Completions", result: "CallResults"},
	"POST /tasks/release":           {tag: tagTasks, summary: "Return several tasks to their queues without counting the attempts", params: settingParams, body: "Releases", result: "CallResults"},
	"POST /tasks/scroll":            {tag: tagTasks, summary: "A page of tasks", params: "with_vector", body: "TaskScroll", result: "TaskPage"},
	"POST /tasks/count":             {tag: tagTasks, summary: "Number of tasks", body: "TaskScroll", result: "Counted"},
	"POST /tasks/change":            {tag: tagTasks, summary: "Cancel, redrive, update or delete all selected tasks", params: settingParams, body: "TaskChange", result: "ChangedTasks"},
	"POST /tasks/results":           {tag: tagTasks, summary: "Results of several tasks; can wait for them", body: "AwaitTasks", result: "TaskResults"},
	"POST /tasks/restore":           {tag: tagTasks, summary: "Add exported tasks, which go on where they were", params: settingParams, body: "ExportedTasks", result: "RestoredTasks"},
	"GET /tasks/{task}/export":      {tag: tagTasks, summary: "A task with all that another server needs to continue it", result: "ExportedTask"},
	"GET /tasks/{task}":             {tag: tagTasks, summary: "One task", params: "with_vector", result: "Task"},
	"POST /tasks/{task}/heartbeat":  {tag: tagTasks, summary: "Extend a lease", params: settingParams, body: "Heartbeat", result: "CallResult"},
	"POST /tasks/{task}/complete":   {tag: tagTasks, summary: "Complete a task", params: settingParams, body: "Complete", result: "CallResult"},
	"POST /tasks/{task}/fail":       {tag: tagTasks, summary: "Report that an attempt failed", params: settingParams, body: "Fail", result: "CallResult"},
	"POST /tasks/{task}/release":    {tag: tagTasks, summary: "Return a task to its queue without counting the attempt", params: settingParams, body: "Release", result: "CallResult"},
	"POST /tasks/{task}/input":      {tag: tagTasks, summary: "Ask for input, or provide it", params: settingParams, body: "Input", result: "InputResult"},
	"POST /tasks/{task}/messages":   {tag: tagTasks, summary: "Send a message, which the task keeps until one of its steps receives it", params: settingParams, body: "TaskMessage", result: "Task"},
	"POST /tasks/{task}/rerun":      {tag: tagTasks, summary: "Run a task again from one of its steps", params: settingParams, body: "Rerun", result: "Task"},
	"GET /tasks/{task}/run/stream":  {tag: tagTasks, summary: "The chunks that all tasks of a run stream, until the run ends", params: "after_chunk last_event_id", result: "StreamEvent", bare: eventContentType},
	"POST /tasks/{task}/cancel":     {tag: tagTasks, summary: "Cancel a task", params: settingParams, result: "Task"},
	"POST /tasks/{task}/reassign":   {tag: tagTasks, summary: "Give a task to another agent without counting the attempt; the queue learns from it", params: settingParams, body: "Reassign", result: "Task"},
	"GET /tasks/{task}/result":      {tag: tagTasks, summary: "Result of a task; can wait for it", params: "wait_ms", result: "TaskResult"},
	"GET /tasks/{task}/events":      {tag: tagTasks, summary: "Stream the events of a task until it ends", params: "last_event_id", bare: eventContentType},
	"GET /tasks/{task}/steps":       {tag: tagTasks, summary: "A page of the steps of a task", params: "after_step known_steps replaying_attempt with_result", result: "Steps"},
	"GET /tasks/{task}/stream":      {tag: tagTasks, summary: "The chunks that a task streams, from the first one until the task ends", params: "after_chunk last_event_id", result: "StreamEvent", bare: eventContentType},
	"GET /tasks/{task}/logs":        {tag: tagTasks, summary: "The newest log lines of a task", result: "Logs"},
	"GET /tasks/{task}/run":         {tag: tagTasks, summary: "The run to which a task belongs; can wait for its end", params: "wait_ms", result: "Run"},
	"POST /tasks/{task}/run/ticket": {tag: tagTasks, summary: "Make a ticket, with which a browser may follow, answer and cancel the run that a task has begun", params: settingParams, body: "NewTicket", result: "Ticket"},
	"POST /tasks/{task}/run/cancel": {tag: tagTasks, summary: "Cancel all tasks of the run to which a task belongs", params: settingParams, result: "Run"},
	"GET /tasks/{task}/route":       {tag: tagTasks, summary: "The routing decisions about a task, with reasons", result: "Decisions"},
	"GET /events":                   {tag: tagTasks, summary: "Stream the events of tasks", params: "events_queue last_event_id", bare: eventContentType},

	"GET /agents":                    {tag: tagAgents, summary: "All agents, sorted by id", params: "with_vector", result: "Agents"},
	"GET /agents/{agent}":            {tag: tagAgents, summary: "One agent", params: "with_vector", result: "Agent"},
	"PUT /agents/{agent}":            {tag: tagAgents, summary: "Register or change an agent; returns the tasks that it holds", params: settingParams, body: "AgentConfig", result: "Leased"},
	"DELETE /agents/{agent}":         {tag: tagAgents, summary: "Remove an agent and end its leases", params: settingParams, result: "True"},
	"POST /agents/{agent}/heartbeat": {tag: tagAgents, summary: "Report that an agent is alive", params: settingParams, body: "AgentHeartbeat", result: "AgentNews"},
	"POST /agents/{agent}/drain":     {tag: tagAgents, summary: "Stop assigning tasks to an agent", params: settingParams, result: "True"},
	"GET /pools":                     {tag: tagAgents, summary: "The pools of agent processes that this server runs", result: "Pools"},
	"PUT /pools/{pool}":              {tag: tagAgents, summary: "Create or change a pool; its program must be allowed by the operator", params: settingParams, body: "Pool", result: "True"},
	"DELETE /pools/{pool}":           {tag: tagAgents, summary: "Delete a pool and stop its processes", params: settingParams, result: "True"},
	"POST /pools/{pool}/scale":       {tag: tagAgents, summary: "Change the number of processes in a pool", params: settingParams, body: "PoolSize", result: "True"},
	"POST /agents/{agent}/resume":    {tag: tagAgents, summary: "Assign tasks to a drained agent again", params: settingParams, result: "True"},
	"POST /route":                    {tag: tagAgents, summary: "The agent that a task would go to", params: settingParams, body: "RouteRequest", result: "Decision"},

	"GET /states":          {tag: tagStates, summary: "A page of states, without their values", params: "prefix state_tenant after_key state_order state_limit", result: "States"},
	"POST /states/read":    {tag: tagStates, summary: "Several states with their values", body: "StateKeys", result: "StateValues"},
	"POST /states/write":   {tag: tagStates, summary: "Write and delete several states: all of them or none", params: "timeout", body: "StateWrites", result: "WrittenStates"},
	"GET /states/{key}":    {tag: tagStates, summary: "Value of a state; can wait for a new version", params: "wait_ms since if_none_match", bare: anyContentType},
	"PUT /states/{key}":    {tag: tagStates, summary: "Write a state of any content type, up to 64 MiB", params: "timeout ttl_seconds state_tenant state_task as_tenant if_match if_none_match", body: "AnyContent", result: "State"},
	"DELETE /states/{key}": {tag: tagStates, summary: "Delete a state", params: "timeout if_match", result: "Bool"},

	"GET /flags":                           {tag: tagFlags, summary: "All flags, sorted by name", result: "Flags"},
	"GET /flags/{flag}":                    {tag: tagFlags, summary: "A flag and the state of its rollout; the ETag is its revision", result: "FlagInfo"},
	"PUT /flags/{flag}":                    {tag: tagFlags, summary: "Create or replace a flag", params: "timeout if_match if_none_match", body: "Flag", result: "FlagInfo"},
	"DELETE /flags/{flag}":                 {tag: tagFlags, summary: "Delete a flag; false if it did not exist", params: "timeout if_match", result: "Bool"},
	"GET /flags/{flag}/history":            {tag: tagFlags, summary: "Who changed a flag, when and how; the newest change first", result: "FlagHistory"},
	"POST /flags/{flag}/outcomes":          {tag: tagFlags, summary: "Report how it went with the variants, for the guards", params: settingParams, body: "FlagOutcomes", result: "True"},
	"POST /ofrep/v1/evaluate/flags":        {tag: tagOpenFeature, summary: "Evaluate all flags for a page in a browser", params: "if_none_match flag_config_etag", body: "Evaluation", result: "FlagAnswers", bare: jsonContentType},
	"POST /ofrep/v1/evaluate/flags/{flag}": {tag: tagOpenFeature, summary: "Evaluate a flag", body: "Evaluation", result: "FlagAnswer", bare: jsonContentType},
	"GET /ofrep/v1/events":                 {tag: tagOpenFeature, summary: "Tells a page when flags have changed, as server-sent events; its address comes with the answers", params: "events_key", bare: eventContentType},

	"GET /tenants":                {tag: tagTenants, summary: "A page of tenants with their usage and their quotas", params: "timeout after_tenant state_limit", result: "Tenants"},
	"GET /tenants/{tenant}":       {tag: tagTenants, summary: "Usage and quota of a tenant", params: "timeout", result: "TenantInfo"},
	"PUT /tenants/{tenant}/quota": {tag: tagTenants, summary: "Replace the quota of a tenant", params: "timeout", body: "Quota", result: "Bool"},
	"PUT /quota":                  {tag: tagTenants, summary: "Replace the quota that applies to each tenant", params: "timeout", body: "Quota", result: "Bool"},

	"GET /schedules":               {tag: tagSchedules, summary: "All schedules, sorted by name", result: "Schedules"},
	"GET /schedules/{schedule}":    {tag: tagSchedules, summary: "A schedule with its next and its last run; the ETag is its version", result: "ScheduleInfo"},
	"PUT /schedules/{schedule}":    {tag: tagSchedules, summary: "Create or replace a schedule, which submits a task again and again", params: "timeout if_match if_none_match", body: "Schedule", result: "ScheduleInfo"},
	"DELETE /schedules/{schedule}": {tag: tagSchedules, summary: "Delete a schedule; false if it did not exist. Its tasks remain", params: "timeout if_match", result: "Bool"},

	"GET /teams":                 {tag: tagTeams, summary: "All teams, sorted by name, with their nodes", result: "Teams"},
	"GET /teams/{team}":          {tag: tagTeams, summary: "One team", result: "Team"},
	"PUT /teams/{team}":          {tag: tagTeams, summary: "Create a team with its own queues, tasks, agents and states", params: settingParams, body: "CreateTeam", result: "True"},
	"DELETE /teams/{team}":       {tag: tagTeams, summary: "Delete a team and all its data; false if it did not exist", params: settingParams, result: "Bool"},
	"POST /teams/{team}/move":    {tag: tagTeams, summary: "Move, add or remove a replica of a team", params: settingParams, body: "MoveTeam", result: "True"},
	"POST /teams/{team}/recover": {tag: tagTeams, summary: "Continue with the best copy of a team that has lost its majority", params: settingParams, body: "RecoverTeam", result: "True"},

	"GET /snapshots":               {tag: tagSnapshots, summary: "Snapshots of the node", result: "[]Snapshot"},
	"POST /snapshots":              {tag: tagSnapshots, summary: "Create a snapshot of the node", params: "wait", result: "Snapshot"},
	"GET /snapshots/{snapshot}":    {tag: tagSnapshots, summary: "Download a snapshot of the node", bare: fileContentType},
	"DELETE /snapshots/{snapshot}": {tag: tagSnapshots, summary: "Delete a snapshot of the node", params: "wait", result: "True"},
}
