// Passes the events of OpenCode to vectord's hook, and adds what it recalls to the system prompt.
import {execFile} from 'node:child_process';

const [program, ...args] = HOOK;

export const Vectord = async ({directory}) => {
    const hook = (event) => new Promise((resolve) => {
        const child = execFile(program, args, (_, output) => resolve(output ? JSON.parse(output).hookSpecificOutput.additionalContext : ''));
        child.stdin.on('error', () => {}).end(JSON.stringify({cwd: directory, ...event}));
    });
    const sessions = new Map(); // to the contexts of the start and of the last prompt
    return {
        'chat.message': async ({sessionID}, {parts}) => {
            const prompt = parts.filter((part) => part.type === 'text' && !part.synthetic).map((part) => part.text).join('\n');
            sessions.set(sessionID, await Promise.all([
                sessions.get(sessionID)?.[0] ?? hook({hook_event_name: 'SessionStart', session_id: sessionID}),
                hook({hook_event_name: 'UserPromptSubmit', session_id: sessionID, prompt}),
            ]));
        },
        'experimental.chat.system.transform': async ({sessionID}, {system}) => {
            system.push(...(sessions.get(sessionID) ?? []).filter(Boolean));
        },
        'experimental.text.complete': async ({sessionID}, {text}) => {
            if (args.includes('--remember')) await hook({hook_event_name: 'Stop', session_id: sessionID, last_assistant_message: text});
        },
    };
};
