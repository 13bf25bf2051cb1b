// Package workers runs the same scenarios against the worker libraries for Go, Python and
// TypeScript, with a real server and with processes that are really killed.
//
// Each file in scenarios/ is one scenario: commands for the test, each followed by "----" and its
// expected output. The output is the same for all libraries. scene_test.go has the commands.
// model_test.go runs random programs in the same way. Scenarios named long-… wait for a timeout of
// the libraries, so only the long tests run them.
//
//	go test ./test/workers -run 'InPython/crash'   # one scenario with one library
//
// # Faults of the network
//
// TestLongNetworkFaults puts these workers and the nodes of a cluster on hosts of their own, and
// breaks the network between them; see network_linux_test.go. It needs root, and `make
// chaos-network` runs it. These variables change what it does:
//
//	NETWORK_FAULTS   the number of faults for each cluster; default 1
//	NETWORK_ONLY     a regular expression for the names of the faults to choose from
//	CRASH_SEED       repeats the random choices of a run, but not its timing
//
// # Scripts
//
// The workers are worker_test.go, worker.py and worker.mts. All their functions run the payload of
// a task as a script. A JSON array is an operation with arguments, and any other value stands for
// itself. A gate is a file in the scenario's folder, so it outlasts a worker. X is a script.
//
//	["do" X...]              the value of the last script
//	["list" X...]            the values of all scripts
//	["parallel" X...]        the same, but they run concurrently
//	["limit" N X...]         the same, but a semaphore starts the next one only if fewer than N run
//	["pool" N X...]          N branches take scripts from one list; the values of each branch
//	["as completed" X X...]  the values of the later scripts as they end; runs the first after each
//	["race" X...]            the value of the script that ends first; the others go on
//	["catch" X]              the value of X, or "caught" after an error or a suspension
//	["rescue" X X]           the value of the first script or, if a step or child fails, the second
//	["if" GATE X X]          the first script if the gate is open, else the second
//	["once" GATE X]          opens the gate and runs X, unless the gate is open
//	["open" X]               opens the gate with this name
//	["await" GATE]           blocks until the gate is open, or the function is interrupted
//	["pause" MS]             blocks for a time, or until the function is interrupted
//	["note" X]               records a text, like a paid call, and returns it
//	["show" X]               records a value as JSON, and returns it
//	["next" WORD]            "WORD 1", then "WORD 2" and so on; all branches of a run count together
//	["lag"]                  blocks for 100 ms if the gate "slow" is open
//	["text" N]               a text of N bytes
//	["no json"]              a value that has no JSON
//	["hang"]                 blocks forever, and ignores interruptions
//	["crash"]                kills the process
//	["explode" MESSAGE]      throws or panics, in a function called explode
//	["flaky" NAME N]         explodes in its first N calls, then returns the number of the call
//	["retry" AFTER WHOLE]    raises Retry with a Retry-After header, perhaps for the whole queue
//	["fail" CODE]            raises Fail
//
//	["step" NAME X...]       runs the scripts as a durable step; the name may be a script, too
//	["step" NAME {…} X...]   the same with retries, backoff_ms or timeout_ms
//	["pay" NAME INPUT {…}]   a step with an input that notes and returns the input's field "to";
//	                         perhaps with ignore, renamed_from or new
//	["undoing" X NAME X]     runs the second script as a step if the task is stopped in the first
//	["old" NAME X X]         the first script if the task has this step, else the second
//	["park" REASON]          parks the task
//	["sleep" NAME MS]        sleeps without holding the worker
//	["ask" X {…}]            asks a question, perhaps with a name, choices or timeout_ms
//	["receive" NAME TOPIC]   receives a message
//	["first" NAME Q TOPIC MS X]  the key and value of the first of an answer, a message, a sleep
//	                         and a child
//	["call" NAME X {…}]      calls a child with the script X, perhaps with the options of "pay"
//	["gather" X...]          spawns the children "child 1" and so on, and gathers their results
//	["client wait" X]        spawns a child, and waits for it through a client
//	["submit" X]             adds a follow-up task
//	["remember" COLLECTION]  adds a memory
//	["stream" FIRST LAST]    streams these numbers
//	["progress" X]           reports progress
//	["log" TEXT]             writes to the task's log
//	["key"]                  the idempotency key of the step
//	["attempt"]              the number of the attempt
//	["function"]             the name of the function
//	["parents"]              the total length of the texts that the task's parents have returned
package workers
