/* Finds out what a function has changed in an object, and makes these changes again. */

import {notDurable} from './ai-steps.js';
import {pack, unpack} from './ai-values.js';
import {parse, stringify} from './json.js';
import {orElse} from './thrown.js';

const fieldsMax = 200_000; // in the contexts of a run
const instanceFieldsMax = 10_000; // a larger object of some class counts as a client

/** The new state of one field. Without `json`, the field is gone, unless it `isLost`. */
export interface Change {
    path: string[];
    /** An object or an array is empty here, because each of its fields has its own change. */
    json?: string;
    /** The new value is no data. */
    isLost?: true;
    /** The field is a getter. It shows whether the other changes have restored its object. */
    isDerived?: true;
}

interface Field {
    /** Undefined if the value is no data, or has a class. */
    json?: string;
    identity?: unknown;
    /** The snapshot has its fields. */
    isOpen?: true;
    isDerived?: true;
}

/** The fields of an object at all depths, by their paths as JSON. Parents come first. */
export type Snapshot = Map<string, Field>;

type Fields = Record<string, unknown>;

const clients = new WeakSet<object>(); // a client stays one after it has closed its sockets

export function snapshotOf(root: object): Snapshot {
    const snapshot: Snapshot = new Map();
    const note = (path: string[], field: Field) => void snapshot.set(JSON.stringify(path), field);

    const visit = (value: unknown, path: string[], parents: unknown[]) => {
        if (snapshot.size >= fieldsMax) throw notDurable(`the contexts have more than ${fieldsMax} fields: keep large data outside of them`);
        if (isLeaf(value)) {
            const json = jsonOf(() => value);
            return note(path, json === undefined ? {identity: value} : {json});
        }

        const object = value as Fields;
        if (!isPlain(object) && !clients.has(object) && isClient(object)) clients.add(object);
        if (parents.includes(object) || clients.has(object)) return note(path, {identity: object});
        note(path, isPlain(object) ? {json: Array.isArray(object) ? '[]' : '{}', isOpen: true} : {identity: object, isOpen: true});

        const names = Object.keys(object);
        if (Array.isArray(object)) names.push('length');
        for (const name of names) visit(object[name], [...path, name], [...parents, object]);
        for (const name of gettersOf(object)) note([...path, name], {json: jsonOf(() => object[name]) ?? 'null', isDerived: true});
    };

    visit(root, [], []);
    return snapshot;
}

/** Returns the paths and the values of the data in an object. */
export const dataIn = (root: object) => [...snapshotOf(root)].filter(([, field]) => !field.isDerived).map(([path, {json}]) => [path, json]);

const jsonOf = (read: () => unknown) => orElse(() => stringify(pack(read())), undefined);
const isPlain = (object: object) => Array.isArray(object) || [Object.prototype, null].includes(Object.getPrototypeOf(object));

function isLeaf(value: unknown): boolean {
    return typeof value !== 'object' || value === null || [Date, URL, Map, Set, Uint8Array].some((type) => value instanceof type);
}

function gettersOf(object: object): string[] {
    if (isPlain(object)) return [];

    const members = Object.entries(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(object)));
    return members.filter(([, {get}]) => get).map(([name]) => name);
}

/**
 * Tells a client, whose inner state must not be restored, from an object such as a cart. A client
 * has circles, sockets or promises.
 */
function isClient(instance: object): boolean {
    const found: unknown[] = [instance];
    for (const value of found) {
        if (found.length > instanceFieldsMax) return true;
        if (isLeaf(value)) continue;
        if (value instanceof Promise || value instanceof EventTarget || 'addListener' in (value as object)) return true;

        for (const field of Object.values(value as object)) found.push(field);
    }
    return false;
}

export function changesBetween(before: Snapshot, after: Snapshot): Change[] {
    const parentOf = (path: string[]) => JSON.stringify(path.slice(0, -1));
    const changes: Change[] = [];

    for (const key of before.keys()) {
        if (after.has(key)) continue;
        const path = JSON.parse(key) as string[];
        if (after.get(parentOf(path))?.isOpen) changes.push({path});
    }

    for (const [key, {json, identity, isDerived}] of after) {
        const old = before.get(key);
        if (old && old.json === json && old.identity === identity) continue;

        const path = JSON.parse(key) as string[];
        changes.push(json === undefined ? {path, isLost: true} : {path, json, isDerived});
    }
    return changes;
}

/**
 * Changes objects in place, because the program may hold them elsewhere, too. Returns a change
 * that it could not make, if any.
 */
export function apply(root: object, changes: readonly Change[]): Change | undefined {
    for (const change of changes) {
        const {path, json, isLost, isDerived} = change;
        const name = path.at(-1)!;
        const parent = path.slice(0, -1).reduce(ownField, root) as Fields | undefined;
        if (isLost || typeof parent !== 'object' || parent === null || name === '__proto__') return change;

        if (json === undefined) {
            Reflect.deleteProperty(parent, name);
        } else if (!isDerived) {
            parent[name] = refilled(parent[name], unpack(parse(json)));
        } else if ((jsonOf(() => parent[name]) ?? 'null') !== json) {
            return change;
        }
    }
    return undefined;
}

const ownField = (object: unknown, name: string): unknown => (Object.hasOwn(Object(object), name) ? (object as Fields)[name] : undefined);

/** Returns the new value of a field. For a collection, that is the old one with new content. */
function refilled(old: unknown, value: unknown): unknown {
    const isSameKind = [Map, Set].some((kind) => old instanceof kind && value instanceof kind);
    if (!isSameKind) return value;

    const collection = old as Map<unknown, unknown> | Set<unknown>;
    collection.clear();
    for (const [key, member] of (value as typeof collection).entries()) {
        if (collection instanceof Map) collection.set(key, member);
        else collection.add(member);
    }
    return collection;
}
