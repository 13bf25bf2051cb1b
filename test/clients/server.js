// Runs the real server for the tests, and holds what the tests of the clients share.

import assert from 'node:assert/strict';
import {spawn} from 'node:child_process';
import {once} from 'node:events';
import {mkdtemp, rm} from 'node:fs/promises';
import {tmpdir} from 'node:os';
import {join} from 'node:path';

// SERVER_BINARY can name another binary than that of `make build`, for example one with the race
// detector.
const binary = process.env.SERVER_BINARY ?? join(import.meta.dirname, '../../bin/vectord');

/** The options of a test that sends texts to the built-in model. tools/test-clients sets the variable. */
export const needsModel = {skip: Boolean(process.env.TEST_WITHOUT_MODEL) && 'needs the embedding model, which make model fetches'};

/**
 * Starts a server on a free port with its data in a new directory. Stop it with stop(), which
 * removes the data, and fails unless the server ends cleanly.
 */
export async function startServer(...options) {
    const directory = await mkdtemp(join(tmpdir(), 'vectord-clients-'));
    return startProgram(directory, binary, serving(directory, options));
}

const serving = (directory, options) => [
    ...['serve', '--data-dir', directory, '--http', '127.0.0.1:0', '--grpc', '', '--tcp', '', '--log-format', 'json'],
    ...options,
];

/**
 * Starts the server without the proxy that checks answers. The proxy waits for the end of an answer, and streams of events have
 * none.
 */
export async function startUnchecked(...options) {
    const directory = await mkdtemp(join(tmpdir(), 'vectord-clients-'));
    return startProgram(directory, process.env.CHECKED_VECTORD ?? binary, serving(directory, options));
}

/** Starts a server at an address, with the data that stop({keep: true}) has left in a directory. */
export async function startAgain(directory, address) {
    return startProgram(directory, binary, serving(directory, ['--http', address]));
}

/**
 * Starts a program that logs "listening" and its URL once it serves. stop() removes the directory, unless
 * it shall keep the data for another start.
 */
export async function startProgram(directory, program, args) {
    const environment = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('VECTORD_')));
    const child = spawn(program, args, {env: environment, stdio: ['ignore', 'ignore', 'pipe']});
    const exited = once(child, 'close').then(([code, signal]) => ({code, signal}));
    let log = '';
    const url = await new Promise((resolve, reject) => {
        child.stderr.on('data', (chunk) => {
            log = (log + chunk).slice(-65_536);
            const [, found] = log.match(/listening.*(http:\/\/[\d.:]+).*\n/) ?? [];
            found && resolve(found);
        });
        exited.then((status) => reject(new Error(`the server ended: ${JSON.stringify(status)}\n${log}`)), reject);
    });
    return {
        url,
        directory,
        async stop({keep = false} = {}) {
            child.kill('SIGTERM');
            const status = await exited;
            keep || (await rm(directory, {recursive: true, force: true}));
            assert.deepEqual(status, {code: 0, signal: null}, `after SIGTERM; the server said:\n${log}`);
        },
    };
}

/** Returns a generator of numbers in [0, 1) that is the same for the same seed. */
export function randomNumbers(seed) {
    let state = seed >>> 0;
    return () => {
        state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
        return state / 2 ** 32;
    };
}

/** Returns a vector of float32 numbers in [-1, 1). */
export function randomVector(random, size) {
    return Array.from({length: size}, () => Math.fround(2 * random() - 1));
}

const dot = (a, b) => a.reduce((sum, x, i) => sum + x * b[i], 0);

/** The score of two vectors under each distance, computed in float64. */
export const score = {
    Cosine: (a, b) => dot(a, b) / Math.sqrt(dot(a, a) * dot(b, b)),
    Dot: dot,
    Euclid: (a, b) => Math.sqrt(a.reduce((sum, x, i) => sum + (x - b[i]) ** 2, 0)),
    Manhattan: (a, b) => a.reduce((sum, x, i) => sum + Math.abs(x - b[i]), 0),
};

/** Returns the k points nearest to the vector as {id, score}, by a scan of all points. */
export function nearest(points, distance, vector, k) {
    const sign = distance === 'Cosine' || distance === 'Dot' ? -1 : 1;
    return points
        .map((point) => ({id: point.id, score: score[distance](vector, point.vector)}))
        .sort((a, b) => sign * (a.score - b.score))
        .slice(0, k);
}

/**
 * Fails unless the hits are the expected ones, in their order, with scores equal up to the rounding
 * of float32. Hits whose scores only differ by rounding may be in any order.
 */
export function assertHits(hits, expected) {
    const scores = new Map(expected.map((hit) => [hit.id, hit.score]));
    assert.deepEqual(hits.map((hit) => hit.id).sort(), [...scores.keys()].sort());
    hits.forEach((hit, i) => {
        for (const score of [scores.get(hit.id), expected[i].score]) {
            const error = Math.abs(hit.score - score);
            assert.ok(error <= 1e-5 * Math.max(1, Math.abs(score)), `score of ${hit.id}, which is hit ${i}: ${hit.score}, expected ${score}`);
        }
    });
}

/**
 * Returns the ids of k points, each chosen as the one with the most (1 − diversity) · similarity to the vector −
 * diversity · similarity to the nearest that is chosen already, among the candidates nearest to the vector; the first is
 * the nearest of all. Carbonell and Goldstein (1998).
 */
export function chosenByMMR(points, distance, vector, {k, diversity, candidates}) {
    const sign = distance === 'Cosine' || distance === 'Dot' ? 1 : -1;
    const similarity = (a, b) => sign * score[distance](a, b);
    const byId = new Map(points.map((point) => [point.id, point.vector]));
    const left = nearest(points, distance, vector, candidates).map(({id}) => id);
    const chosen = left.splice(0, 1);
    const worth = (id) =>
        (1 - diversity) * similarity(byId.get(id), vector) - diversity * Math.max(...chosen.map((other) => similarity(byId.get(id), byId.get(other))));
    while (chosen.length < k && left.length > 0) {
        const best = left.reduce((a, b) => (worth(b) > worth(a) ? b : a));
        left.splice(left.indexOf(best), 1);
        chosen.push(best);
    }
    return chosen;
}

/**
 * Fails unless the hits are k of the points with the best scores (or all, if there are less) in their order, each with the
 * score that it has in the map. Which of several points with equal scores are there does not matter.
 */
export function assertScored(hits, scores, k, best = 'greatest') {
    const wanted = [...scores.values()].sort((a, b) => (best === 'greatest' ? b - a : a - b)).slice(0, k);
    assert.equal(hits.length, wanted.length);
    assert.equal(new Set(hits.map((hit) => hit.id)).size, hits.length);
    hits.forEach((hit, i) => {
        for (const expected of [wanted[i], scores.get(hit.id)]) {
            const error = Math.abs(hit.score - expected);
            assert.ok(error <= 1e-5 * Math.max(1, Math.abs(expected)), `score of ${hit.id} at ${i}: ${hit.score}, expected ${expected}`);
        }
    });
}

/** Fails unless the promise is rejected with the status, and with a text that the pattern matches. */
export async function refused(promise, status, pattern) {
    await assert.rejects(promise, (error) => {
        assert.equal(error.status, status, `${error}`);
        const text = typeof error.data === 'string' ? error.data : error.data?.status?.error;
        assert.match(text ?? '', pattern);
        return true;
    });
}
