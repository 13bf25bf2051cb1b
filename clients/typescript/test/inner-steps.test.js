// Steps that have steps and waits of their own, as the tools of agents do, and delegation.

import assert from 'node:assert/strict';
import {test} from 'node:test';
import {gate, needsModel} from './server.js';
import {answer, client, errorOf, start, useServer} from './tasks.js';

useServer();

const outer = {hasSteps: true};

function newBill() {
    const bill = [];
    const pay = (what) => {
        bill.push(what);
        return what;
    };
    return {bill, pay};
}

test('an outer step waits, and a replay skips it once it has ended', async (t) => {
    const {bill, pay} = newBill();
    const id = await start(t, async (task) => {
        const buy = async (item) => {
            await task.step('reserve', () => pay(`reserve ${item}`));
            const verb = await task.ask('Buy it?');
            return task.step('buy', () => pay(`${verb} ${item}`));
        };
        return [await task.step('tea', () => buy('tea'), outer), await task.step('milk', () => buy('milk'), outer)];
    });

    await answer(id, /^tea > ask /, 'buy');
    await answer(id, /^milk > ask /, 'buy');
    assert.deepEqual(await client.tasks.result(id), ['buy tea', 'buy milk']);
    assert.deepEqual(bill, ['reserve tea', 'buy tea', 'reserve milk', 'buy milk']);

    const steps = (await client.tasks.steps(id)).map(({name, within}) => [name, within]);
    assert.deepEqual(steps.slice(0, 2), [['tea', undefined], ['tea > reserve', 'tea']]);
});

test('a waiting step lets its sibling finish, and stores nothing', async (t) => {
    const {bill, pay} = newBill();
    const id = await start(t, (task) => {
        const asks = () => task.ask('Well?', {name: 'well'}).catch(() => 'swallowed');
        const works = async () => {
            pay('outside');
            while (!(await client.tasks.steps(task.id)).some(({name}) => name === 'a > well'));
            return task.step('pay', () => pay('inside'));
        };
        return Promise.all([task.step('a', asks, outer), task.step('b', works, outer)]);
    });

    await answer(id, 'a > well', 'yes');
    assert.deepEqual([await client.tasks.result(id), bill], [['yes', 'inside'], ['outside', 'inside']]);
});

test('a retry and a rerun of an outer step find its inner steps', async (t) => {
    const {bill, pay} = newBill();
    const errors = [new Error('after the payment')];
    const id = await start(t, (task) => {
        const nested = async (depth) => {
            if (depth > 0) return task.step('x'.repeat(60), () => nested(depth - 1), outer); // too long for a name

            await task.step('first', () => pay('first'));
            await task.step('second', () => pay('second'));
            if (errors.length > 0) throw errors.pop();
            return 'done';
        };
        return nested(3);
    });
    assert.deepEqual([await client.tasks.result(id), bill], ['done', ['first', 'second']]);

    await client.tasks.rerun(id, (await client.tasks.steps(id)).at(-1).name);
    assert.deepEqual([await client.tasks.result(id), bill], ['done', ['first', 'second', 'second']]);
});

test('a retry joins the inner step that an earlier try has left running', async (t) => {
    const {bill, pay} = newBill();
    const retried = gate();
    let tries = 0;
    const id = await start(t, (task) => task.step('tool', async () => {
        const paying = task.step('pay', () => retried.opened.then(() => pay('once')));
        if (++tries === 1) throw new Error('beside the payment');

        retried.open();
        return paying;
    }, outer));

    assert.deepEqual([await client.tasks.result(id), bill], ['once', ['once']]);
});

test('the error of an inner step is final', async (t) => {
    const {bill, pay} = newBill();
    const id = await start(t, (task) => task.step('tool', () => {
        pay('tool');
        return task.step('call', () => Promise.reject(new RangeError('down')), {retries: 0});
    }, outer));

    assert.deepEqual([(await errorOf(id)).code, bill], ['RangeError', ['tool']]);
});

test('an outer step cannot await a wait from outside', async (t) => {
    const id = await start(t, (task) => {
        const asking = task.ask('Well?');
        return Promise.all([asking, task.step('tool', async () => await asking, outer)]);
    });

    assert.equal((await errorOf(id)).code, 'nested_step');
});

test('an answer may have details', async (t) => {
    const id = await start(t, (task) => task.ask('Pay?', {name: 'pay', choices: ['yes', 'no'], details: {no: {why: 'string'}}}));

    await assert.rejects(answer(id, 'pay', {type: 'yes', why: 'cheap'}), /has no field/);
    await answer(id, 'pay', {type: 'no', why: 'dear'});
    assert.deepEqual(await client.tasks.result(id), {type: 'no', why: 'dear'});
});

test('retracted text reaches no later reader', async (t) => {
    const id = await start(t, async (task) => {
        await task.step('draft', () => task.stream('secret', {source: 'writer'}));
        await task.retract('draft');
        await task.step('refusal', () => task.stream('No.', {source: 'guard'}));
    });
    await client.tasks.result(id);

    const chunks = (await Array.fromAsync(client.tasks.stream(id))).filter(({chunk}) => chunk);
    assert.deepEqual(chunks.map(({source, chunk}) => [source, chunk]), [['guard', 'No.']]);
});

test('a job goes to the function that fits, or fails at once', needsModel, async (t) => {
    const main = async (task) => [
        await task.delegate('refund', 'Pay the money for order 7 back'),
        await task.delegate('poem', 'Compose a sonnet about autumn leaves').catch(({error}) => error.code),
    ];
    const id = await start(t, main, {'Refunds payments for orders': (job) => `done: ${job}`});

    assert.deepEqual(await client.tasks.result(id), ['done: Pay the money for order 7 back', 'no_eligible_agent']);
});
