package config_test

import (
	"os"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
)

// A mistake about whom to tell is refused with its line and its key.
func TestNotify(t *testing.T) {
	good := `[notify]
level = "critical"
after = "0"
[notify.email]
to = ["Ann <ann@example.org>"]
from = "strake@example.org"
server = "smtps://mail.example.org"
[[notify.webhook]]
name = "phone"
url = "https://ntfy.example.org/strake"
format = "ntfy"
`
	c, err := config.Parse([]byte(good), os.Getenv)
	if err != nil || len(c.Notify.Email.To) != 1 || c.Notify.Webhooks[0].Format != "ntfy" {
		t.Fatalf("%+v, %v", c.Notify, err)
	}
	for _, x := range []struct{ old, new, want string }{
		{`level = "critical"`, `level = "high"`, `line 2: notify.level is "high": want info, warning, critical`},
		{`after = "0"`, `after = "2d"`, "line 3: notify.after"},
		{`["Ann <ann@example.org>"]`, `["ann"]`, `line 5: notify.email.to has "ann"`},
		{`from = "strake@example.org"`, ``, "line 4: notify.email.from"},
		{"smtps://mail", "imap://mail", "line 7: notify.email.server"},
		{"smtps://mail", "smtps://u:p@mail", "line 7: notify.email.server"},
		{`"phone"`, `""`, "line 9: notify.webhook 1: name"},
		{"https://ntfy", "ftp://ntfy", "line 10: notify.webhook 1: url"},
		{`"ntfy"`, `"teams"`, "line 11: notify.webhook 1: format"},
		{"https://ntfy.example.org/strake\"", "http://ntfy.example.org/strake\"\ntoken_file = \"/t\"", "line 11: notify.webhook 1: token_file"},
		{`format`, `formt`, "did you mean"},
		{"[[notify.webhook]]", "[notify.webhook]", "[[notify.webhook]]"},
	} {
		_, err := config.Parse([]byte(strings.Replace(good, x.old, x.new, 1)), os.Getenv)
		if err == nil || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %v, want %s", x.new, err, x.want)
		}
	}
	if r := config.Reference(); !strings.Contains(r, "## `[notify.email]`") || !strings.Contains(r, "## `[[notify.webhook]]`") || strings.Contains(r, "| `webhook` |") {
		t.Error("the reference lacks the tables in [notify]")
	}
}
