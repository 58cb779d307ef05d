package notice_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/ops/notice"
)

func TestOneOutageIsOneAlert(t *testing.T) {
	fact := func(name string, level problem.Level, role problem.Role) problem.Fact {
		return problem.Fact{Kind: name, Level: level, Text: "Text of " + name + ".", Outage: role}
	}
	var (
		cause   = fact("away", problem.Warning, problem.Cause)
		effect  = fact("copies", problem.Warning, problem.Effect)
		alone   = fact("copies", problem.Warning, "")
		echo    = fact("job", problem.Warning, problem.Echo)
		lost    = fact("lost", problem.Critical, "")
		moment  = 20 * time.Second
		nothing []problem.Fact
	)
	type step struct {
		facts []problem.Fact
		lasts time.Duration
		want  string // the messages, separated by "|", with consequences in parentheses
	}
	of := func(facts ...problem.Fact) []problem.Fact { return facts }
	for name, steps := range map[string][]step{
		"together": {
			{of(cause, effect, echo), time.Hour, "began away (began copies) (began job)"},
			{of(cause, effect, echo), 24 * time.Hour, "still away (still copies) (still job)"},
			{nothing, time.Hour, "over away (over copies) (over job)"},
		},
		"the consequence begins later, and ends earlier": {
			{of(cause), time.Hour, "began away"},
			{of(cause, effect), time.Hour, ""},
			{of(cause), time.Hour, ""},
			{nothing, time.Hour, "over away (over copies)"},
		},
		"the drive catches up": {
			{of(cause, effect), time.Hour, "began away (began copies)"},
			{of(alone), moment, ""},
			{nothing, time.Hour, "over away (over copies)"},
		},
		"the consequence outlasts it": {
			{of(cause, effect), time.Hour, "began away (began copies)"},
			{of(alone), time.Hour, "over away began copies"},
			{nothing, time.Hour, "over copies"},
		},
		"the consequence gets another cause": {
			{of(cause, effect), time.Hour, "began away (began copies)"},
			{of(cause, alone), time.Hour, "began copies"},
		},
		"it gets worse": {
			{of(cause, effect), time.Hour, "began away (began copies)"},
			{of(cause, effect, lost), time.Hour, "began lost"},
		},
		"the problem is older than the outage": {
			{of(alone), time.Hour, "began copies"},
			{of(cause, effect), time.Hour, "began away"},
			{of(cause), time.Hour, "over copies"},
		},
		"the cause is too brief to be told": {
			{of(cause, effect), moment, ""},
			{of(alone), moment / 2, ""},
			{of(cause, effect), moment, ""},
			{of(alone), moment, "began copies"},
		},
		"the consequence is noticed first": {
			{of(alone), 2 * moment, ""},
			{of(cause, effect), time.Hour, "began away (began copies)"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, c := newService(t), newHand(1)
			b := openLog(t, osfstest.NewMem(osfstest.MemOptions{}), c)
			runNotifier(t, b, c, notice.Receiver{Name: "phone", Level: problem.Warning, Sender: hook(t, s.URL, notice.JSON)})
			for i, st := range steps {
				b.SetActive(st.facts)
				c.advance(st.lasts)
				if got := s.outline(t); got != st.want {
					t.Fatalf("step %d: told %q, want %q", i, got, st.want)
				}
			}
		})
	}
}

// outline takes the messages, and checks that their titles and texts present consequences as such.
func (s *service) outline(t *testing.T) string {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	var messages []string
	for _, body := range s.got {
		var m notice.Message
		if err := json.Unmarshal([]byte(body), &m); err != nil {
			t.Fatal(err)
		}
		var words []string
		own := 0
		for _, n := range m.Items {
			word := string(n.Event) + " " + n.Kind
			if n.Outage.Follows() {
				word = "(" + word + ")"
			} else {
				own++
			}
			words = append(words, word)
			if shown := !n.Outage.Follows() || n.Outage == problem.Effect && n.Event != notice.Over; strings.Contains(m.Message, n.Text) != shown {
				t.Errorf("%s is shown: %v, in %q", word, !shown, m.Message)
			}
		}
		if strings.Contains(m.Title, "more)") != (own > 1) {
			t.Errorf("the title of %v is %q", words, m.Title)
		}
		messages = append(messages, strings.Join(words, " "))
	}
	s.got = nil
	return strings.Join(messages, "|")
}
