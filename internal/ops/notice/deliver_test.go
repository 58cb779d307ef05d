package notice_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/ops/notice"
)

// pickyHook returns a webhook whose server replies with status(body), and a function that returns all accepted bodies.
func pickyHook(t *testing.T, format string, status func(body string) int) (notice.Sender, func() string) {
	var mu sync.Mutex
	var accepted string
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		code := status(string(body))
		switch code {
		case http.StatusOK:
			accepted += string(body)
		case http.StatusTooManyRequests:
			w.Header().Set("Retry-After", "600")
		}
		w.WriteHeader(code)
	}))
	t.Cleanup(s.Close)
	return hook(t, s.URL, format), func() string {
		mu.Lock()
		defer mu.Unlock()
		return accepted
	}
}

// backlog queues one notice for each text, with the advice "fix-N.". Only the last is critical.
func backlog(t *testing.T, to notice.Sender, texts ...string) (*notice.Notifier, *hand) {
	c := newHand(1)
	log := notice.Open(notice.Options{Clock: c, Log: quiet})
	n, _ := runNotifier(t, log, c, notice.Receiver{Name: "r", Level: problem.Info, Sender: to})
	c.rest()
	for i, text := range texts {
		f := problem.Fact{Kind: "k", Level: problem.Warning, Text: text, Todo: fmt.Sprintf("fix-%d.", i)}
		if i == len(texts)-1 {
			f.Level = problem.Critical
		}
		log.Add(f, nil)
	}
	return n, c
}

func wantOnce(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if n := strings.Count(got, part); n != 1 {
			t.Errorf("%q arrived %d times", part, n)
		}
	}
}

func TestBacklogFitsReceiver(t *testing.T) {
	for _, format := range []string{notice.Slack, notice.Ntfy} {
		to, got := pickyHook(t, format, func(body string) int {
			var m struct{ Text string }
			_ = json.Unmarshal([]byte(body), &m)
			if len(utf16.Encode([]rune(m.Text))) > 2000 || format == notice.Ntfy && len(body) >= 4096 || strings.Contains(m.Text, "@here") {
				t.Errorf("%s was sent %s", format, body)
			}
			return http.StatusOK
		})
		var texts []string
		for i := range 25 {
			texts = append(texts, "@here "+strings.Repeat("&😀", 20*i))
		}
		_, c := backlog(t, to, texts...)
		c.advance(5 * time.Minute)
		wantOnce(t, got(), "And 5 more")
		for i := 5; i < 25; i++ {
			wantOnce(t, got(), fmt.Sprintf("fix-%d.", i))
		}
	}
}

func TestRefusedAlertBlocksNoOther(t *testing.T) {
	for _, code := range []int{400, 403, 413, 500} {
		to, got := pickyHook(t, notice.Ntfy, func(body string) int {
			if strings.Contains(body, "poison") {
				return code
			}
			return http.StatusOK
		})
		n, c := backlog(t, to, "First.", "A poison.", "Headline. A poison.", "Last.")
		c.advance(15 * time.Minute)
		wantOnce(t, got(), "fix-0.", "refused the text", "Headline.", "fix-3.")
		if len(n.Failing()) > 0 {
			t.Errorf("%d: %v", code, n.Failing())
		}
	}
}

func TestFailingReceiverLosesNothing(t *testing.T) {
	for _, code := range []int{400, 404, 429, 500, 503} {
		var repaired atomic.Bool
		var requests atomic.Int32
		to, got := pickyHook(t, notice.Ntfy, func(string) int {
			if requests.Add(1); repaired.Load() {
				return http.StatusOK
			}
			return code
		})
		n, c := backlog(t, to, "First.", "Last.")
		c.advance(9 * time.Minute)
		if len(n.Failing()) != 1 || code == 429 && requests.Load() != 1 {
			t.Errorf("%d: %v after %d requests", code, n.Failing(), requests.Load())
		}
		repaired.Store(true)
		c.advance(time.Hour)
		wantOnce(t, got(), "fix-0.", "fix-1.")
	}
}

func TestMailRetries(t *testing.T) {
	transcript := func(to []string, connections int, texts ...string) (all string) {
		s := newMailServer(t, "", nil, false)
		e, err := notice.NewEmail(notice.EmailOptions{To: to, From: "strake@example.org", Server: "smtp://" + s.addr})
		if err != nil {
			t.Fatal(err)
		}
		_, c := backlog(t, e, texts...)
		c.advance(time.Hour)
		for range connections {
			select {
			case said := <-s.got:
				all += said
			case <-time.After(time.Minute):
				t.Fatalf("too few connections:\n%s", all)
			}
		}
		return all
	}
	got := transcript([]string{"ann@example.org", "grey@example.org", "nobody@example.org"}, 3, "First.")
	wantOnce(t, got, "RCPT TO:<ann@", "RCPT TO:<nobody@", "To: <grey@")
	wantOnce(t, transcript([]string{"ann@example.org"}, 5, "A poison.", "Last."), "strake notice list", "fix-1.")
}

// A recipient who is refused for good is a problem. One who is only deferred is not.
func TestRefusedRecipientIsReported(t *testing.T) {
	for other, refused := range map[string]bool{"nobody@example.org": true, "grey@example.org": false} {
		s := newMailServer(t, "", nil, false)
		e, err := notice.NewEmail(notice.EmailOptions{To: []string{"ann@example.org", other}, From: "strake@example.org", Server: "smtp://" + s.addr})
		if err != nil {
			t.Fatal(err)
		}
		n, c := backlog(t, e, "First.")
		c.advance(10 * time.Second)
		wantOnce(t, <-s.got, "RCPT TO:<"+other)
		if err := n.Failing()["r"]; (err != nil) != refused || refused && !strings.Contains(err.Error(), other) {
			t.Errorf("%s: failing with %v", other, err)
		}
	}
}
