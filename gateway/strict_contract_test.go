// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"errors"
	"fmt"
	"hash/crc32"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/internal/rawconn"
)

// sourceLine matches the field of an error that has a line of Postgres' source.
var sourceLine = regexp.MustCompile(`\x00L\d+`)

var errFatal = errors.New("the session has ended")

// strictClient is a client that accepts only the responses that Postgres may give to each message, and only rows with
// that message's token. It reads direct connections too, which validates it against Postgres.
type strictClient struct {
	*pgconn.HijackedConn
	responses []string // since the last batch was sent
	details   []string // notices and errors in full, with their places among the responses
	read      func()   // is called before each answer is read
	changes   int      // of the primary so far

	status   byte
	synced   bool           // nothing was sent since the last ReadyForQuery
	skipping bool           // until the next Sync
	portals  map[string]int // their tokens
	ran      map[int]bool   // tokens of statements that have completed
	code     string         // of the last error

	copy      *request // that waits for its data
	copyAt    int      // changes, when it asked for them
	copySyncs []int    // and when each Sync behind it was sent
}

func newStrict(c *pgconn.HijackedConn) *strictClient {
	return &strictClient{HijackedConn: c, status: 'I', synced: true, portals: map[string]int{}, ran: map[int]bool{}, read: func() {}}
}

// isIdle reports whether a failover can lose nothing of the client.
func (c *strictClient) isIdle() bool { return c.status == 'I' && c.synced }

func encodeAll(batch []request) (b []byte) {
	for _, r := range batch {
		var err error
		if b, err = r.Encode(b); err != nil {
			panic(err)
		}
	}
	return b
}

// exchange sends a batch, and reads its answers into told.
func (c *strictClient) exchange(batch []request) error {
	c.responses = nil
	_ = c.Conn.SetDeadline(time.Now().Add(3 * testTimeout))
	_, _ = c.Conn.Write(encodeAll(batch)) // if the session has ended, the reason is still to be read
	sentAt := c.changes
	for _, r := range batch {
		if err := c.await(r, sentAt); err != nil {
			return fmt.Errorf("at %T: %w", r.FrontendMessage, err)
		}
	}
	return nil
}

func (c *strictClient) await(r request, sentAt int) error {
	kind := encodeAll([]request{r})[0]
	switch {
	case c.copy != nil && kind == 'S':
		c.copySyncs = append(c.copySyncs, sentAt)
		return nil
	case c.copy != nil && (kind == 'c' || kind == 'f'):
		return c.copied()
	case strings.IndexByte("dcfH", kind) >= 0, c.skipping && kind != 'S':
		return nil
	}
	c.skipping, c.synced = false, false
	return c.answer(r)
}

// copied reads the rest of a COPY's answer, and those of the Syncs that it has not read.
func (c *strictClient) copied() error {
	r, syncs := *c.copy, c.copySyncs
	c.copy, c.copySyncs, c.code = nil, nil, ""
	err := c.answer(r)
	code := c.code
	for _, at := range syncs {
		if err == nil && (code == "42809" || at > c.copyAt) { // it is a view, or the server had ended
			c.skipping = false
			err = c.answer(request{FrontendMessage: &pgproto3.Sync{}})
		}
	}
	return err
}

// grammar has the types of the answers to each type of message: those before the last one, and the last one.
var grammar = map[byte]struct{ before, last string }{
	'P': {"", "1E"}, 'B': {"", "2E"}, 'C': {"", "3E"}, 'D': {"t", "TnE"}, 'E': {"DHdc", "CIsGE"},
	'Q': {"TDHdcCIE", "ZG"}, 'F': {"VE", "Z"}, 'S': {"E", "Z"},
}

func (c *strictClient) answer(r request) error {
	may, token := grammar[encodeAll([]request{r})[0]], r.token
	if e, ok := r.FrontendMessage.(*pgproto3.Execute); ok {
		token = c.portals[e.Portal]
	}
	for {
		m, kind, err := c.receive()
		if err != nil {
			return err
		}
		last, value := strings.IndexByte(may.last, kind) >= 0, ""
		if !last && strings.IndexByte(may.before, kind) < 0 {
			return fmt.Errorf("%T is no answer to it", m)
		}
		switch m := m.(type) {
		case *pgproto3.BindComplete:
			c.portals[r.FrontendMessage.(*pgproto3.Bind).DestinationPortal] = token
		case *pgproto3.DataRow:
			value = string(m.Values[0])
		case *pgproto3.FunctionCallResponse:
			value = string(m.Result)
		case *pgproto3.CommandComplete:
			c.ran[token] = true
		case *pgproto3.CopyInResponse:
			c.copy, c.copyAt = &r, c.changes
		case *pgproto3.ErrorResponse:
			c.skipping, c.code, may.before, may.last = last, m.Code, "", "Z"
		case *pgproto3.ReadyForQuery:
			c.status, c.synced = m.TxStatus, true
		}
		if n, err := strconv.Atoi(value); err == nil && n != token {
			return fmt.Errorf("asked for %d, and got %d", token, n)
		}
		if last {
			return nil
		}
	}
}

// receive reads the next message that is an answer.
func (c *strictClient) receive() (pgproto3.BackendMessage, byte, error) {
	c.read()
	for {
		m, err := c.Frontend.Receive()
		if err != nil {
			return nil, 0, err
		}
		b, err := m.Encode(nil)
		if err != nil {
			return nil, 0, err
		}
		if b[0] == 'N' || b[0] == 'E' {
			c.details = append(c.details, fmt.Sprint(len(c.responses), sourceLine.ReplaceAllString(string(b[5:]), "")))
		}
		switch m := m.(type) {
		case *pgproto3.NoticeResponse, *pgproto3.ParameterStatus:
			continue
		case *pgproto3.ErrorResponse:
			if c.responses = append(c.responses, m.Severity+" "+m.Code+" "+m.Message); m.Severity == "FATAL" {
				return nil, 0, errFatal
			}
		case *pgproto3.ReadyForQuery:
			c.responses = append(c.responses, "Z"+string(m.TxStatus))
		default:
			c.responses = append(c.responses, fmt.Sprintf("%c:%x", b[0], crc32.ChecksumIEEE(b)))
			if len(b) > rawconn.BufferSize {
				c.responses[len(c.responses)-1] += inParts
			}
		}
		return m, b[0], nil
	}
}

// inParts marks a response that a gateway forwards before it has all of it.
const inParts = " in parts"
