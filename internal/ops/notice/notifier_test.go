package notice_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/ops/notice"
)

// service takes messages as webhooks do.
type service struct {
	*httptest.Server
	mu     sync.Mutex
	down   bool
	got    []string // bodies
	header http.Header
}

func newService(t *testing.T) *service {
	s := &service{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.down {
			http.Error(w, "no  room\nfor you", http.StatusInsufficientStorage)
			return
		}
		s.got, s.header = append(s.got, string(body)), r.Header
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *service) set(down bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = down
}

// take is what came since the last time: events with their subjects.
func (s *service) take(t *testing.T) string {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []string
	for _, body := range s.got {
		var m notice.Message
		if err := json.Unmarshal([]byte(body), &m); err != nil {
			t.Fatal(err)
		}
		for _, n := range m.Items {
			out = append(out, string(n.Event)+" "+n.Subject)
		}
	}
	s.got = nil
	return strings.Join(out, ", ")
}

func hook(t *testing.T, url, format string) *notice.Webhook {
	t.Helper()
	w, err := notice.NewWebhook(url, format, "", "")
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// runNotifier runs a notifier until the test or its returned function ends it.
func runNotifier(t *testing.T, b *notice.Log, c *hand, r ...notice.Receiver) (notifier *notice.Notifier, end func()) {
	ctx, cancel := context.WithCancel(t.Context())
	notifier = notice.NewNotifier(notice.NotifierOptions{Notices: b, Receivers: r, Server: "nas", After: time.Minute, Repeat: 24 * time.Hour, Clock: c, Log: quiet})
	done := make(chan error, 1)
	go func() { done <- notifier.Run(ctx) }()
	end = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		c.mu.Lock()
		c.waits = nil
		c.mu.Unlock()
	})
	t.Cleanup(end)
	return notifier, end
}

func TestTelling(t *testing.T) {
	s, fsys, c := newService(t), osfstest.NewMem(osfstest.MemOptions{}), newHand(1)
	b := openLog(t, fsys, c)
	b.Add(problem.Fact{Kind: "old", Level: problem.Critical, Subject: "old", Text: "Before anybody was there."}, nil)
	c.now = c.now.Add(time.Second)
	phone := notice.Receiver{Name: "phone", Level: problem.Warning, Sender: hook(t, s.URL, notice.JSON)}
	_, end := runNotifier(t, b, c, phone)
	expect := func(what, want string) {
		t.Helper()
		if got := s.take(t); got != want {
			t.Errorf("%s: told %q, want %q", what, got, want)
		}
	}
	both := []problem.Fact{away("a", "x"), away("b", "x")}

	b.SetActive(both[:1])
	c.advance(30 * time.Second)
	b.SetActive(nil)
	c.advance(time.Hour)
	expect("half a minute", "")

	b.SetActive(both)
	b.Add(problem.Fact{Kind: "good", Level: problem.Info, Subject: "good", Text: "Good to know."}, nil)
	b.Add(problem.Fact{Kind: "happened", Level: problem.Warning, Subject: "happened", Text: "Something."}, nil)
	c.advance(10 * time.Second)
	expect("at once", "happened happened")
	c.advance(23 * time.Hour)
	expect("a day", "began a, began b")
	c.advance(2 * time.Hour)
	expect("the next day", "still a, still b")
	b.SetActive(both[:1])
	c.advance(2 * time.Minute)
	expect("one is back", "over b")

	// The service is away, and so is this server for a while.
	s.set(true)
	b.SetActive(nil)
	if err := b.Save(); err != nil {
		t.Fatal(err)
	}
	c.advance(2 * time.Hour)
	end()
	b = openLog(t, fsys, c)
	s.set(false)
	_, end = runNotifier(t, b, c, phone)
	c.rest()
	expect("after a restart", "over a")

	// What comes and goes is told ever more rarely.
	for range 60 {
		b.SetActive(both[:1])
		c.advance(2 * time.Minute)
		b.SetActive(nil)
		c.advance(2 * time.Minute)
	}
	if n := strings.Count(s.take(t), "a"); n < 2 || n > 12 {
		t.Errorf("a drive that came 60 times is told of %d times", n)
	}
	end()
}

// A receiver that fails is a problem of its own, and holds up no other.
func TestFailing(t *testing.T) {
	good, bad, c := newService(t), newService(t), newHand(2)
	b := openLog(t, osfstest.NewMem(osfstest.MemOptions{}), c)
	secret := "/hooks/very-secret"
	notifier, _ := runNotifier(t, b, c, notice.Receiver{Name: "good", Level: problem.Info, Sender: hook(t, good.URL, notice.JSON)},
		notice.Receiver{Name: "bad", Level: problem.Info, Sender: hook(t, bad.URL+secret, notice.JSON)})
	bad.set(true)
	b.Add(problem.Fact{Kind: "k", Level: problem.Info, Subject: "s", Text: "Something."}, nil)
	c.advance(time.Minute)
	if got := good.take(t); got != "happened s" {
		t.Errorf("told %q", got)
	}
	err := notifier.Failing()["bad"]
	if err == nil || !strings.Contains(err.Error(), "507 Insufficient Storage: no room for you") || len(notifier.Failing()) != 1 {
		t.Errorf("failing: %v", notifier.Failing())
	}
	bad.Close()
	out, err := notifier.Test(t.Context())
	if err != nil || len(out) != 2 || out[0].Err != nil || out[1].Err == nil || strings.Contains(out[1].Err.Error(), "secret") {
		t.Errorf("%v, %v", out, err)
	}
	none, _ := runNotifier(t, b, newHand(0))
	if _, err := none.Test(t.Context()); err == nil || !strings.Contains(err.Error(), "strake setup --alert-url") {
		t.Errorf("a test without receivers: %v", err)
	}
}

// The formats are what their services read.
func TestFormats(t *testing.T) {
	s := newService(t)
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("tk_1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for format, want := range map[string]func(body string, h http.Header) bool{
		notice.JSON: func(body string, h http.Header) bool {
			var m struct {
				Title, Message string
				Priority       int
			}
			return json.Unmarshal([]byte(body), &m) == nil && strings.HasPrefix(m.Title, "näs: ") && m.Message != "" && m.Priority == 2
		},
		notice.Ntfy: func(body string, h http.Header) bool {
			return strings.Contains(body, "What to do") && strings.HasPrefix(h.Get("Title"), "=?utf-8?b?") && h.Get("Priority") == "2"
		},
		notice.Slack: func(body string, _ http.Header) bool {
			var m map[string]string
			return json.Unmarshal([]byte(body), &m) == nil && len(m) == 1 && strings.Contains(m["text"], "arrive here")
		},
	} {
		w, err := notice.NewWebhook(s.URL, format, token, "")
		if err != nil {
			t.Fatal(err)
		}
		notifier := notice.NewNotifier(notice.NotifierOptions{
			Notices: openLog(t, osfstest.NewMem(osfstest.MemOptions{}), newHand(0)), Receivers: []notice.Receiver{{Name: "w", Sender: w}}, Server: "näs", Clock: newHand(0), Log: quiet,
		})
		if out, err := notifier.Test(t.Context()); err != nil || out[0].Err != nil {
			t.Fatal(out, err)
		}
		if body := s.got[len(s.got)-1]; !want(body, s.header) || s.header.Get("Authorization") != "Bearer tk_1" {
			t.Errorf("%s: %v %s", format, s.header, body)
		}
	}
}

// What users named is text in every format.
func TestNamesStayText(t *testing.T) {
	s, c := newService(t), newHand(2)
	b := openLog(t, osfstest.NewMem(osfstest.MemOptions{}), c)
	runNotifier(t, b, c, notice.Receiver{Name: "slack", Level: problem.Info, Sender: hook(t, s.URL, notice.Slack)},
		notice.Receiver{Name: "ntfy", Level: problem.Info, Sender: hook(t, s.URL, notice.Ntfy)})
	b.Add(problem.Fact{Kind: "k", Level: problem.Warning, Subject: "s", Text: "Drive <!channel>\r\nX-Evil: 1 is away " + strings.Repeat("ä", 300) + "."}, nil)
	c.advance(time.Minute)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.got) != 2 || s.header.Get("X-Evil") != "" {
		t.Fatalf("%d messages, %v", len(s.got), s.header)
	}
	if !slices.ContainsFunc(s.got, func(b string) bool { return strings.Contains(b, "\\u0026lt;!channel") }) {
		t.Errorf("%q", s.got)
	}
}
