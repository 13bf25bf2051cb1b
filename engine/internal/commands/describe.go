package commands

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
)

// Describe explains a command of a ledger to somebody who checks its proof.
//
// A liar may have made the command. So the description shows everything that Apply uses and nothing
// that Apply ignores, and no text in the command can begin a line or control a terminal.
func Describe(command []byte) (string, error) {
	kind, body, err := Split(command)
	if err != nil {
		return "", err
	}
	switch kind {
	case KindWrite, KindWriteWithResult, KindWriteWithProgress, KindNumberedWrite:
		return describeWrite(DecodeWrite(kind, body))
	case KindExpire:
		x, err := DecodeExpire(body)
		if err != nil {
			return "", err
		}
		return fmt.Sprintf("remove from shard %d of collection %d\n  only points that have expired\n  %s",
			x.Shard, x.Collection, describeIDs(x.IDs)), nil
	case KindCreateCollection:
		return describeBody[CreateCollection]("create collection", body)
	case KindUpdateCollection:
		return describeBody[UpdateCollection]("update collection", body)
	case KindDeleteCollection:
		return describeBody[DeleteCollection]("delete collection", body)
	case KindUpdateAliases:
		return describeBody[UpdateAliases]("update aliases", body)
	case KindCreateField:
		return describeBody[CreateField]("create payload index", body)
	case KindDeleteField:
		return describeBody[DeleteField]("delete payload index", body)
	case KindCreateVectorName:
		return describeBody[CreateVectorName]("create vector name", body)
	case KindDeleteVectorName:
		return describeBody[DeleteVectorName]("delete vector name", body)
	}
	return "", fmt.Errorf("a ledger has no commands of kind %d", kind)
}

// describeBody shows a body as Apply decodes it: without unknown keys, and with each key once.
func describeBody[T any](action string, body []byte) (string, error) {
	var c T
	if err := json.Unmarshal(body, &c); err != nil {
		return "", err
	}
	text, err := json.Marshal(c)
	return action + " " + visibleJSON(text), err
}

func describeWrite(w *Write, err error) (string, error) {
	if err != nil {
		return "", err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "write to shard %d of collection %d", w.Shard, w.Collection)
	if w.Request != nil {
		fmt.Fprintf(&b, "\n  without the points that a write with the same idempotency key has changed (hash %x)", w.Request.Key)
	}
	if w.RecordKey != ([16]byte{}) {
		fmt.Fprintf(&b, "\n  only if no earlier write has used its idempotency key (hash %x)", w.RecordKey)
	}
	if w.ProgressKey != ([16]byte{}) {
		fmt.Fprintf(&b, "\n  without the first points, if another attempt has written them (hash %x, %d points follow)",
			w.ProgressKey, w.Following)
	}
	for i := range w.Operations {
		if err := describeOperation(&b, &w.Operations[i]); err != nil {
			return "", err
		}
	}
	return b.String(), nil
}

// describeOperation writes a line with the action, and below it the conditions and the points.
func describeOperation(b *strings.Builder, op *api.Operation) error {
	b.WriteString("\n" + describeAction(op))
	switch op.UpdateMode {
	case api.WriteAll:
	case api.WriteNew:
		b.WriteString("\n  only points that do not exist")
	case api.WriteExists:
		b.WriteString("\n  only points that exist")
	default:
		return fmt.Errorf("unknown update mode %d", op.UpdateMode)
	}
	if filter := cmp.Or(op.UpdateFilter, op.Filter); filter != nil {
		text, err := json.Marshal(filter)
		if err != nil {
			return err
		}
		if op.Kind == api.OpUpsert {
			b.WriteString("\n  only points that are new or match " + visibleJSON(text))
		} else {
			b.WriteString("\n  only points that match " + visibleJSON(text))
		}
	}
	if len(op.Points) == 0 {
		b.WriteString("\n  " + describeIDs(op.IDs))
	}
	for i := range op.Points {
		describePoint(b, &op.Points[i], op.Kind == api.OpUpsert)
	}
	return nil
}

func describeAction(op *api.Operation) string {
	switch op.Kind {
	case api.OpUpsert:
		return "upsert"
	case api.OpUpdateVectors:
		return "update vectors"
	case api.OpDelete:
		return "delete"
	case api.OpSetPayload:
		if op.Key != "" {
			return fmt.Sprintf("set payload below the key %q: %s", op.Key, visibleJSON(op.Payload))
		}
		return "set payload " + visibleJSON(op.Payload)
	case api.OpOverwritePayload:
		return "overwrite payload with " + visibleJSON(op.Payload)
	case api.OpDeletePayload:
		return fmt.Sprintf("delete payload keys %q", op.Keys)
	case api.OpClearPayload:
		return "clear payload"
	case api.OpDeleteVectors:
		return fmt.Sprintf("delete vectors %q", op.Keys)
	case api.OpSetExpiry:
		return "set expiry to " + describeExpiry(op.Expires)
	}
	panic(fmt.Sprintf("readOperation has accepted an operation of kind %d", op.Kind))
}

// describePoint writes a point. Unless it is written whole, only its vectors count.
func describePoint(b *strings.Builder, p *api.Point, whole bool) {
	fmt.Fprintf(b, "\n  point %s", p.ID)
	if whole {
		b.WriteString(" " + visibleJSON(p.Payload))
		if p.Expires != 0 {
			b.WriteString("\n    expires " + describeExpiry(p.Expires))
		}
	}
	for _, v := range p.Vectors {
		fmt.Fprintf(b, "\n    vector %q %v", v.Name, v.Values)
		switch v.Kind {
		case api.SparseVector:
			fmt.Fprintf(b, " at the indices %v", v.Indices)
		case api.MultiVector:
			fmt.Fprintf(b, " in %d rows", v.Rows)
		}
	}
}

func describeIDs(ids []api.PointID) string {
	if len(ids) == 0 {
		return "no points"
	}
	return fmt.Sprint("points ", ids)
}

func describeExpiry(millis int64) string {
	if millis == 0 {
		return "never"
	}
	return time.UnixMilli(millis).UTC().Format(time.RFC3339Nano)
}

// visibleJSON returns a JSON object on one line. It escapes characters that are invisible or that
// change how others are shown. An empty text stands for an empty object.
func visibleJSON(text []byte) string {
	if len(text) == 0 {
		return "{}"
	}
	var compact bytes.Buffer
	if !utf8.Valid(text) || json.Compact(&compact, text) != nil {
		return fmt.Sprintf("(invalid JSON) %q", text)
	}
	var b strings.Builder
	for _, r := range compact.String() {
		if unicode.IsPrint(r) && !unicode.In(r, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}
