import type {FoundPassages} from '../types';
import {counted} from '../words';

/** Says how many passages had no vector during a search. */
export const Waiting = ({embedding}: Pick<FoundPassages, 'embedding'>) =>
    embedding ? <p class="quiet">Not embedded yet, and found only by their words: {counted(embedding.waiting, 'passage')}.</p> : null;
