"""The parts of the worker.

`engine` takes tasks from the server, keeps their leases and reports their `outcomes`. `runners`
decides where functions run: in a thread, in an event loop, or in a `process`. `functions` calls
them, and gives each a `sync_task` or an `async_task`, which share their base in `task` and their
waits in `waiter`. A `journal` knows the steps of one run of a function, `failures` packs their
errors, and `sender` stores steps and output over a `connection` of its own. `logs` collects log
lines. `names` gives each worker a name that its successor takes over after a crash.
"""
