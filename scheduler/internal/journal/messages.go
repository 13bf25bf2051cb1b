package journal

import (
	"bytes"
	bigendian "encoding/binary"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// topic counts the messages of a topic. A message keeps its row after it was received, so that a
// rerun can receive it again.
type topic struct{ sent, received int }

func (r Reader) topic(name string) (t topic, err error) {
	_, err = r.read(r.named(kindTopic, name), func(in *binary.Reader) { t = topic{in.Int(), in.Int()} })
	return t, err
}

func (w Writer) putTopic(name string, t topic) {
	w.put(w.named(kindTopic, name), binary.AppendUvarint(binary.AppendUvarint(nil, t.sent), t.received))
}

func (r Reader) messageKey(topic string, number int) []byte {
	return bigendian.BigEndian.AppendUint64(append(r.named(kindMessage, topic), 0), uint64(number))
}

// HasMessage reports whether a message was sent with an idempotency key.
func (r Reader) HasMessage(key string) (bool, error) {
	if key == "" {
		return false, nil
	}
	return r.read(r.named(kindKey, key), func(*binary.Reader) {})
}

// Send adds a message to its topic.
func (w Writer) Send(work *commands.Work, m *api.TaskMessage) error {
	t, err := w.topic(m.Topic)
	if err != nil {
		return err
	}
	t.sent++
	w.putTopic(m.Topic, t)

	row := binary.AppendBytes(binary.AppendBytes(nil, m.By), m.Message)
	if m.Sender != "" {
		row = binary.AppendBytes(row, m.Sender)
	}
	w.put(w.messageKey(m.Topic, t.sent), row)

	if m.IdempotencyKey != "" {
		w.put(w.named(kindKey, m.IdempotencyKey), nil)
	}
	work.Messages++
	work.Unread++
	work.StepBytes += len(m.Message)
	return nil
}

// MessageKeys returns the idempotency keys of all messages.
func (r Reader) MessageKeys() ([]string, error) { return r.names(kindKey) }

// names returns the names of the rows of a kind.
func (r Reader) names(kind byte) (names []string, err error) {
	prefix := r.named(kind, "")
	err = r.Rows.ScanRows(commands.TableJournal, prefix, func(key, _ []byte) (more bool, _ error) {
		name, more := bytes.CutPrefix(key, prefix)
		if more {
			names = append(names, string(name))
		}
		return more, nil
	})
	return names, err
}

// UnreadMessages returns the messages that no step has received, by topic. It calls reserve with
// the size of each.
func (r Reader) UnreadMessages(reserve func(bytes int) error) (messages []api.TaskMessage, err error) {
	names, err := r.names(kindTopic)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		t, err := r.topic(name)
		if err != nil {
			return nil, err
		}

		for n := t.received + 1; n <= t.sent; n++ {
			m, err := r.message(name, n)
			if err != nil {
				return nil, err
			}
			if err := reserve(len(m.Message)); err != nil {
				return nil, err
			}
			messages = append(messages, m)
		}
	}
	return messages, nil
}

func (r Reader) message(topic string, number int) (api.TaskMessage, error) {
	m := api.TaskMessage{Topic: topic}
	_, err := r.read(r.messageKey(topic, number), func(in *binary.Reader) {
		m.By, m.Message = in.String(), in.Bytes()
		if len(in.Rest) > 0 {
			m.Sender = in.String()
		}
	})
	return m, err
}

// Receive takes the next message of a step's topic, and notes it in the step. The caller then ends
// the step with the message. ok is false if there is none.
func (w Writer) Receive(work *commands.Work, s *Step) (message []byte, ok bool, err error) {
	t, err := w.topic(s.Topic)
	if err != nil || t.received == t.sent {
		return nil, false, err
	}
	t.received++
	w.putTopic(s.Topic, t)
	work.Unread--
	s.Message = t.received
	m, err := w.message(s.Topic, s.Message)
	s.AnsweredBy, s.ClaimedBy = m.Sender, m.By
	return m.Message, true, err
}

// Unreceive makes the message of a step the next one of its topic again, unless an earlier one is.
func (w Writer) Unreceive(work *commands.Work, s *Step) error {
	if s.Message == 0 {
		return nil
	}
	t, err := w.topic(s.Topic)
	if err == nil && s.Message <= t.received {
		work.Unread += t.received - (s.Message - 1)
		t.received = s.Message - 1
		w.putTopic(s.Topic, t)
	}
	return err
}
