import {render, type ComponentChildren, type ComponentType} from 'preact';
import {useEffect, useState} from 'preact/hooks';
import {access, accessProblem, key, may, mayRemember, overview, readAccess, seesCollections, seesMemories, seesTasks, server, setKey, useCall} from './api';
import Home from './pages/home';
import {Trouble} from './parts/answer';
import {Field, Notice} from './parts/ask';
import {collectionsWith, mainContent, type Content} from './parts/collection';
import {Title} from './parts/title';
import {link, place, taskLink} from './router';
import type {Overview} from './types';

const others = () => import('./pages');

function App() {
    const {path} = place.value;
    const all = access.value;
    if (!all) {
        return (
            <main class="alone">
                <Title text="vectord" />
                {accessProblem.value ? <Trouble error={accessProblem.value}>Trying again …</Trouble> : <p class="loading">Loading …</p>}
            </main>
        );
    }
    if (!all.accepted) {
        return <Key reason={key.value && all.reason} />;
    }
    return (
        <>
            <a class="skip" href="#content" onClick={skip}>Skip to the content</a>
            <Frame />
            <main id="content" tabIndex={-1}>
                <Page key={`${location.hash.split('?')[0]}`} path={path} />
            </main>
            <Notice />
        </>
    );
}

/** Moves the focus, but leaves the address alone, which names the page. */
function skip(event: Event) {
    event.preventDefault();
    document.getElementById('content')!.focus();
}

/** True if the key permits the requests of a page. */
function opens([first = '', name = '']: string[]) {
    switch (first) {
        case 'memories':
            return seesMemories.value;
        case 'documents':
            return seesCollections.value;
        case 'collections':
            return !name || may('read', name) || mayRemember('read', name);
        case 'tasks':
        case 'runs':
        case 'queues':
        case 'agents':
            return seesTasks.value;
        case 'schedules':
        case 'flags':
        case 'metrics':
        case 'cluster':
        case 'tenants':
            return may('read');
        default:
            return true;
    }
}

function Page({path}: {path: string[]}) {
    const [loaded, setLoaded] = useState<Awaited<ReturnType<typeof others>>>();
    const [failed, setFailed] = useState(false);
    useEffect(() => {
        others().then(setLoaded, () => setFailed(true)); // for Home too, so that the next page is there at once
    }, []);
    if (path.length === 0) {
        return <Home />;
    }
    if (!opens(path)) {
        return <><Title text="Your key does not open this page" /><p><a href="#/">Go to Home</a></p></>;
    }
    if (failed) {
        return (
            <>
                <Title text="This page did not load" />
                <p>The server does not answer, or it has a newer version of this page.</p>
                <p><button type="button" onClick={() => location.reload()}>Load it again</button></p>
            </>
        );
    }
    if (!loaded) {
        return <p class="loading">Loading …</p>;
    }
    const found = Object.entries(loaded.pages).find(([pattern]) => {
        const parts = pattern.split('/');
        return parts.length === path.length && parts.every((part, i) => part === '*' || part === path[i]);
    });
    if (!found) {
        return <><Title text="There is no such page" /><p><a href="#/">Go to Home</a></p></>;
    }
    const [pattern, {default: Found}] = found;
    return <Found names={path.filter((_, i) => pattern.split('/')[i] === '*')} />;
}

/** An entry of the menu, and the entries below it. */
function Item({to, label, children}: {to: string; label: string; children?: ComponentChildren}) {
    const here = taskLink(...place.value.path);
    const inside = here.startsWith(`${to}/`) && to !== '#/collections';
    return <li><a href={to} aria-current={here === to ? 'page' : inside ? 'true' : undefined}>{label}</a>{children && <ul>{children}</ul>}</li>;
}

const collectionsShown = 4; // below an entry of the menu; its page has all

/** An entry of the menu with its first collections. */
function Group({to, label, collections, tab}: {to: string; label: string; collections: {name: string}[]; tab?: Content}) {
    return (
        <Item to={to} label={label}>
            {collections.slice(0, collectionsShown).map(({name}) => <Item key={name} to={link('collections', name, ...(tab ? [tab] : []))} label={name} />)}
            {collections.length > collectionsShown && <li><a href={to}>more …</a></li>}
        </Item>
    );
}

/** The navigation. On a phone, a button opens it. */
function Frame() {
    const state = useCall<Overview>({method: 'GET', path: '/overview'}, 5000);
    useEffect(() => {
        overview.value = state;
    }, [state.value, state.error]);
    const [open, setOpen] = useState(false);
    const [Goto, setGoto] = useState<ComponentType<{close: () => void}>>();
    const [searching, setSearching] = useState(false);
    const find = async () => {
        const {Goto: loaded} = await others();
        setGoto(() => loaded);
        setSearching(true);
    };
    useEffect(() => {
        const press = (event: KeyboardEvent) => {
            if ((event.ctrlKey || event.metaKey) && event.key.toLowerCase() === 'k') {
                event.preventDefault();
                find();
            }
        };
        addEventListener('keydown', press);
        return () => removeEventListener('keydown', press);
    }, []);
    useEffect(() => setOpen(false), [place.value.path]);
    const all = access.value!;
    const ofPoints = state.value?.collections.filter((one) => mainContent(one) === 'points') ?? [];
    return (
        <header class="frame">
            <div class="brand">
                <a href="#/" aria-label="vectord: Home">
                    <svg viewBox="0 0 24 24" aria-hidden="true"><path d="M5 6l7 13 7-13" /><circle cx="5" cy="5" r="2.4" /><circle cx="19" cy="5" r="2.4" /></svg>
                    vectord
                </a>
                <button type="button" class="menu" aria-expanded={open} onClick={() => setOpen(!open)}>Menu</button>
            </div>
            <nav aria-label="Pages" class={open ? 'open' : ''}>
                <button type="button" class="find" onClick={find}>Go to … <kbd>Ctrl K</kbd></button>
                <ul>
                    <Item to="#/" label="Home" />
                    {seesMemories.value && <Group to="#/memories" label="Memories" collections={collectionsWith('memories')} tab="memories" />}
                    {seesCollections.value && <Group to="#/documents" label="Documents" collections={collectionsWith('documents')} tab="documents" />}
                    {seesTasks.value && (
                        <Item to={taskLink('tasks')} label="Tasks">
                            <Item to={taskLink('runs')} label="Runs" />
                            <Item to={taskLink('agents')} label="Agents" />
                            {may('read') && <Item to="#/schedules" label="Schedules" />}
                        </Item>
                    )}
                    {seesCollections.value && <Group to="#/collections" label="Vectors" collections={ofPoints} />}
                </ul>
                <h2>Operations</h2>
                <ul>
                    {may('read') && <Item to="#/metrics" label="Metrics" />}
                    {may('read') && <Item to="#/cluster" label="Cluster" />}
                    {may('read') && <Item to="#/tenants" label="Tenants" />}
                    {may('read') && <Item to="#/flags" label="Flags" />}
                    <Item to="#/console" label="Requests" />
                </ul>
                <footer>
                    {all.permission === 'read' && <p class="badge">read only</p>}
                    {all.subject && <p>{all.subject}</p>}
                    {key.value && <button type="button" onClick={() => setKey('')}>Forget key</button>}
                    <p><a href="licenses.txt">Licenses</a></p>
                </footer>
            </nav>
            {searching && Goto && <Goto close={() => setSearching(false)} />}
        </header>
    );
}

/** Asks for the key. */
function Key({reason}: {reason?: string}) {
    const [text, setText] = useState('');
    const isLocal = /^(localhost|127\..*|\[::1\]|.*\.localhost)$/.test(server.hostname);
    return (
        <main class="alone">
            <Title text="This server needs a key" />
            <form
                onSubmit={(event) => {
                    event.preventDefault();
                    setKey(text.trim());
                }}
            >
                {server.protocol === 'http:' && !isLocal && (
                    <p class="warning"><strong>This connection is not encrypted.</strong> Anybody between you and {server.host} could read the key.</p>
                )}
                <input type="text" name="username" autocomplete="username" value="vectord" readOnly hidden />{/* for password managers */}
                <Field label="API key or token" hint="It stays in this tab, and goes only to this server.">
                    <input type="password" autocomplete="current-password" required value={text} onInput={(event) => setText(event.currentTarget.value)} />
                </Field>
                {reason && <p class="trouble" role="alert">{reason}</p>}
                <button type="submit" class="main">Open</button>
            </form>
        </main>
    );
}

const root = document.getElementById('app')!;
if ('rawJSON' in JSON) {
    readAccess();
    render(<App />, root);
} else {
    root.textContent = 'This page needs a newer browser: Chrome 114, Firefox 135, Safari 18.4 or later.';
}
