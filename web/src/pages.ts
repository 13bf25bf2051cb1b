// All pages except Home. The browser loads them after the first page.

import type {ComponentType} from 'preact';
import * as agents from './pages/agents';
import * as cluster from './pages/cluster';
import * as documents from './pages/documents';
import * as flags from './pages/flags';
import {Vectors} from './pages/home';
import * as map from './pages/map';
import * as memories from './pages/memories';
import * as metrics from './pages/metrics';
import * as requests from './pages/requests';
import * as schedules from './pages/schedules';
import * as search from './pages/search';
import * as settings from './pages/settings';
import * as start from './pages/start';
import * as task from './pages/task';
import * as tasks from './pages/tasks';
import * as tenants from './pages/tenants';

export {Goto} from './parts/goto';

/** The pages by their paths. A star stands for a name, which the page gets. */
export const pages: Record<string, {default: ComponentType<{names: string[]}>}> = {
    'start': start,
    'memories': {default: memories.All},
    'documents': {default: documents.All},
    'collections': {default: Vectors},
    'collections/*': {default: search.Open},
    'collections/*/points': search,
    'collections/*/documents': documents,
    'collections/*/memories': memories,
    'collections/*/visualize': map,
    'collections/*/settings': settings,
    'tasks': tasks,
    'runs': {default: tasks.Runs},
    'queues/*': tasks,
    'tasks/*': task,
    'agents': agents,
    'schedules': schedules,
    'schedules/*': schedules,
    'flags': flags,
    'flags/*': flags,
    'metrics': metrics,
    'console': requests,
    'cluster': cluster,
    'tenants': tenants,
};
