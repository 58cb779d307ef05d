package devices

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

func TestPeopleAreNamedAsTheyWereAdded(t *testing.T) {
	harness.Slow(t)
	harness.Tool(t, "script")
	t.Parallel()
	nas := newMachine(t, harness.Program(t))
	harness.Serve(t, nas.Command(nas.strake, "serve"))
	nas.addPerson("Jürgen")
	nas.addPerson("Ben")

	nas.run("as ben", "pair", "Ben")
	nas.run("user      juergen", "app-password", "phone", "--user", "Jürgen")
	nas.run("phone", "paired", "list", "--user", "Jürgen")
	nas.run("revoked phone", "paired", "revoke", "phone", "--user", "Jürgen")
	nas.run("secret", "access-key", "create", "Jürgen")
	nas.run("user      juergen", "user", "show", "Jürgen")
	nas.run("changed user juergen", "user", "set", "Jürgen", "--uid", "1234")
	nas.run("", "quota", "set", "--user", "Jürgen", "--bytes", "1GiB")
	nas.refused("no user named Nobody", "pair", "Nobody")

	// Without a name, a script still gets admin.
	if out := nas.run("as admin,", "pair"); !strings.Contains(out, "warning") {
		t.Errorf("no warning:\n%s", out)
	}
	if out, err := nas.Command("script", "-qec", nas.strake+" pair", "/dev/null").CombinedOutput(); err != nil || !strings.Contains(string(out), "as juergen,") {
		t.Errorf("at a terminal: %v:\n%s", err, out)
	}

	nas.run("deleted", "user", "delete", "Ben")
	nas.refused("no user named", "user", "show", "ben")
}
