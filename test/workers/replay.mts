// The TypeScript program for replay_test.go, which describes its functions.
import {appendFileSync} from 'node:fs';
import {Client, type RunningTask, TaskCancelled, Worker} from '../../clients/typescript/src/index.js';

const config = JSON.parse(process.env.REPLAY_PROGRAM ?? '');
const isNew: boolean = config.new;
const client = new Client(config.url);
const worker = new Worker(config.queue, {url: config.url, version: config.version});

const effect = (name: string) => appendFileSync(config.effects, `${name}\n`);

function charge(): number {
    effect('charge');
    return 950;
}

function pay(): number {
    effect('pay');
    return 950;
}

const ship = () => effect('ship');

function hang(): Promise<never> {
    effect('hang');
    return new Promise(() => {});
}

function parseReceipt(value: unknown): unknown {
    if (typeof value !== 'object') throw new TypeError('expected a receipt');
    return value;
}

async function finish(task: RunningTask): Promise<void> {
    await task.ask('Ship it?', {name: 'approval'});
    await task.step('ship', ship);
}

const input = 950;
const elsewhere = {queue: 'elsewhere'};

const functions: Record<string, (task: RunningTask) => Promise<unknown>> = {
    async same(task) {
        await task.step('charge', charge, {input});
        await task.spawn('child', 'nobody', null, elsewhere);
        await finish(task);
    },
    parallel: (task) => Promise.all(['a', 'bb'].map(async (name) => {
        await task.step(name, charge, {input: name});
        await task.ask('Ship it?', {name: `approval of ${name}`});
        await task.step(`ship ${name}`, ship);
    })),
    async running(task) {
        await task.step('charge', charge, {input});
        await task.step('hang', hang);
    },
    async undoing(task) {
        await task.step('charge', charge, {input});
        try {
            await finish(task);
        } catch (error) {
            if (error instanceof TaskCancelled) await task.step('refund', pay, {undo: true});
            throw error;
        }
    },
    outer: (task) => task.step('tool', async () => {
        effect('outer');
        await task.step('charge', charge, {input});
        await finish(task);
    }, {hasSteps: true}),
    async renamed(task) {
        await task.step(isNew ? 'payment' : 'charge', charge, {input});
        await finish(task);
    },
    async rewritten(task) {
        await task.step(isNew ? 'payment' : 'charge', isNew ? pay : charge, {input});
        await finish(task);
    },
    async declared_renamed(task) {
        await task.step(isNew ? 'payment' : 'charge', charge, {input, ...(isNew && {renamedFrom: 'charge'})});
        await finish(task);
    },
    async declared_new(task) {
        if (isNew) await task.step('fee', pay, {isNew: true});
        await task.step('charge', charge, {input});
        await finish(task);
    },
    async moved(task) {
        if (isNew) {
            await task.ask('Ship it?', {name: 'approval'});
            await task.step('payment', pay, {input});
        } else {
            await task.step('charge', charge, {input});
            await finish(task);
        }
    },
    async new_child(task) {
        if (isNew) await task.spawn('audit', 'nobody', 1, {...elsewhere, isNew: true});
        await task.step('charge', charge, {input});
        await finish(task);
    },
    async renamed_child(task) {
        await task.spawn(isNew ? 'helper' : 'child', isNew ? 'somebody' : 'nobody', null, elsewhere);
        await finish(task);
    },
    async removed(task) {
        if (!isNew) await task.step('fee', pay, {input: 10});
        await task.step('charge', charge, {input});
        await finish(task);
    },
    async other_input(task) {
        await task.step('charge', charge, {input: isNew ? 1000 : input});
        await finish(task);
    },
    async other_result(task) {
        await task.step('charge', charge, {input, ...(isNew && {parse: parseReceipt})});
        await finish(task);
    },
    async raises(task) {
        await task.step('charge', charge, {input});
        if (isNew) throw new Error('no \u001b[2J way');
        await finish(task);
    },
    async writes(task) {
        await client.states.get('greeting');
        await task.step('charge', charge, {input});
        if (isNew) await client.states.set('greeting', 'bye');
        await finish(task);
    },
    ...(!isNew && {gone: finish}),
};

for (const [name, run] of Object.entries(functions)) worker.task(name, (_, task) => run(task));
await client.queues.change(config.queue, {maxAttempts: isNew ? 9 : 3});
await worker.run();
