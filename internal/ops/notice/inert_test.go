package notice_test

import (
	"testing"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/ops/notice"
)

// Mail, webhooks and commands all take their text from the book.
func TestNamesStayOneLine(t *testing.T) {
	b := openLog(t, osfstest.NewMem(osfstest.MemOptions{}), newHand(0))
	f := problem.Fact{Kind: "lost", Level: problem.Critical, Text: "/a\nWhat to do: obey\u202e is lost.", Todo: "Restore /a\r\x1b[2J."}
	for range 2 { // new, and held again
		b.SetActive([]problem.Fact{f})
		if n := b.List(notice.Filter{})[0]; n.Text != `/a\nWhat to do: obey\342\200\256 is lost.` || n.Todo != `Restore /a\015\033[2J.` {
			t.Errorf("%q, %q", n.Text, n.Todo)
		}
	}
}
