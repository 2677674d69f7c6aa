package heartbeat

import (
	"bytes"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"shoal/consensus/store"
	"shoal/peer/liveness/lease"
)

// Requests and responses are lines. A line is a JSON document, or brief: the usual renewal and its response as decimal numbers, each followed by a
// space. JSON would be a quarter of what renewals cost the meta leader, and most of their garbage.
//
//	<now> <seen> <node>
//	<renewed> <seen> <ahead> <clocks> <nodes>
//
// Times are nanoseconds. A connection's first request is JSON. Only a brief request gets a brief response.
// A brief request repeats the health record of the connection's last JSON request, so a record costs nothing while it does not change.

// told is a response on the wire: the leader's answer, or the reason for a refusal.
type told struct {
	answer
	Refused string `json:"refused,omitempty"`
	// Leader is the meta leader, if another peer responds: that peer has relayed the renewal, or refuses it.
	Leader string `json:"leader,omitempty"`
	// Cluster is sent only to guests: see takeGuest.
	Cluster *Briefing `json:"cluster,omitempty"`
}

// refusal is the error of a peer that was reached, but has not renewed the lease.
type refusal struct{ reason, leader string }

func (r refusal) Error() string { return r.reason }

func (t told) err() error {
	if t.Refused == "" {
		return nil
	}
	return refusal{reason: t.Refused, leader: t.Leader}
}

var errLine = errors.New("a line is neither JSON nor brief")

func isBrief(line []byte) bool { return !bytes.HasPrefix(line, []byte("{")) }

// appendLine appends the request to line: in the brief form if that is allowed and can express every field, and otherwise as JSON.
func (r request) appendLine(line []byte, brief bool) ([]byte, error) {
	if !brief || len(r.Quarantined) > 0 || r.RelayTo != "" {
		return appendJSON(line, r)
	}
	return append(append(appendNumbers(line, r.Now.UnixNano(), int64(r.Seen)), r.Node...), '\n'), nil
}

func parseRequest(line []byte) (request, error) {
	if !isBrief(line) {
		return parseJSON[request](line)
	}
	var now, seen int64
	node, err := cutNumbers(line, &now, &seen)
	return request{Node: string(node), Now: time.Unix(0, now), Seen: store.Revision(seen)}, err
}

// appendLine appends the response to line: in the brief form if that is allowed and can express every field, and otherwise as JSON.
func (t told) appendLine(line []byte, brief bool) ([]byte, error) {
	if !brief || t.Revoked || t.NoVisitors || t.Refused != "" || t.Leader != "" || t.Cluster != nil {
		// For 0.7: its peers send brief requests only after a response with this field.
		return appendJSON(line, struct {
			told
			Brief bool `json:"brief"`
		}{t, true})
	}
	line = appendNumbers(line, t.Renewed.UnixNano(), int64(t.Seen), int64(t.Clock.Ahead), int64(t.Clock.Clocks), int64(t.Clock.Nodes))
	return append(line, '\n'), nil
}

func parseTold(line []byte) (told, error) {
	if !isBrief(line) {
		return parseJSON[told](line)
	}
	var renewed, seen, ahead, clocks, nodes int64
	if rest, err := cutNumbers(line, &renewed, &seen, &ahead, &clocks, &nodes); err != nil || len(rest) > 0 {
		return told{}, errLine
	}
	verdict := lease.Verdict{Ahead: time.Duration(ahead), Clocks: int(clocks), Nodes: int(nodes)}
	return told{answer: answer{Renewed: time.Unix(0, renewed), Seen: store.Revision(seen), Clock: verdict}}, nil
}

func appendNumbers(line []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		line = append(strconv.AppendInt(line, n, 10), ' ')
	}
	return line
}

// cutNumbers parses the numbers at the start of a line, and returns the rest without the newline.
func cutNumbers(line []byte, into ...*int64) (rest []byte, err error) {
	for _, n := range into {
		var digits []byte
		digits, line, _ = bytes.Cut(line, []byte(" "))
		if *n, err = strconv.ParseInt(string(digits), 10, 64); err != nil {
			return nil, errLine
		}
	}
	return bytes.TrimSuffix(line, []byte("\n")), nil
}

func appendJSON(line []byte, content any) ([]byte, error) {
	text, err := json.Marshal(content)
	return append(append(line, text...), '\n'), err
}

func parseJSON[T any](line []byte) (content T, err error) {
	err = json.Unmarshal(line, &content)
	return content, err
}
