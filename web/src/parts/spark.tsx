/** A small chart of one series, with its latest value. */
export function Spark({label, values, format}: {label: string; values: (number | null)[]; format: (n: number) => string}) {
    const known = values.filter((value) => value !== null);
    const top = Math.max(...known, 0) || 1;
    const last = known.at(-1);
    const step = 300 / Math.max(1, values.length - 1);
    const lines: string[] = [];
    let pen = 'M';
    values.forEach((value, i) => {
        if (value === null) {
            pen = 'M';
        } else {
            lines.push(`${pen}${(i * step).toFixed(1)} ${(58 - (value / top) * 54).toFixed(1)}${pen === 'M' ? 'h2' : ''}`); // a single value becomes a dot
            pen = 'L';
        }
    });
    return (
        <figure class="spark">
            <figcaption>{label}<b>{last === undefined ? '–' : format(last)}</b></figcaption>
            <svg viewBox="0 0 300 60" preserveAspectRatio="none" role="img" aria-label={known.length ? `At most ${format(Math.max(...known))} in the last ten minutes` : 'No data yet'}>
                <path d={lines.join('')} />
            </svg>
        </figure>
    );
}
