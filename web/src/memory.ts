// The description of the API calls the payload of a memory any JSON, so its fields are listed here.

import type {FoundMemory, Id, Json, MemoryRecord, Scope} from './types';

/** A memory from a list or a history, or with a score, from a search. */
export type Memory = Omit<MemoryRecord, 'payload'> & Partial<Pick<FoundMemory, 'score' | 'parts' | 'passage'>> & {
    payload: {
        text: string;
        scope?: Scope;
        kind: string;
        role?: string;
        speaker?: string;
        sources?: Id[];
        importance: number;
        created_at?: string;
        last_used_at?: string;
        uses: number;
        valid_from?: string;
        valid_to?: string;
        supersedes?: Id;
        superseded_by?: Id;
        pinned?: boolean;
        source_task_id?: string;
        author?: string;
        metadata?: Json;
    };
};
