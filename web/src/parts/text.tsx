import type {ComponentChildren} from 'preact';
import {useState} from 'preact/hooks';
import codeExtensions from '../../../models/passages/code_extensions.txt';

type Options = {
    text: string;
    words?: string; // of a query, to mark
    document?: string; // the name of the document, if the text is a part of one
};

/** Shows the beginning of a long text, and a button for the rest. */
export function Folded(options: Options) {
    const [open, setOpen] = useState(false);
    const {text} = options;
    const short = beginning(text);
    return (
        <>
            <Text {...options} text={open ? text : short} />
            {short !== text && <button type="button" class="value" aria-expanded={open} onClick={() => setOpen(!open)}>{open ? 'Show less' : 'Show all'}</button>}
        </>
    );
}

const hiddenLettersMin = 80; // fewer are not worth a click

/** Returns about 10 lines and 400 characters of a text. It ends with a line, or else with a word. */
export function beginning(text: string) {
    const start = text.match(/^[^]{0,400}/u)![0].split('\n').slice(0, 10).join('\n');
    const whole = start.replace(/(\n).{0,100}$|( )\S{0,20}$/, '$1$2').replace(/\n+ *```\w+\n$/, '\n'); // no empty block of code
    return text.length - start.length < hiddenLettersMin ? text : `${whole}…`;
}

const sourceFile = new RegExp(`\\.(${codeExtensions.trim().replace(/\s+/g, '|')})$`, 'i');

/**
 * Shows source code as code, and other texts with the signs of Markdown that most have: code, bold,
 * links, headings, lists and tables. It makes elements and never HTML, so a text cannot bring
 * scripts or pictures.
 */
export function Text({text, words = '', document}: Options) {
    const marked = wordsOf(words);
    const parts = sourceFile.test(document ?? '') ? ['', text] : splitAtFences(text, /\.(mdx?|markdown)$/i.test(document ?? ''));
    return (
        <div class="text">
            {parts.map((part, i) => i % 2
                ? part.trim() && <pre key={i} tabIndex={0} aria-label="Code">{mark(part.trimEnd(), marked)}</pre>
                : part.split(/\n{2,}|^(#{1,6} .*)/m).filter((block) => block?.trim()).map((block, j) => <Block key={`${i}.${j}`} text={block.trim()} marked={marked} />))}
        </div>
    );
}

// A fence may follow the marks of lists and quotes.
const fenceLine = /^((?:[ >]|[-*+] |\d+[.)] )*)(`{3,}|~{3,}(?!~))([^`]*)$/;

/** Returns prose and code by turns, prose first. The last block of code need not be closed. */
function splitAtFences(text: string, isMarkdown: boolean) {
    const parts = [''];
    let open: {indent: string; fence: string} | undefined;
    for (const whole of text.split(/\r?\n/)) {
        const line = open && whole.startsWith(open.indent) ? whole.slice(open.indent.length) : whole;
        const [, marks = '', fence = '', language = ''] = fenceLine.exec(line) ?? [];
        const opens = fence && (isMarkdown || !fence.startsWith('~~~~')); // elsewhere, these underline a title
        if (open ? fence.startsWith(open.fence) && !(marks + language).trim() : opens) {
            open = open ? undefined : {indent: marks.replace(/[^>]/g, ' '), fence};
            parts.push('');
        } else {
            parts[parts.length - 1] += `${line}\n`;
        }
    }
    return parts;
}

function Block({text, marked}: {text: string; marked: RegExp | null}) {
    const lines = text.split('\n');
    if (lines.length > 2 && /^\|[\s|:-]+$/.test(lines[1]!)) {
        const [head = [], ...rows] = lines.filter((_, i) => i !== 1).map((line) => line.split(/(?<!\\)\|/).slice(1, -1));
        return (
            <div class="scroll" tabIndex={0} role="group" aria-label="Table">
                <table>
                    <thead><tr>{head.map((cell, i) => <th key={i} scope="col">{inline(cell, marked)}</th>)}</tr></thead>
                    <tbody>{rows.map((row, i) => <tr key={i}>{row.map((cell, j) => <td key={j}>{inline(cell, marked)}</td>)}</tr>)}</tbody>
                </table>
            </div>
        );
    }
    if (/^[-*] /.test(text)) {
        return <ul class="points">{text.split(/\n(?=\s*[-*] )/).map((item, i) => <li key={i}>{inline(item.replace(/^\s*[-*] /, ''), marked)}</li>)}</ul>;
    }
    if (/^\d+\. /.test(text)) {
        return <ol class="points" start={parseInt(text)}>{text.split(/\n(?=\d+\. )/).map((item, i) => <li key={i}>{inline(item.replace(/^\d+\. /, ''), marked)}</li>)}</ol>;
    }
    return <p>{/^#+ /.test(text) ? <strong>{inline(text.replace(/^#+ /, ''), marked)}</strong> : inline(text, marked)}</p>;
}

const signs = /(`[^`\n]+`|\*\*[^*\n]+\*\*|\[[^\]]+\]\([^)\s]+\))/;

function inline(text: string, marked: RegExp | null): ComponentChildren {
    return text.split(signs).map((part, i) => {
        if (i % 2 === 0) {
            return mark(part, marked);
        }
        if (part.startsWith('`')) {
            return <code key={i}>{mark(part.slice(1, -1), marked)}</code>;
        }
        if (part.startsWith('**')) {
            return <strong key={i}>{mark(part.slice(2, -2), marked)}</strong>;
        }
        const [, label = '', address = ''] = part.match(/^\[([^]*)\]\((.*)\)$/) ?? [];
        return /^https?:/.test(address) ? <Out key={i} to={address}>{inline(label, marked)}</Out> : <span key={i}>{inline(label, marked)}</span>;
    });
}

/** A link to another site, which does not learn where it was. */
export const Out = ({to, children}: {to: string; children: ComponentChildren}) => (
    <a href={to} target="_blank" rel="noopener noreferrer">{children}</a>
);

const mark = (text: string, marked: RegExp | null) =>
    marked ? text.split(marked).map((part, i) => (i % 2 ? <mark key={i}>{part}</mark> : part)) : text;

const markedLettersMin = 4; // shorter words are in every text

/** Returns an expression that finds words beginning like those of a query. */
function wordsOf(query: string) {
    const stems = query.toLowerCase().match(/[\p{L}\p{N}_]+/gu)?.filter((word) => word.length >= markedLettersMin) ?? [];
    return stems.length ? new RegExp(`(?<![\\p{L}\\p{N}])((?:${stems.map((word) => word.replace(/(?:ing|es|s|ed)$/, '')).join('|')})[\\p{L}\\p{N}]*)`, 'giu') : null;
}
