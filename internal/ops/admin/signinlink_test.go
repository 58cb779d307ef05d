package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
)

func TestSignInLinksEnd(t *testing.T) {
	clk := clocktest.NewManual(time.Now())
	links := &SignInLinks{
		Settings: config.NewLive(config.Default()), Clock: clk,
		Listen: func() (string, string) { return "http", "[::]:7420" }, URLs: func() []string { return []string{"http://nas:7420"} },
	}
	secret := func() string {
		l, err := links.Local()
		rest, ok := strings.CutPrefix(l.URL, "http://127.0.0.1:7420/#signin=")
		if err != nil || !ok {
			t.Fatalf("without TLS the link is %q: %v", l.URL, err)
		}
		return rest
	}
	oldest, early, late := secret(), secret(), secret()
	for range maxSignInLinks - 2 {
		secret()
	}
	if _, ok := links.take(oldest); ok {
		t.Error("links pile up")
	}
	clk.Advance(SignInLinkLife - time.Second)
	if _, ok := links.take(early); !ok {
		t.Error("a link ends early")
	}
	clk.Advance(time.Second)
	if _, ok := links.take(late); ok {
		t.Error("a link does not expire")
	}
}
