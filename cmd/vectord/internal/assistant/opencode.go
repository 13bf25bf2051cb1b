package assistant

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"time"

	_ "modernc.org/sqlite" // the driver
)

// This file reads the sessions in OpenCode's database.

// openCodeTexts selects the text of each message of a session. Synthetic parts are files, notices
// and our own contexts. A summary is no reply.
const openCodeTexts = `
	SELECT m.data ->> 'role', m.time_created, group_concat(p.data ->> 'text', char(10) ORDER BY p.id)
	FROM message m JOIN part p ON p.message_id = m.id
	WHERE m.session_id = ? AND p.data ->> 'type' = 'text' AND p.data ->> 'text' <> ''
		AND NOT coalesce(p.data ->> 'synthetic', 0) AND NOT coalesce(p.data ->> 'ignored', 0)
		AND coalesce(json_type(m.data, '$.summary'), '') <> 'true'
	GROUP BY m.id ORDER BY m.time_created, m.id`

// openCodeSources lists the sessions of a database. It skips the sessions of sub-agents.
func openCodeSources(ctx context.Context, path string) (all []Source, err error) {
	if !exists(path) {
		return nil, nil
	}

	const sessions = `SELECT id, directory FROM session WHERE parent_id IS NULL ORDER BY time_created`
	err = eachRow(ctx, path, sessions, nil, func(row *sql.Rows) error {
		var id, folder string
		err := row.Scan(&id, &folder)
		all = append(all, Source{"OpenCode's session " + id, func(ctx context.Context) (*Transcript, error) {
			t := &Transcript{Session: id, Folder: folder}
			return t, eachRow(ctx, path, openCodeTexts, []any{id}, t.addOpenCodeMessage)
		}})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return all, nil
}

func (t *Transcript) addOpenCodeMessage(row *sql.Rows) error {
	var role, text string
	var millis int64
	if err := row.Scan(&role, &millis, &text); err != nil {
		return err
	}

	id := fmt.Sprint("opencode-", millis) // a fork copies a message with its time, but with a new id
	if role == "user" {
		t.addPrompt(id, text, time.UnixMilli(millis))
	} else {
		t.addReply(id, text, time.UnixMilli(millis))
	}
	return nil
}

// eachRow runs a query. It only reads, so OpenCode may run meanwhile.
func eachRow(ctx context.Context, path, query string, args []any, f func(*sql.Rows) error) (err error) {
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: path, RawQuery: "mode=ro&_pragma=busy_timeout(5000)"}).String())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	rows, err := db.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()

	for rows.Next() {
		if err := f(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}
