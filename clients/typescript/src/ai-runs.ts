/*
 * Names the runs of agents, by the rule in docs/concepts/adapters.md.
 *
 * The steps of a run begin with its label and a number, as in `agent #2/model 1`. The number says
 * nothing, because branches may begin in another order. So each step stores the run's identity as
 * a note, and a replay finds the run by that.
 */

import type {Settings} from './ai-approvals.js';
import {dataIn, snapshotOf} from './ai-changes.js';
import type {Params} from './ai-model.js';
import {fitted, type Identity, type InnerTask, notDurable} from './ai-steps.js';
import {pack} from './ai-values.js';
import {isAwaitedAlone} from './branches.js';
import type {StoredStep} from './cache.js';
import {currentScope} from './context.js';
import {digestNow} from './digest.js';
import {describe, doubtAbout, hasActed} from './signatures.js';
import type {Turns} from './turns.js';

const labelBytesMax = 48; // which leaves room for the rest of a step's name

type Naming = {name?: string; agent: string | undefined; isNew?: boolean};

/** The identity of a run. `input` and `settings` are digests. */
type Note = Record<'run' | 'label' | 'input' | 'settings', string>;
type Known = Note & {step?: StoredStep};
type Begun = Note & {isAlone: boolean; objects: unknown[]; hasEnded: boolean};

/** The runs of each level, and those that one call of its function has begun. */
const knownRuns = new WeakMap<object, Map<string, Known>>();
const begunRuns = new WeakMap<object, Begun[]>();
/** The contexts as a branch has first passed them. The tools of other branches may change them. */
const firstContexts = new WeakMap<object, WeakMap<object, unknown>>();

/** Returns the name of a run, with what its steps need. Throws if a replay could swap it. */
export async function nameRun(task: InnerTask, request: Naming, given: Settings, callOptions: unknown): Promise<Identity> {
    const caller = currentScope()?.step ?? task;
    const begun = cached(begunRuns, caller, () => []);
    const isAlone = (await isAwaitedAlone()) && begun.every(({hasEnded}) => hasEnded);
    const known = cached(knownRuns, task.level ?? task, () => storedRuns(task));
    const isFree = (run: string) => !begun.some((one) => one.run === run);

    const tools = Object.entries(given.tools ?? {});
    const contexts = [callOptions, given.runtimeContext, ...Object.values(given.toolsContext ?? {})];
    const clients = [...snapshotOf(contexts).values()].flatMap(({identity}) => (identity ? [identity] : []));
    const first = isAlone ? new WeakMap() : cached(firstContexts, caller, () => new WeakMap());
    const data = contexts.map((context) => cached(first, Object(context), () => dataIn({context}).sort()));

    const agent = fitted(request.agent ?? 'agent', labelBytesMax);
    const label = request.name === undefined ? agent : fitted(request.name, labelBytesMax);
    const input = digestNow(task.id + describe([given.prompt, given.messages, data]));
    const model = typeof given.model === 'string' ? given.model : given.model.modelId;
    const settings = digestNow(task.id + describe([given.instructions, given.system, model, tools.map(([name, tool]) => [name, tool.description])]));

    // In a branch, only the settings tell one agent without an id from another.
    const namesakes = [...known.values()].filter((one) => isFree(one.run) && (one.label === label || one.run === request.name));
    const mayChange = ({step}: Known) => (isAlone || request.agent !== undefined) && step?.version !== task.version;
    const found = namesakes.find((one) => one.input === input && one.settings === settings) ??
        namesakes.find((one) => request.name !== undefined || (one.input === input && mayChange(one)));

    // The first release has stored no notes, and has numbered the runs as they began.
    const old = task.storedSteps.filter((step) => step.kind === 'function' && !step.type && hasActed(step));
    const isOld = (run: string) => old.some(({name}) => name === task.fullName(`${run}/model 1`) || name.startsWith(task.fullName(`${run}/`)));
    let run = found?.run ?? label;
    for (let number = 2; !found && (known.has(run) || !isFree(run)); number++) run = `${label} #${number}`;

    const note = {run, label, input, settings};
    const own = {...note, isAlone, objects: [given.model, ...tools.map(([, tool]) => tool.execute), ...clients], hasEnded: false};
    const risk = riskOfSwap(own, request, clients, begun);
    if (risk) {
        const message = `${risk}, so a replay could swap their steps: give each run its own {name}`;
        throw found || isOld(run) ? task.park(`${message}, and this one {name: '${run}'}`) : notDurable(message);
    }
    begun.push(own);
    if (!found) known.set(run, note);

    const doubt = (turns: Turns) => {
        const mayBe = (one: Known) => request.name === undefined || one.input === input || one.label === agent;
        const suspects = [...known.values()].flatMap((one) => (isFree(one.run) && mayBe(one) && one.step) || []);
        suspects.push(...old.filter((step) => turns.unreached.has(step) && step.name.endsWith('/model 1')));
        return doubtAbout(suspects[0]?.name ?? '', suspects, turns, (step) => `${label} gets a new run, and the code has not reached ${step}: ` +
            "compute prompts and contexts in a step. If that is the same run, give it the {name} before the slash, and otherwise {isNew: true}");
    };
    const isKnown = found || isOld(run) || request.isNew;
    return Object.assign(own, {isOld: isOld(run), note: JSON.stringify(note), doubt: isKnown ? undefined : doubt, isNew: request.isNew});
}

function riskOfSwap(own: Begun, {name, agent}: Naming, clients: unknown[], begun: readonly Begun[]): string | undefined {
    // Its twin may be late, and a crash may come before it. So there is no waiting for the second.
    if (name === undefined && !own.isAlone && clients.length > 0) {
        return `a parallel run of ${own.label} has an object of the class ${Object(clients[0]).constructor?.name} in a context, which cannot be told from another run's`;
    }

    const isEqual = (other: Begun) => name !== undefined || (other.input === own.input && (agent !== undefined || other.settings === own.settings));
    const isSame = (other: Begun) => other.input === own.input && other.settings === own.settings && other.objects.every((one, i) => one === own.objects[i]);
    const twin = begun.find((other) => other.label === own.label && !(other.isAlone && own.isAlone) && isEqual(other) && !isSame(other));
    return twin && `parallel runs of ${own.label} have the same ${name === undefined ? 'input, but other objects' : 'name'}`;
}

/** Leaves out the runs that have finished nothing. */
function storedRuns(task: InnerTask): Map<string, Known> {
    const runs = new Map<string, Known>();
    for (const step of task.storedSteps.filter((one) => one.type?.startsWith('{"run":') && hasActed(one))) {
        const note = JSON.parse(step.type!) as Note;
        if (!runs.has(note.run)) runs.set(note.run, {...note, step});
    }
    return new Map([...runs].sort(([a], [b]) => a.length - b.length || (a < b ? -1 : 1)));
}

/** Reports whether a run asks what its first step says, if the first release has stored that. */
export function fitsOldStart(stored: object, {isAlone}: Identity, model: string, params: Params, contexts: object): boolean {
    const {start} = stored as {start?: {input: string; whole: string}};
    if (!start) return true;

    const digestOf = (value: unknown) => digestNow(JSON.stringify(pack(value)));
    if (isAlone) return start.input === digestOf(params.prompt.filter(({role}) => role !== 'system'));
    return start.whole === digestOf([params.prompt, model, JSON.stringify(params.tools), dataIn(contexts)]);
}

function cached<Value>(cache: WeakMap<object, Value>, key: object, make: () => Value): Value {
    if (!cache.has(key)) cache.set(key, make());
    return cache.get(key)!;
}
