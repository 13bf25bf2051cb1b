import {useState} from 'preact/hooks';
import type {Request} from '../api';
import {asCode, languages, type Language} from '../code/programs';
import {Dialog} from './ask';

let chosen: Language = 'curl'; // stays for the next request

/** A request in three languages. */
export const Code = ({request}: {request: Request}) => <Program write={(language) => asCode(language, request)} />;

/** Code in the language that somebody chooses. */
export function Program({write}: {write: (language: Language) => string}) {
    const [language, setLanguage] = useState(chosen);
    const [copied, setCopied] = useState(false);
    const text = write(language);
    const copy = async () => {
        try {
            await navigator.clipboard.writeText(text);
            setCopied(true);
            setTimeout(() => setCopied(false), 2000);
        } catch {
            // Browsers allow copying only over TLS or on this machine. The text can still be selected.
        }
    };
    return (
        <div class="code">
            <div class="row">
                <Choice label="Language" options={languages} value={language} choose={(next) => setLanguage((chosen = next))} />
                {navigator.clipboard && <button type="button" onClick={copy} aria-live="polite">{copied ? 'Copied' : 'Copy'}</button>}
            </div>
            <pre tabIndex={0} aria-label={`The request in ${language}`}>{text}</pre>
        </div>
    );
}

/** A button that shows a request as code. */
export function AsCode({request}: {request: Request}) {
    const [open, setOpen] = useState(false);
    return (
        <>
            <button type="button" class="plain" onClick={() => setOpen(true)}>As code</button>
            {open && <Dialog title="This request as code" close={() => setOpen(false)}><Code request={request} /></Dialog>}
        </>
    );
}

/** Buttons of which one is chosen. */
export function Choice<T extends string>({label, options, value, choose}: {
    label: string;
    options: readonly T[];
    value: T;
    choose: (next: T) => void;
}) {
    return (
        <div class="choice" role="group" aria-label={label}>
            {options.map((option) => (
                <button key={option} type="button" aria-pressed={option === value} onClick={() => choose(option)}>{option}</button>
            ))}
        </div>
    );
}
