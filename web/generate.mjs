// Writes src/types.ts from the description of the API: run it after a change of
// server/internal/apidoc/openapi.json. `make check-generated` does so, too.
//
// The console reads the server's JSON as it is, so the types have the API's field names, and dates
// are texts.

import {readFile, writeFile} from 'node:fs/promises';

const description = new URL('../server/internal/apidoc/openapi.json', import.meta.url);
const target = new URL('src/types.ts', import.meta.url);

/** The types that the console uses. Each is a schema, or the field at a path in one. */
const wanted = {
    Access: 'Access',
    Agent: 'Agent',
    Attempt: 'Attempt',
    Collection: 'CollectionInfo',
    CollectionSummary: 'Overview.collections',
    Decision: 'Decision',
    Demo: 'Demo',
    DocumentInfo: 'DocumentInfo',
    DocumentPassage: 'DocumentHit',
    Explain: 'QueryResult.explain',
    Flag: 'Flag',
    FlagChange: 'FlagHistory.changes',
    FlagInfo: 'FlagInfo',
    FoundMemory: 'FoundMemories.memories',
    FoundPassages: 'FoundPassages',
    Id: 'PointID',
    Logs: 'Logs',
    MemoryRecord: 'MemoryRecord',
    Model: 'TextModels.models',
    Overview: 'Overview',
    PassagePlace: 'PassagePlace',
    Payload: 'Payload',
    Permission: 'Permission',
    Point: 'Record',
    Question: 'Question',
    QueueSummary: 'Overview.queues',
    QueueVersion: 'QueueVersion',
    Quota: 'Quota',
    Recall: 'Recall',
    RoutingExample: 'RoutingExample',
    Run: 'Run',
    Schedule: 'Schedule',
    ScheduleInfo: 'ScheduleInfo',
    Scope: 'MemoryScope',
    SlowSearch: 'SlowSearches.searches',
    Status: 'TaskStatus',
    Step: 'Step',
    StreamEvent: 'StreamEvent',
    Task: 'Task',
    TaskError: 'TaskError',
    TenantInfo: 'TenantInfo',
    Tenants: 'Tenants',
    Trade: 'Trade',
    VectorConfig: 'VectorSettings',
    Version: 'ScheduleInfo.version',
};

/** The types whose integers may be too large for JavaScript. */
const exact = new Set(['Id', 'Version']);

/** The schemas that the console only passes on, or shows as JSON. A filter also contains itself. */
const opaque = new Set(['AnswerVectors', 'Filter', 'Quantization']);

const {schemas} = JSON.parse(await readFile(description, 'utf8')).components;
const names = new Map(Object.entries(wanted).map(([name, path]) => [schemaAt(path), name]));

/** Returns the schema at a path such as `Overview.queues`. For a list, it returns that of the items. */
function schemaAt(path) {
    const [name, field] = path.split('.');
    const schema = field ? schemas[name]?.properties[field] : schemas[name];
    if (!schema) {
        throw new Error(`the description has no ${path}`);
    }
    return schema.items ?? schema;
}

/** Returns the name of a wanted schema, and the definition of any other. */
function typeOf(schema, indent) {
    return names.get(schema) ?? alternativesOf(schema, indent).join(' | ');
}

/** Returns the members of the union that defines a schema. */
function alternativesOf(schema, indent) {
    if (schema.$ref) {
        const name = schema.$ref.split('/').at(-1);
        return [opaque.has(name) ? 'Json' : typeOf(schemas[name], indent)];
    }
    if (schema.allOf || schema.oneOf) {
        throw new Error(`this generator knows neither allOf nor oneOf: ${JSON.stringify(schema)}`);
    }
    if (schema.enum || schema.const !== undefined) {
        const values = schema.enum ?? [schema.const];
        return values.map((value) => (typeof value === 'string' ? `'${value}'` : String(value)));
    }
    if (schema.anyOf && !schema.properties) {
        return schema.anyOf.map((one) => typeOf(one, indent));
    }
    return [schema.type].flat().map((kind) => typeOfKind(kind, schema, indent));
}

function typeOfKind(kind, schema, indent) {
    switch (kind) {
    case undefined:
        return 'Json';
    case 'integer':
        return 'number';
    case 'array': {
        const item = typeOf(schema.items ?? {}, indent);
        return item.includes(' | ') ? `Array<${item}>` : `${item}[]`;
    }
    case 'object':
        return schema.properties ? objectOf(schema, indent) : `{[key: string]: ${typeOf(schema.additionalProperties ?? {}, indent)}}`;
    default:
        return kind;
    }
}

function objectOf({properties, required = []}, indent) {
    const inner = `${indent}    `;
    const fields = Object.entries(properties).map(([name, property]) => {
        const mark = required.includes(name) ? '' : '?';
        return `${commentOf(property, inner)}${inner}${name}${mark}: ${typeOf(property, inner)};\n`;
    });
    return `{\n${fields.join('')}${indent}}`;
}

function commentOf(schema, indent) {
    return schema.description ? `${indent}/** ${schema.description.replaceAll('*/', '*\\/')} */\n` : '';
}

function declarationOf([schema, name]) {
    const alternatives = alternativesOf(schema, '');
    if (exact.has(name)) {
        alternatives.push('Exact');
    }
    return `${commentOf(schema, '')}export type ${name} = ${alternatives.join(' | ')};\n`;
}

await writeFile(target, `// Code generated by generate.mjs from server/internal/apidoc/openapi.json. DO NOT EDIT.

/** A number that JavaScript would round, as JSON.rawJSON keeps it. */
export type Exact = RawJSON;

export type Json = string | number | boolean | null | Exact | Json[] | {[key: string]: Json};

${[...names].map(declarationOf).join('\n')}`);
