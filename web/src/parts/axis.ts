// The time axis of a run. It shortens the times in which no agent worked, so that a wait of a day
// leaves room for steps of a second. A task lists only its last attempts, so the time before them
// is shortened, too.

import type {Run} from '../types';

export const timeOf = (text: string) => new Date(text).getTime();

export type Axis = {
    begin: number;
    end: number;
    at: (time: number) => number; // in percent of the axis
    shortened: {from: number; to: number}[];
};

const partsMin = 8; // one wait is at most an eighth as wide as all work

export function axisOf({tasks, unfinished}: Run): Axis {
    const begin = Math.min(...tasks.map((task) => timeOf(task.created_at)));
    const end = Math.max(begin + 1, unfinished > 0 ? Date.now() : 0, ...tasks.map((task) => timeOf(task.updated_at)));
    const work = tasks.flatMap(({attempts = []}) => attempts)
        .map(({started_at: from, ended_at: to}) => ({from: timeOf(from), to: to ? timeOf(to) : end}))
        .sort((a, b) => a.from - b.from);
    const waits = [];
    let reached = begin;
    for (const {from, to} of [...work, {from: end, to: end}]) {
        from > reached && waits.push({from: reached, to: from});
        reached = Math.max(reached, to);
    }
    const worked = waits.reduce((rest, {from, to}) => rest - (to - from), end - begin);
    const widest = worked / Math.max(partsMin, 2 * waits.length); // all waits get at most a third of the axis
    const shortened = worked > 0 ? waits.filter(({from, to}) => to - from > widest) : [];
    const width = (time: number) => shortened.reduce(
        (rest, {from, to}) => rest - Math.max(0, Math.min(time, to) - from) * (1 - widest / (to - from)),
        time - begin,
    );
    const whole = width(end);
    return {begin, end, shortened, at: (time) => (100 * Math.max(0, width(time))) / whole};
}
