// The page to chat in. It continues an answer after a reload.

import {Chat, useChat} from '@ai-sdk/react';
import {createRoot} from 'react-dom/client';
import {durableChat} from 'vectord/chat';

const chat = new Chat(durableChat({url: VECTORD_URL}));

function Page() {
    const {messages, sendMessage, error} = useChat({chat, resume: true});
    return <>
        <h1>Help desk</h1>
        {messages.map(({id, role, parts}) => (
            <div key={id} className={role}>{parts.map((part, i) => <Part key={i} part={part}/>)}</div>
        ))}
        {error && <p role="alert">{error.message}</p>}
        <form action={(form) => void sendMessage({text: form.get('text')})}>
            <input name="text" aria-label="Your message" size={50} required/> <button>Send</button>
        </form>
    </>;
}

function Part({part}) {
    switch (part.type) {
        case 'text':
            return <p>{part.text}</p>;
        case 'tool-delegate':
            return <div><small>“{part.input.job}” → {outcomeOf(part)}</small></div>;
        case 'tool-question':
            return part.state === 'input-available' && <Question {...part.input} toolCallId={part.toolCallId}/>;
    }
}

function outcomeOf({output, errorText}) {
    if (!errorText) return output ?? '…';
    return ['cancelled', 'failed'].includes(errorText) ? errorText : 'nobody';
}

function Question({question, choices, toolCallId}) {
    const answer = (output) => chat.addToolOutput({tool: 'question', toolCallId, output});
    return <p>{question} {choices.map((choice) => <button key={choice} onClick={() => answer(choice)}>{choice}</button>)}</p>;
}

createRoot(document.querySelector('main')).render(<Page/>);
