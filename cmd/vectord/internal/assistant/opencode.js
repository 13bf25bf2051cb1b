// Passes the events of OpenCode to vectord's hook. What the hook recalls becomes a hidden part of the user's message. It then
// stays in the history, so each request begins with the one before, and the provider's cache holds.
import {execFile} from 'node:child_process';

const [program, ...args] = HOOK;

export const Vectord = async ({directory, client}) => {
    const hook = (hook_event_name, session_id, fields) => new Promise((resolve) => {
        const child = execFile(program, args, (_, output) => resolve(output ? JSON.parse(output).hookSpecificOutput.additionalContext : ''));
        child.stdin.on('error', () => {}).end(JSON.stringify({hook_event_name, session_id, cwd: directory, ...fields}));
    });
    const isChild = async (id) => Boolean((await client.session.get({path: {id}})).data?.parentID);
    const isSummary = async (id, messageID) => (await client.session.message?.({path: {id, messageID}}))?.data?.info.summary === true;
    const started = new Set();
    const commands = new Map(); // the arguments of a command, by its session

    async function contextsOf(id, parts) {
        const isNew = !started.has(id);
        started.add(id);
        if (await isChild(id)) return isNew ? [await hook('SubagentStart', id)] : []; // a model has written its task

        const texts = parts.filter((part) => part.type === 'text' && !part.synthetic).map((part) => part.text);
        const prompt = commands.get(id) ?? texts.join('\n');
        commands.delete(id);
        return [isNew ? await hook('SessionStart', id) : '', await hook('UserPromptSubmit', id, {prompt})];
    }

    return {
        'command.execute.before': async (command) => {
            commands.set(command.sessionID, command.arguments);
        },
        'chat.message': async ({sessionID}, {message, parts}) => {
            const text = (await contextsOf(sessionID, parts)).join('');
            if (text && parts.length > 0) {
                parts.push({id: `${parts.at(-1).id}v`, sessionID, messageID: message.id, type: 'text', synthetic: true, text});
            }
        },
        'experimental.session.compacting': async ({sessionID}) => {
            if (!(await isChild(sessionID))) await hook('Compacted', sessionID);
        },
        'experimental.text.complete': async ({sessionID, messageID}, {text}) => {
            if (!args.includes('--remember') || (await isChild(sessionID)) || (await isSummary(sessionID, messageID))) return;
            await hook('Stop', sessionID, {last_assistant_message: text});
        },
    };
};
