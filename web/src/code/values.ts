// Values as expressions of Python and TypeScript.

import type {Json} from '../types';
import {isExact} from '../words';

export type Fields = Record<string, unknown>;

/** An expression that is no JSON, such as a date. */
export class Expression {
    constructor(
        readonly python: string,
        readonly typeScript: string,
        readonly pythonImport?: string,
    ) {}
}

export const date = (time: string | number | undefined) => {
    const text = time === undefined ? undefined : JSON.stringify(new Date(time).toISOString());
    return text && new Expression(`datetime.fromisoformat(${text})`, `new Date(${text})`, 'from datetime import datetime');
};

export const seconds = (n: number | undefined) => (n === undefined ? undefined : new Expression(String(n), `"${n}s"`));

/** An object of a class of Qdrant's Python client. In TypeScript, it is a plain object. */
export class Model {
    constructor(
        readonly name: string,
        readonly fields: Fields,
    ) {}
}

export const isFields = (value: unknown): value is Fields =>
    typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;

/** Returns the fields that are not undefined, as JSON has them. */
export const present = (fields: Fields) => Object.entries(fields).filter(([, value]) => value !== undefined);

const columnsMax = 72; // that fit into a window of the console

/** Puts parts between brackets: on one line if they fit, or else each on its own. */
function enclosed(open: string, parts: string[], close: string, indent: string) {
    const line = `${open}${parts.join(', ')}${close}`;
    const fits = line.length <= columnsMax - indent.length && !line.includes('\n');
    if (fits || parts.every((part) => /^-?[\d.]+$/.test(part))) {
        return line;
    }
    return `${open}\n${parts.map((part) => `${indent}${part.replaceAll('\n', `\n${indent}`)},\n`).join('')}${close}`;
}

/** Writes Python, and collects the imports that it needs. */
export class Python {
    readonly imports = new Set<string>();

    call(name: string, args: unknown[], keywords: Fields = {}) {
        const named = present(keywords).map(([keyword, value]) => `${keyword}=${this.value(value)}`);
        return enclosed(`${name}(`, [...args.map((value) => this.value(value)), ...named], ')', '    ');
    }

    value(value: unknown): string {
        if (value instanceof Expression) {
            value.pythonImport && this.imports.add(value.pythonImport);
            return value.python;
        }
        if (value instanceof Model) {
            return this.call(`models.${value.name}`, [], value.fields);
        }
        if (Array.isArray(value)) {
            return enclosed('[', value.map((part) => this.value(part)), ']', '    ');
        }
        if (isFields(value)) {
            return enclosed('{', present(value).map(([name, part]) => `${JSON.stringify(name)}: ${this.value(part)}`), '}', '    ');
        }
        return typeof value === 'boolean' ? (value ? 'True' : 'False') : value == null ? 'None' : JSON.stringify(value);
    }
}

/** Writes TypeScript. Clients take large integers as a bigint, but JSON.stringify does not. */
export class TypeScript {
    constructor(private readonly takesBigint: boolean) {}

    call(name: string, args: unknown[]) {
        const parts = args.map((value) => this.value(value));
        const lastIsLong = parts.length > 0 && /^[[{]/.test(parts.at(-1)!) && !parts.slice(0, -1).join().includes('\n');
        return lastIsLong ? `${name}(${parts.join(', ')})` : enclosed(`${name}(`, parts, ')', '  ');
    }

    value(value: unknown): string {
        if (value instanceof Expression) {
            return value.typeScript;
        }
        if (value instanceof Model) {
            return this.value(value.fields);
        }
        if (Array.isArray(value)) {
            return enclosed('[', value.map((part) => this.value(part)), ']', '  ');
        }
        if (isFields(value)) {
            const key = (name: string) => (/^[a-z]\w*$/i.test(name) ? name : name === '__proto__' ? '["__proto__"]' : JSON.stringify(name));
            return enclosed('{', present(value).map(([name, part]) => `${key(name)}: ${this.value(part)}`), '}', '  ');
        }
        const json = value as Json | undefined;
        if (isExact(json)) {
            return this.takesBigint && /^-?\d+$/.test(json.rawJSON) ? `${json.rawJSON}n` : `(JSON as any).rawJSON("${json.rawJSON}")`;
        }
        return JSON.stringify(value) ?? 'undefined';
    }
}
