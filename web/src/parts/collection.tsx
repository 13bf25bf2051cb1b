import type {ComponentChildren} from 'preact';
import {access, may, mayRemember, overview, useCall} from '../api';
import {link} from '../router';
import type {Collection, CollectionSummary, Model, VectorConfig} from '../types';
import {Title} from './title';

export type Content = 'memories' | 'documents' | 'points';

/** Returns what most points of a collection are. */
export function mainContent({points, memories = 0, documents = 0, passages = 0}: CollectionSummary): Content {
    const most = Math.max(memories, documents + passages);
    return most > points - memories - documents - passages ? (most === memories ? 'memories' : 'documents') : 'points';
}

/**
 * Returns the collections that have memories or documents. The overview says nothing to a token for
 * memories or for a tenant, so such a token gets all names that it opens.
 */
export function collectionsWith(content: 'memories' | 'documents'): (Partial<CollectionSummary> & {name: string})[] {
    const {tenant, collections = [], memories = []} = access.value ?? {};
    const granted = new Set([
        ...(tenant ? collections.map(({name}) => name) : []),
        ...(content === 'memories' ? memories.map(({collection}) => collection) : []),
    ]);
    const listed = overview.value.value?.collections.filter((one) => (one[content] ?? 0) > 0) ?? [];
    return [...listed, ...[...granted].filter((name) => !listed.some((one) => one.name === name)).map((name) => ({name}))];
}

/** The heading and the tabs of the pages about a collection. */
export function CollectionTitle({name, page, children}: {name: string; page: Content | 'visualize' | 'settings'; children?: ComponentChildren}) {
    const tabs = [
        ['memories', 'Memories', mayRemember('read', name)],
        ['documents', 'Documents', may('read', name)],
        ['points', 'Points', may('read', name)],
        ['visualize', 'Map', may('read', name)],
        ['settings', 'Settings', may('read', name)],
    ] as const;
    return (
        <>
            <Title text={name}>{children}</Title>
            <nav class="tabs" aria-label="Collection">
                {tabs.map(([path, label, visible]) => visible && (
                    <a key={path} href={link('collections', name, path)} aria-current={path === page ? 'page' : undefined}>{label}</a>
                ))}
            </nav>
        </>
    );
}

/** Vectors of a collection. */
export type Vector = {
    name: string;
    kind: 'dense' | 'sparse' | 'multi';
    size?: number;
    distance?: string;
    model?: string; // with which the server can make them from texts
};

const bm25 = 'Qdrant/bm25';

/** Returns the vectors that a collection has, those without a name first. */
function vectorsOf({config: {params}, models: kept}: Collection, models: Model[]): Vector[] {
    const {vectors = {}, sparse_vectors: sparse = {}} = params;
    const named = 'size' in vectors ? {'': vectors as VectorConfig} : vectors as Record<string, VectorConfig>;
    return [
        ...Object.entries(named).map(([name, {size, distance, multivector_config: multi}]): Vector => ({
            name, size, distance, kind: multi ? 'multi' : 'dense',
            model: multi ? undefined : kept?.[name]?.name ?? models.find((model) => model.default && model.size === size)?.name,
        })),
        ...Object.keys(sparse).map((name): Vector => ({name, kind: 'sparse', model: bm25})),
    ].sort((a, b) => Number(a.name !== '') - Number(b.name !== ''));
}

/** Reads a collection and the models that make vectors for it. A key for memories opens neither. */
export function useCollection(name: string, everyMs = 0) {
    const info = useCall<Collection>(may('read', name) ? {method: 'GET', path: `/collections/${encodeURIComponent(name)}`} : null, everyMs);
    const models = useCall<{models: Model[]}>(may('read', name) ? {method: 'GET', path: '/models'} : null);
    const vectors = info.value && models.value ? vectorsOf(info.value, models.value.models) : undefined;
    return {info, vectors};
}
