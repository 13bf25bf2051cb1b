import {useState} from 'preact/hooks';
import {call, may, overview, server, useCall, type Call, type Request} from '../api';
import {Answer, When} from '../parts/answer';
import {Ask, Dialog, Field, say} from '../parts/ask';
import {AsCode} from '../parts/code';
import {CollectionTitle} from '../parts/collection';
import {Folded, Text} from '../parts/text';
import {Title} from '../parts/title';
import {Waiting} from '../parts/waiting';
import {link, place, setQuery} from '../router';
import type {DocumentInfo, DocumentPassage, FoundPassages, PassagePlace} from '../types';
import {bytes, count, counted, score} from '../words';
import {Holders, NewCollection} from './home';

const pageSize = 100;
const fileBytesMax = 256 << 20; // no server takes more

type Page = {documents: DocumentInfo[]; next_after: string | null};

/** The collections with documents, and how to import a folder. */
export function All() {
    return (
        <>
            <Title text="Documents">{may('manage') && <NewCollection tab="documents" />}</Title>
            <p class="lead">vectord splits your files into passages, and finds them by their meaning and their words.</p>
            <section><Answer call={overview.value}>{() => <Holders content="documents" />}</Answer></section>
            {may('manage') && (
                <section>
                    <h2>Import a folder</h2>
                    <pre tabIndex={0} aria-label="The command">vectord import ./handbook --url {server.href.replace(/\/$/, '')}</pre>
                    <p>Or create a new collection here, and upload files to it.</p>
                </section>
            )}
        </>
    );
}

/** The documents of a collection, and the passages that answer a question. */
export default function Documents({names: [name = '']}: {names: string[]}) {
    const path = `/collections/${encodeURIComponent(name)}/documents`;
    const {query} = place.value;
    const [text, after] = [query.get('text') ?? '', query.get('after') ?? ''];
    const search: Request | null = text.trim() ? {method: 'POST', path: `${path}/search`, body: {text}} : null;
    const found = useCall<FoundPassages>(search);
    const page = useCall<Page>(search ? null : {method: 'POST', path: `${path}/list`, body: {after: after || undefined, limit: pageSize}});
    const reading = query.get('read');
    const [uploading, setUploading] = useState(false);
    const mayWrite = may('write', name);
    return (
        <>
            <CollectionTitle name={name} page="documents">
                {mayWrite && <button type="button" onClick={() => setUploading(true)}>Upload documents</button>}
            </CollectionTitle>
            {uploading && <Upload path={path} close={() => setUploading(false)} done={search ? found.again : page.again} />}
            <div class="search">
                <section class="asking" aria-label="Search">
                    <div class="row">
                        <input type="search" aria-label="Ask the documents" placeholder="Ask the documents" value={text} onInput={(event) => setQuery({text: event.currentTarget.value, read: '', from: ''})} />
                    </div>
                </section>
                <section class="found" aria-label={search ? 'Passages' : 'Documents'}>
                    {reading ? <Reader key={query.toString()} path={path} name={reading} from={Number(query.get('from')) || 1} /> : search ? (
                        <Answer call={found}>
                            {({passages, embedding}) => passages.length === 0 ? <p class="empty">No passage is like this.</p> : (
                                <>
                                    <Waiting embedding={embedding} />
                                    <ol class="hits">{passages.map((passage, i) => <Hit key={i} passage={passage} words={text} />)}</ol>
                                    <div class="row"><AsCode request={search} /></div>
                                </>
                            )}
                        </Answer>
                    ) : <List page={page} path={path} isFirst={!after} mayWrite={mayWrite} />}
                </section>
            </div>
        </>
    );
}

const passagesShown = 50; // of a document at a time

const readerLink = (name: string, from = 1) => `${link(...place.value.path)}?${new URLSearchParams({read: name, from: String(from)})}`;

/** The text of a document, beginning with one of its passages. */
function Reader({path, name, from}: {path: string; name: string; from: number}) {
    const part = useCall<{text: string; to: number; passages: number}>({method: 'POST', path: `${path}/read`, body: {name, from, to: from + passagesShown - 1}});
    return (
        <Answer call={part}>
            {({text, to, passages}) => (
                <article aria-label={name}>
                    <h2 class="source">{name}</h2>
                    {from > 1 && <p class="row"><a href={readerLink(name)}>Read from the beginning</a></p>}
                    <Text text={text} document={name} />
                    {to < passages && <p class="row"><a href={readerLink(name, to + 1)}>Read on</a></p>}
                </article>
            )}
        </Answer>
    );
}

const sourceOf = ({document, line, page}: PassagePlace) => `${document}${page ? `, page ${page}` : line ? `, line ${line}` : ''}`;

function Hit({passage, words}: {passage: DocumentPassage; words: string}) {
    const {text, heading, copies, score: total} = passage;
    const source = sourceOf(passage);
    return (
        <li>
            <article aria-label={source}>
                <p class="quiet source"><b>{score(total)}</b> <a href={readerLink(passage.document, passage.position)}>{source}</a>{heading && `: ${heading}`}</p>
                <Folded text={text} words={words} document={passage.document} />
                {copies && <p class="quiet source">Also in {copies.map(sourceOf).join('; ')}</p>}
            </article>
        </li>
    );
}

function List({page, path, isFirst, mayWrite}: {page: Call<Page>; path: string; isFirst: boolean; mayWrite: boolean}) {
    return (
        <Answer call={page}>
            {({documents, next_after: next}) => (
                <>
                    {documents.length === 0 ? <p class="empty">There are no {isFirst ? '' : 'more '}documents here.</p> : (
                        <table>
                            <thead>
                                <tr><th scope="col">Name</th><th scope="col" class="number">Passages</th><th scope="col" class="number wide">Size</th><th scope="col" class="wide">Changed</th>{mayWrite && <td />}</tr>
                            </thead>
                            <tbody>
                                {documents.map(({name, passages, bytes: size, updated_at: changed}) => (
                                    <tr key={name}>
                                        <th scope="row" class="source"><a href={readerLink(name)}>{name}</a></th>
                                        <td class="number">{count(passages)}</td>
                                        <td class="number wide">{bytes(size)}</td>
                                        <td class="wide"><When time={changed} /></td>
                                        {mayWrite && (
                                            <td>
                                                <Ask label="Delete" look="plain" title="Delete this document?" send="Delete" danger said="The document is deleted." done={page.again} request={() => ({method: 'POST', path: `${path}/delete`, body: {names: [name]}})}>
                                                    <p class="source">{name}</p>
                                                </Ask>
                                            </td>
                                        )}
                                    </tr>
                                ))}
                            </tbody>
                        </table>
                    )}
                    <div class="row">
                        {!isFirst && <button type="button" onClick={() => setQuery({after: ''})}>First page</button>}
                        {next && <button type="button" onClick={() => setQuery({after: next})}>Next page</button>}
                    </div>
                </>
            )}
        </Answer>
    );
}

/** Stores the chosen files one by one. A file that fails is listed, and the others go on. */
function Upload({path, close, done}: {path: string; close: () => void; done: () => void}) {
    const [progress, setProgress] = useState('');
    const [failures, setFailures] = useState<string[]>([]);
    const [replaces, setReplaces] = useState(false);
    const upload = async (input: HTMLInputElement) => {
        const files = [...input.files ?? []];
        const failed: string[] = [];
        setFailures([]);
        for (const [i, file] of files.entries()) {
            setProgress(`Storing ${file.name} (${i + 1} of ${files.length}) …`);
            try {
                await store(path, file, replaces);
            } catch (error) {
                failed.push(`${file.name}: ${(error as Error).message}`);
                setFailures([...failed]);
            }
        }
        input.value = ''; // so that the same file can be chosen again
        setProgress('');
        say(`Stored ${counted(files.length - failed.length, 'document')}${failed.length ? `; ${count(failed.length)} failed` : ''}.`);
        done();
        failed.length || close();
    };
    return (
        <Dialog title="Upload documents" close={close}>
            <label class="inline">
                <input type="checkbox" checked={replaces} onChange={(event) => setReplaces(event.currentTarget.checked)} />
                Replace documents of the same name
            </label>
            <Field label="Files" hint={<>PDF, Word, PowerPoint, Excel, EPUB, text, Markdown, HTML or source code. For whole folders, use <code>vectord import</code>.</>}>
                <input type="file" multiple disabled={!!progress} onChange={(event) => upload(event.currentTarget)} />
            </Field>
            <p class="source" role="status">{progress}</p>
            {failures.length > 0 && <div class="trouble source" role="alert">{failures.map((text) => <p key={text}>{text}</p>)}</div>}
        </Dialog>
    );
}

/** Sends a file, whose text the server reads. Another file may have the same name, so replacing is the user's choice. */
async function store(path: string, file: File, replaces: boolean) {
    const {name} = file;
    if (file.size > fileBytesMax) {
        throw new Error(`${name} is larger than ${bytes(fileBytesMax)}`);
    }
    if (!replaces) {
        const {documents} = await call<Page>({method: 'POST', path: `${path}/list`, body: {prefix: name, limit: 1}});
        if (documents[0]?.name === name) {
            throw new Error(`${name} is the name of a stored document: rename the file, or choose to replace it`);
        }
    }
    await call({method: 'PUT', path: `${path}/file?${new URLSearchParams({name, wait: 'false'})}`, body: file});
}
