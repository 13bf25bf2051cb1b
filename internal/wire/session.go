package wire

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// SessionHeader is the HTTP header in which a node of a cluster says how much of the log it has
// applied. A client should send the latest value with each request. Then the client reads its own
// writes, whichever node answers. It also never reads data that is older than what it has read
// before.
const SessionHeader = "Vectord-Session"

// Session is a position in a log. Positions in different logs cannot be compared. The zero value
// means that there is no position.
type Session struct {
	Log   uint32 // number of the log; 0 if the log was created before logs had numbers
	Index uint64 // index of the last applied entry
}

// String returns the form for the header: the number of the log, unless it is 0, and the index.
func (s Session) String() string {
	if s.Log == 0 {
		return strconv.FormatUint(s.Index, 10)
	}
	return fmt.Sprintf("%d-%d", s.Log, s.Index)
}

// ParseSession parses the form that String returns.
func ParseSession(text string) (s Session, err error) {
	log, index, ok := strings.Cut(text, "-")
	if !ok {
		s.Index, err = strconv.ParseUint(text, 10, 64)
		return s, err
	}
	number, err := strconv.ParseUint(log, 10, 32)
	if err != nil {
		return Session{}, err
	}
	if number == 0 {
		return Session{}, errors.New("there is no log 0")
	}
	s.Log = uint32(number)
	s.Index, err = strconv.ParseUint(index, 10, 64)
	return s, err
}

// Later returns the session that a client should send from now on. So far the client has sent s,
// and next comes from a response. If both are positions in the same log, Later returns the later
// one. Otherwise a new log has replaced the old one, and Later returns the position in the new log.
func (s Session) Later(next Session) Session {
	if next.Log != s.Log {
		return next
	}
	return Session{s.Log, max(s.Index, next.Index)}
}

// UnrestrictedHeader has the value "true" in a request whose context comes from
// reqctx.Unrestricting.
const UnrestrictedHeader = "Vectord-Unrestricted"

// ConfirmHeader has the value "true" in a request for tasks with api.LeaseRequest.Confirm. It is a
// header, because servers that do not know it must ignore it.
const ConfirmHeader = "Vectord-Confirm"

// AbandonHeader has the milliseconds after which the client gives up on an attempt and sends the
// request again. The attempt must have no effect from then on, or it could undo a later request.
const AbandonHeader = "Vectord-Abandon-After-Ms"

// AbandonAfterMax is the longest time that a server accepts in AbandonHeader. A client sends it for
// an attempt without a limit.
const AbandonAfterMax = 24 * time.Hour
