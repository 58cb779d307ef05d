package main

import (
	"strings"
	"testing"
)

// test/released runs each alias against a server.
func TestRespell(t *testing.T) {
	for typed, want := range map[string]string{
		"volume delete x --confirm x":          "volume remove x --confirm x",
		"--data d volume --json delete x":      "volume remove --data d --json x",
		"--data=d cluster --ca f group -h add": "cluster group create --data=d --ca f -h",
		"kit -o new new":                       "kit create -o new",
		"--json paired --token revoke list":    "client --json --token revoke list",
		"paired revoke paired":                 "client remove paired",
		"user -- add -x":                       "user create --person -- -x",
		"devices --data":                       "client mounts --data",
		// Arguments and values stay, whatever they spell.
		"--data share ls devices": "--data share ls devices",
		"folder share /x anna":    "folder share /x anna",
		"user show delete":        "user show delete",
		"kit --output new":        "kit --output new",
		"group add":               "group add",
	} {
		if got := strings.Join(expandAlias(strings.Fields(typed)), " "); got != want {
			t.Errorf("%s: %s, want %s", typed, got, want)
		}
	}
}

// A new command must not take the name of an alias, which would hide it.
func TestAliasesHideNoCommand(t *testing.T) {
	k, err := newParser(&cli{})
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range aliases {
		if checkAdvice(k.Model.Node, strings.Fields(a.Old), true) == nil {
			t.Errorf("%s is both an alias and a command", a.Old)
		}
	}
}
