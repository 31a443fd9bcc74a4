// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// play plays a dialogue. "Q begin" and "P name select 1" are frontend messages; those starting with >, such as "> Z T",
// are backend messages.
func play(s *Session, script string) {
	for line := range strings.SplitSeq(script, "|") {
		line = strings.TrimSpace(line)
		if response, ok := strings.CutPrefix(line, "> "); ok {
			s.TrackBackend(parseMessage(response))
		} else if line != "" {
			s.Forward(parseMessage(line))
		}
	}
}

// thenShutdown is the final message of a server that shuts down.
const thenShutdown = " | > FATAL 57P01"

// parseMessage encodes one message of a dialogue.
func parseMessage(line string) []byte {
	kind, rest, _ := strings.Cut(line, " ")
	switch kind {
	case "Z":
		return encode('Z', []byte(rest))
	case "E":
		if rest != "" { // else it is a client's Execute
			return encodeError("ERROR", rest, "")
		}
	case "FATAL":
		return encodeError("FATAL", rest, "")
	case "P":
		name, text, _ := strings.Cut(rest, " ")
		return encode('P', []byte(strings.Trim(name, "-")+"\x00"+text+"\x00\x00\x00"))
	case "B":
		return encode('B', []byte("\x00"+strings.Trim(rest, "-")+"\x00\x00\x00\x00\x00\x00\x00"))
	case "C-S":
		return encode('C', []byte("S"+rest+"\x00"))
	case "S=":
		return encode('S', []byte(strings.Replace(rest, " ", "\x00", 1)+"\x00"))
	}
	return encode(kind[0], []byte(rest+"\x00"))
}

// summarize summarises messages: errors by SQLSTATE, others by type.
func summarize(b []byte) string {
	var out []string
	eachMessage(b, func(m message) {
		switch m.kind {
		case 'E':
			out = append(out, errorField(m.body, 'C'))
		case 'Z':
			out = append(out, "Z"+string(m.body))
		default:
			out = append(out, fmt.Sprintf("%c %s", m.kind, strings.Trim(strings.ReplaceAll(string(m.body), "\x00", " "), " ")))
		}
	})
	return strings.Join(out, ", ")
}

// TestPendingLimit: a client that pipelines without end uses bounded memory. It cannot be tracked then, so its session
// ends with its server.
func TestPendingLimit(t *testing.T) {
	for name, m := range map[string][]byte{
		"statements that are prepared": encode('P', append([]byte("\x00x"), make([]byte, 1000)...)),
		"very short ones":              encode('P', make([]byte, 4)),
		"portals":                      encode('B', append([]byte("portal\x00s\x00"), make([]byte, 6)...)),
		"many statements at once":      encodeQuery(strings.Repeat("set a to 1;", 2000)),
	} {
		s := NewSession()
		portals := 0
		for i := 0; i < 100_000 && !s.Full(); i++ {
			switch m[0] {
			case 'B':
				portals++
				copy(m[5:], fmt.Sprintf("%06d", portals))
			case 'P':
				m[len(m)-1]++ // the same one again is no more to remember
			}
			s.Forward(m)
		}
		size := 0
		for _, g := range s.batches {
			size += len(g.retryBytes) + g.size()*100
			for _, p := range g.statements {
				size += len(p.message)
			}
		}
		if v := s.ServerLost(); size+len(s.portals)*100 > 3*maxPendingBytes || v.Over == "" {
			t.Errorf("%s: %d bytes, %d portals, over %q", name, size, len(s.portals), v.Over)
		}
	}
}

// TestMuchInATransaction: the changes of an open transaction are tracked only up to a limit.
func TestMuchInATransaction(t *testing.T) {
	for name, messages := range map[string]func(i int) []byte{
		"settings":    func(i int) []byte { return encodeQuery(fmt.Sprintf("set a.b%d = '%s'", i, strings.Repeat("x", 1000))) },
		"one setting": func(i int) []byte { return encodeQuery(fmt.Sprintf("set a.b = '%d%s'", i, strings.Repeat("x", 1000))) },
		"resets":      func(int) []byte { return encodeQuery(strings.Repeat("reset all;", 100)) },
		"long portals": func(i int) []byte {
			return slices.Concat(encode('B', fmt.Appendf(nil, "%01000d\x00s\x00", i)), encode('S', nil))
		},
		"many portals": func(i int) []byte {
			return slices.Concat(encode('B', fmt.Appendf(nil, "%d\x00s\x00", i)), encode('S', nil))
		},
	} {
		s := NewSession()
		s.Forward(append(parseMessage("P s set a = 1"), parseMessage("S")...))
		s.TrackBackend(slices.Concat(encode('1', nil), encode('Z', []byte("I"))))
		s.Forward(encodeQuery("begin"))
		s.TrackBackend(encode('Z', []byte("T")))
		for i := range 5_000 {
			s.Forward(messages(i))
			if messages(i)[0] == 'B' {
				s.TrackBackend(encode('2', nil))
			}
			s.TrackBackend(encode('Z', []byte("T")))
		}
		size := sizeOf(s.pendingSettings) + 100*len(s.pendingSettings)
		for name := range s.portals {
			size += len(name) + 100
		}
		if bound := s.ServerLost().Over != ""; size > 1<<20 || bound != (name != "one setting") {
			t.Errorf("%s: %d bytes are remembered, and the session ends with its server: %v", name, size, bound)
		}
	}
}

// FuzzSession: no message sequence makes the gateway panic or use unbounded memory. A line's first letter selects the
// sender.
func FuzzSession(f *testing.F) {
	for text := range classifyCases {
		f.Add("Q " + text + " | > C | > Z T | P a " + text + " | B a | E | S")
	}
	for _, c := range serverLossCases {
		f.Add(c.script)
	}
	f.Fuzz(func(t *testing.T, script string) {
		s := NewSession()
		for line := range strings.SplitSeq(script, "|") {
			line = strings.TrimSpace(line)
			response, server := strings.CutPrefix(line, "> ")
			if response = strings.TrimSpace(response); response == "" || server && response[0] == 'Z' && len(response) != 3 {
				continue // the server is Postgres
			}
			if server {
				response = "> " + response
			}
			play(s, response)
		}
		s.Intercept(parseMessage("Q commit"))
		if v := s.ServerLost(); v.Over == "" {
			s.RestoreSteps()
		}
		for _, p := range s.prepared.byName {
			if len(p.effects) > maxEffects {
				t.Errorf("%d effects of a prepared statement are remembered", len(p.effects))
			}
		}
	})
}

// TestCancel: a statement that was cancelled at a server which had died already is not sent to the next one.
func TestCancel(t *testing.T) {
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q delete"+thenShutdown)
	s.Cancel()
	if v := s.ServerLost(); v.Again != nil || summarize(v.Tell) != "40001, ZE" {
		t.Errorf("sent again as %q; the client gets %q", summarize(v.Again), summarize(v.Tell))
	}
}
