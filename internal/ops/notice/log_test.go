package notice_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/ops/notice"
)

var quiet = slog.New(slog.DiscardHandler)

func openLog(t *testing.T, fsys osfs.FS, c *hand) *notice.Log {
	t.Helper()
	return notice.Open(notice.Options{FS: fsys, Path: "notices", Clock: c, Log: quiet, Keep: 20})
}

func away(name, why string) problem.Fact {
	return problem.Fact{Kind: "drive_away", Level: problem.Warning, Subject: name, Text: "Drive " + name + " is away: " + why + ".", Todo: "Bring it back."}
}

func texts(list []notice.Notice) string {
	var out []string
	for i := range list {
		n := &list[i]
		end := ""
		if !n.Ended.IsZero() {
			end = " over"
		}
		out = append(out, fmt.Sprintf("%d %s%s", n.ID, n.Subject, end))
	}
	return strings.Join(out, ", ")
}

// One drive that is away is one notice, whatever it says and however often it comes and
// goes, also over a restart.
func TestOneThingIsOneNotice(t *testing.T) {
	fsys, c := osfstest.NewMem(osfstest.MemOptions{}), newHand(0)
	b := openLog(t, fsys, c)
	for i := range 500 {
		b.SetActive([]problem.Fact{away("a", fmt.Sprint("error ", i))})
		c.advance(5 * time.Second)
	}
	for range 50 {
		b.SetActive(nil)
		c.advance(5 * time.Second)
		b.SetActive([]problem.Fact{away("a", "again")})
		c.advance(5 * time.Second)
	}
	if err := b.Save(); err != nil {
		t.Fatal(err)
	}
	b = openLog(t, fsys, c) // killed
	if !b.Killed() {
		t.Error("nobody noticed that the book was not closed")
	}
	b.SetActive([]problem.Fact{away("a", "still"), away("b", "one"), away("b", "two")})
	list := b.List(notice.Filter{})
	if got := texts(list); got != "2 b, 1 a" {
		t.Errorf("notices: %s", got)
	}
	if !strings.Contains(list[1].Text, "still") || !strings.Contains(list[0].Text, "1 more") {
		t.Errorf("%+v", list)
	}
	b.SetActive(nil)
	c.advance(24 * time.Hour)
	b.SetActive([]problem.Fact{away("b", "on another day")})
	if got := texts(b.List(notice.Filter{})); got != "3 b, 2 b over, 1 a over" {
		t.Errorf("notices: %s", got)
	}
	if got := texts(b.List(notice.Filter{Open: true})); got != "3 b" {
		t.Errorf("open: %s", got)
	}
	if got := texts(b.List(notice.Filter{Since: c.Now().Add(-time.Second)})); got != "3 b" {
		t.Errorf("since: %s", got)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	if openLog(t, fsys, c).Killed() {
		t.Error("a book that was closed is taken for one that was not")
	}
}

// The book is bounded, and forgets what is over before what is so now.
func TestBounds(t *testing.T) {
	c := newHand(0)
	b := openLog(t, osfstest.NewMem(osfstest.MemOptions{}), c)
	b.SetActive([]problem.Fact{away("first", strings.Repeat("é", 5000))})
	for i := range 100 {
		b.Add(problem.Fact{Kind: "copy_repaired", Level: problem.Info, Subject: fmt.Sprint(i), Text: "x"}, nil)
	}
	list := b.List(notice.Filter{})
	if len(list) != 20 || list[19].Subject != "first" || list[0].Subject != "99" {
		t.Errorf("%d notices: %s", len(list), texts(list))
	}
	if text := list[19].Text; len(text) > 2000 || !strings.HasSuffix(text, "é…") {
		t.Errorf("a text of %d bytes", len(text))
	}
}

// What happens often in a short while is one notice with a number.
func TestManyTimes(t *testing.T) {
	c := newHand(0)
	b := openLog(t, osfstest.NewMem(osfstest.MemOptions{}), c)
	for range 7 {
		b.Add(problem.Fact{Kind: "copy_repaired", Subject: "a", Text: "one copy"}, func(n int) string { return fmt.Sprint(n, " copies") })
	}
	c.advance(time.Hour)
	b.Add(problem.Fact{Kind: "copy_repaired", Subject: "a", Text: "one copy"}, func(n int) string { return fmt.Sprint(n, " copies") })
	if list := b.List(notice.Filter{}); len(list) != 2 || list[1].Text != "7 copies" || list[0].Text != "one copy" {
		t.Errorf("%+v", list)
	}
}

// A book that nobody can read keeps no server from starting, nor does a disk that is full.
func TestBadFile(t *testing.T) {
	fsys, c := osfstest.NewMem(osfstest.MemOptions{}), newHand(0)
	if err := osfs.ReplaceFile(fsys, "notices", []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	b := openLog(t, fsys, c)
	if n := len(b.List(notice.Filter{})); n != 0 {
		t.Errorf("%d notices", n)
	}
	if _, err := fsys.Stat("notices.bad"); err != nil {
		t.Error(err)
	}
	full := osfstest.NewFault(fsys, func(call osfstest.Call) osfstest.Outcome {
		if call.Op == osfstest.OpWrite {
			return osfstest.Outcome{Err: fsapi.NoSpace}
		}
		return osfstest.Outcome{}
	})
	b = openLog(t, full, c)
	b.SetActive([]problem.Fact{away("a", "x")})
	if err := b.Save(); err == nil || len(b.List(notice.Filter{Open: true})) != 1 {
		t.Errorf("on a full disk: %v, %v", err, b.List(notice.Filter{}))
	}
}

// What is so again began when it came back, for those who ask what is new.
func TestWhatCameBackIsNew(t *testing.T) {
	c := newHand(0)
	b := openLog(t, osfstest.NewMem(osfstest.MemOptions{}), c)
	b.SetActive([]problem.Fact{away("a", "x")})
	c.advance(time.Minute)
	b.SetActive([]problem.Fact{away("b", "x")})
	c.advance(5 * time.Minute)
	asked := c.Now()
	c.advance(time.Second)
	b.SetActive([]problem.Fact{away("a", "again"), away("b", "x")})
	list := b.List(notice.Filter{Since: asked})
	if got := texts(list); got != "1 a" || !list[0].Began().After(asked) {
		t.Errorf("since then: %s", got)
	}
	if got := texts(b.List(notice.Filter{Limit: 1})); got != "1 a" {
		t.Errorf("the newest: %s", got)
	}
}

// A server that is killed and started again every minute is one notice a day, not thousands;
// what nobody knows yet is not over.
func TestAgainAndAgain(t *testing.T) {
	fsys, c := osfstest.NewMem(osfstest.MemOptions{}), newHand(0)
	b := openLog(t, fsys, c)
	b.SetActive([]problem.Fact{away("a", "x")})
	if err := b.Save(); err != nil {
		t.Fatal(err)
	}
	for range 3 * 24 * 60 {
		b = openLog(t, fsys, c)
		b.Add(problem.Fact{Kind: "server_killed", Level: problem.Warning, Text: "Killed."}, func(n int) string { return fmt.Sprint("Killed ", n, " times.") })
		b.SetActive(nil, "drive_away")
		if err := b.Save(); err != nil {
			t.Fatal(err)
		}
		c.advance(time.Minute)
	}
	list := b.List(notice.Filter{})
	if len(list) > 5 || !strings.HasSuffix(list[0].Text, " times.") || list[0].Began().Before(c.Now().Add(-time.Hour)) {
		t.Errorf("%d notices, the newest %+v", len(list), list[0])
	}
	if got := texts(b.List(notice.Filter{Open: true})); got != "1 a" {
		t.Errorf("open: %s", got)
	}
}
