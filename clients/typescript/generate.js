// Writes src/schema.ts from the description of the API: run it after a change of
// server/internal/apidoc/openapi.json, by `npm run generate`. `make check-generated` does so, too.
//
// The types have the names of the API in camel case. Two lists in the file say at run time which
// values must stay as they are, because programs choose their keys, and which ones are dates.

import {readFile, writeFile} from 'node:fs/promises';
import openapiTS, {astToString} from 'openapi-typescript';
import ts from 'typescript';

const description = new URL('../../server/internal/apidoc/openapi.json', import.meta.url);
const target = new URL('src/schema.ts', import.meta.url);

/** The schemas that programs see, with their names here. */
const wanted = {
    Agent: 'Agent',
    AgentLoad: 'AgentLoad',
    Decision: 'Decision',
    Flag: 'Flag',
    FlagInfo: 'FlagInfo',
    Logs: 'Logs',
    NewTask: 'WireTask',
    Parent: 'Parent',
    Queue: 'Queue',
    QueueConfig: 'QueueSettings',
    RoutingExample: 'RoutingExample',
    Run: 'Run',
    Schedule: 'Schedule',
    ScheduleInfo: 'ScheduleInfo',
    State: 'State',
    Step: 'Step',
    Task: 'Task',
    TaskError: 'TaskError',
    TaskStatus: 'TaskStatus',
    Trade: 'Trade',
    Outlier: 'Outlier',
};

const {schemas} = JSON.parse(await readFile(description, 'utf8')).components;
const free = new Set(['chunk']); // of streams, whose events have a type of their own
const dates = new Set(['last_used_at', 'time', 'valid_from', 'valid_to']); // of memories and events, which have no schema

const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
const isDate = (schema) => schema.format === 'date-time' || schema.anyOf?.some(isDate) === true;

/** Reports whether a schema allows keys or values that it does not name. */
function isFree(schema) {
    const {$ref, type, properties, additionalProperties, anyOf, items, enum: values, const: value} = schema;
    if ($ref) return $ref.endsWith('/Filter') || isFree(schemas[$ref.split('/').at(-1)]);
    if (anyOf) return anyOf.some(isFree);
    if (items) return isFree(items);
    return !properties && (additionalProperties !== undefined || type === 'object' || (!type && !values && value === undefined));
}

/** Returns a schema without null, which programs in TypeScript leave out, and without filters. */
function simplify(schema) {
    if (Array.isArray(schema)) return schema.filter((item) => item !== null && item !== 'null' && item.type !== 'null').map(simplify);
    if (typeof schema !== 'object') return schema;
    if (isDate(schema)) return {type: 'string', format: 'date-time', description: schema.description};
    if (schema.$ref) {
        const name = schema.$ref.split('/').at(-1);
        if (wanted[name]) return {$ref: `#/components/schemas/${wanted[name]}`};
        return name === 'Filter' ? {type: 'object', additionalProperties: true} : simplify(schemas[name]);
    }
    const out = Object.fromEntries(Object.entries(schema).map(([key, value]) => [key, key === 'properties' ? value : simplify(value)]));
    if (Array.isArray(out.type) && out.type.length === 1) out.type = out.type[0];
    if (Array.isArray(out.anyOf) && out.anyOf.length === 1) return {...out.anyOf[0], description: out.description ?? out.anyOf[0].description};
    delete out.default; // otherwise the generator makes the property required
    if (out.required) out.required = out.required.map(camel);
    if (out.properties) {
        out.properties = Object.fromEntries(Object.entries(out.properties).map(([name, property]) => {
            if (isDate(property)) dates.add(name);
            else if (isFree(property)) free.add(name);
            return [camel(name), simplify(property)];
        }));
    }
    return out;
}

const document = {
    openapi: '3.1.0',
    info: {title: 'vectord', version: '1'},
    paths: {},
    components: {schemas: Object.fromEntries(Object.entries(wanted).map(([name, own]) => [own, simplify(schemas[name])]))},
};
const date = ts.factory.createTypeReferenceNode('Date');
const types = await openapiTS(document, {
    transform: (schema) => (schema.format === 'date-time' ? date : undefined),
});
// The generator puts all types into one interface. Names of their own are easier to read in
// editors.
const all = types.find((node) => node.name?.text === 'components').members.find((node) => node.name.text === 'schemas');
const exported = [ts.factory.createModifier(ts.SyntaxKind.ExportKeyword)];
const own = all.type.members.map(({name, type}) => ts.factory.createTypeAliasDeclaration(exported, name, undefined, type));
/** Removes what editors would show without need. */
const tidy = (text) => text
    .replace(/ *\/\*\* (Format: date-time|@enum \{string\}) \*\/\n/g, '')
    .replace(/^ *\* Format: date-time\n/gm, '')
    .replaceAll('@description ', '')
    .replace(/components\["schemas"\]\["(\w+)"\]/g, '$1');
const list = (names) => [...names].sort().map((name) => `    '${name}',\n`).join('');
await writeFile(target, `// Code generated by generate.js from server/internal/apidoc/openapi.json. DO NOT EDIT.

${tidy(astToString(own))}
/** Fields whose values belong to programs, so that their keys are never renamed. */
export const free: ReadonlySet<string> = new Set([
${list(free)}]);

/** Fields with dates. */
export const dates: ReadonlySet<string> = new Set([
${list(dates)}]);
`);
