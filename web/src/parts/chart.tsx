import {useEffect, useRef} from 'preact/hooks';
import uPlot from 'uplot';
import {colorOf} from '../color';

export type Line = {label: string; values: (number | null)[]};

const height = 170;

/** A chart of lines over time. All charts of a page have a common cursor. */
export function Chart({label, times, lines, format}: {label: string; times: number[]; lines: Line[]; format: (n: number) => string}) {
    const element = useRef<HTMLDivElement>(null);
    const chart = useRef<uPlot>(null);
    const names = lines.map((line) => line.label).join();
    useEffect(() => {
        const dark = matchMedia('(prefers-color-scheme: dark)');
        const draw = () => {
            chart.current?.destroy();
            chart.current = new uPlot(options(element.current!, lines, format), [times, ...lines.map(({values}) => values)], element.current!);
        };
        const observer = new ResizeObserver(() => chart.current!.setSize({width: element.current!.clientWidth, height}));
        draw();
        observer.observe(element.current!);
        dark.addEventListener('change', draw);
        return () => {
            observer.disconnect();
            dark.removeEventListener('change', draw);
            chart.current?.destroy();
            chart.current = null;
        };
    }, [names]);
    useEffect(() => chart.current?.setData([times, ...lines.map(({values}) => values)]), [times, lines]);
    return <div class="chart" ref={element} role="group" aria-label={label} />;
}

const clock = new Intl.DateTimeFormat('en', {hour: '2-digit', minute: '2-digit', hourCycle: 'h23'});

/** Returns the places of the values between two gaps, which no line shows. */
function isolated({data}: uPlot, series: number) {
    const values = [...data[series]!];
    const has = (i: number) => typeof values[i] === 'number';
    return [...values.keys()].filter((i) => has(i) && !has(i - 1) && !has(i + 1));
}

function options(element: HTMLElement, lines: Line[], format: (n: number) => string): uPlot.Options {
    const [quiet, grid] = [colorOf(element, '--quiet'), colorOf(element, '--line')];
    const axis = {stroke: quiet, grid: {stroke: grid, width: 1}, ticks: {stroke: grid, width: 1}};
    return {
        width: element.clientWidth,
        height,
        cursor: {sync: {key: 'metrics'}, drag: {x: false}},
        axes: [{...axis, values: (_, ticks) => ticks.map((time) => (time % 60 ? '' : clock.format(time * 1000)))}, {...axis, size: 74, values: (_, ticks) => ticks.map(format)}],
        scales: {y: {range: (_, __, max) => [0, max > 0 ? max * 1.1 : 1]}},
        series: [
            {value: '{HH}:{mm}:{ss}'},
            ...lines.map(({label}, i) => ({
                label, stroke: colorOf(element, `--group-${i}`), width: 1.75, spanGaps: false,
                points: {filter: isolated},
                value: (_: uPlot, n: number | null) => (n === null ? '–' : format(n)),
            })),
        ],
    };
}
