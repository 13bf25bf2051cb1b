"""vectord gives work to programs and agents, and keeps what they learn.

`Client` and `AsyncClient` submit tasks, read their results and search memories. `Worker` does tasks
with your functions. `local` starts a private server for tests and notebooks.
"""

from ._async.client import AsyncClient
from ._async.memories import AsyncMemories
from ._memories import MemoryOptions, NewMemory, Owner, Selection
from ._options import NewTask, TaskOptions
from ._sync.client import Client
from ._sync.memories import Memories
from ._worker.running import RunningTask
from .errors import (
    Conflict,
    EventsLost,
    Fail,
    Forbidden,
    InvalidRequest,
    LeaseLost,
    NotForMe,
    NotFound,
    QueueFull,
    Retry,
    Stopped,
    TaskCancelled,
    TaskFailed,
    Unavailable,
    VectordError,
)
from .models import (
    Agent,
    AgentLoad,
    Decision,
    Event,
    Flag,
    FlagInfo,
    Memory,
    Passage,
    Parent,
    Queue,
    RoutingExample,
    Schedule,
    ScheduleInfo,
    State,
    StateValue,
    StoredMemory,
    Task,
    TaskError,
    Trade,
)
from .server import Server, local
from .settings import FlagSettings, QueueSettings
from .worker import Worker

__all__ = [
    "Agent",
    "AgentLoad",
    "AsyncClient",
    "AsyncMemories",
    "Client",
    "Conflict",
    "Decision",
    "Event",
    "EventsLost",
    "Fail",
    "Flag",
    "FlagInfo",
    "FlagSettings",
    "Forbidden",
    "InvalidRequest",
    "LeaseLost",
    "Memories",
    "Memory",
    "MemoryOptions",
    "NewMemory",
    "NewTask",
    "NotForMe",
    "NotFound",
    "Owner",
    "Passage",
    "Parent",
    "Queue",
    "QueueFull",
    "QueueSettings",
    "Retry",
    "RoutingExample",
    "RunningTask",
    "Schedule",
    "ScheduleInfo",
    "Selection",
    "Server",
    "State",
    "StateValue",
    "Stopped",
    "StoredMemory",
    "Task",
    "TaskCancelled",
    "TaskError",
    "TaskFailed",
    "TaskOptions",
    "Trade",
    "Unavailable",
    "VectordError",
    "Worker",
    "local",
]
