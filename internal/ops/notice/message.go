package notice

import (
	"fmt"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/problem"
)

// Message is one alert, with one or more notices both as text and as data. Its JSON encoding is the body of
// webhooks in the format json, so its fields must stay compatible.
type Message struct {
	Server   string        `json:"server"`
	Title    string        `json:"title"`    // one line
	Message  string        `json:"message"`  // the body
	Level    problem.Level `json:"level"`    // the highest of the notices that are not over; else info
	Priority int           `json:"priority"` // 2, 5 or 8 by Level, on Gotify's scale
	Items    []Item        `json:"notices"`

	time time.Time // when it was made
}

// Item is a notice in a message.
type Item struct {
	Event Event     `json:"event"`
	ID    uint64    `json:"id"`
	Time  time.Time `json:"time"`
	problem.Fact
	Lasts bool      `json:"lasts,omitempty"`
	Ended time.Time `json:"ended,omitzero"`
}

// newMessage returns a message that lists items, which must not be empty, and gives the number of omitted notices.
// Its title and level are those of the most urgent item.
func newMessage(server string, now time.Time, items []item, omitted int) *Message {
	m := &Message{Server: server, Level: problem.Info, time: now, Title: server + ": " + headline(&items[0])}
	var b strings.Builder
	var effects []string
	more := omitted - 1
	for i := range items {
		x := &items[i]
		if !m.Level.AtLeast(x.urgency()) {
			m.Level, m.Title = x.Level, server+": "+headline(x)
		}
		m.Items = append(m.Items, Item{x.event, x.ID, x.Began(), x.Fact, x.Lasts, x.Ended})
		if !x.Outage.Follows() {
			x.write(&b, now)
			more++
		} else if x.Outage == problem.Effect && x.event != Over {
			effects = append(effects, x.Text)
		}
	}
	if len(effects) > 0 {
		fmt.Fprintf(&b, "As a result of the outage: %s\n\n", strings.Join(effects, " "))
	}
	if more > 0 {
		m.Title += fmt.Sprintf(" (and %d more)", more)
	}
	if omitted > 0 {
		fmt.Fprintf(&b, "And %d more: %s\n", omitted, listHint(server))
	}
	m.Message = strings.TrimSpace(b.String())
	m.Priority = map[problem.Level]int{problem.Info: 2, problem.Warning: 5, problem.Critical: 8}[m.Level]
	return m
}

func listHint(server string) string { return "'strake notice list' on " + server + " shows all." }

// urgency returns the level of the notice, or Info if the problem is over.
func (x *item) urgency() problem.Level {
	if x.event == Over {
		return problem.Info
	}
	return x.Level
}

// maxHeadline bounds the notice's part of a title, in bytes.
const maxHeadline = 120

// firstSentence returns the start of text on one line, without a full stop.
func firstSentence(text string) string {
	text, _, _ = strings.Cut(text, "\n")
	text, _, _ = strings.Cut(text, ". ")
	return truncate(strings.TrimSuffix(strings.ToValidUTF8(text, "?"), "."), maxHeadline)
}

// headline returns the notice's part of a title.
func headline(x *item) string {
	text := firstSentence(x.Text)
	switch x.event {
	case Over:
		return "over: " + text
	case Still:
		return "still: " + text
	}
	return text
}

// write appends the paragraph about x to a message body.
func (x *item) write(b *strings.Builder, now time.Time) {
	const layout = "2006-01-02 15:04 MST"
	switch x.event {
	case Over:
		fmt.Fprintf(b, "Over since %s, began %s: %s\n\n", x.Ended.Format(layout), x.Began().Format(layout), x.Text)
		return
	case Still:
		fmt.Fprintf(b, "Still so, since %s: %s\n", x.Began().Format(layout), x.Text)
	case Began:
		fmt.Fprintf(b, "%s\nSince %s.\n", x.Text, x.Began().Format(layout))
	default:
		fmt.Fprintf(b, "%s\n", x.Text)
		if now.Sub(x.Time) > time.Minute {
			fmt.Fprintf(b, "At %s.\n", x.Time.Format(layout))
		}
	}
	if x.Todo != "" {
		fmt.Fprintf(b, "What to do: %s\n", x.Todo)
	}
	b.WriteString("\n")
}
