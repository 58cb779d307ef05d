package main

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

// Every flag and argument of every command refuses a bad value under its own name, and every size and rate doubts a bare 50.
func TestBadValuesOfAllCommands(t *testing.T) {
	c := new(cli)
	parser, err := newParser(c)
	if err != nil {
		t.Fatal(err)
	}
	flags := regexp.MustCompile(`--[a-z][a-z0-9-]*`)
	for _, command := range parser.Model.Leaves(false) {
		values := slices.Clone(command.Positional)
		for _, f := range command.Flags {
			values = append(values, f.Value)
		}
		for _, v := range values {
			read := func(text string) error {
				return v.Parse(kong.ScanFromTokens(kong.Token{Type: kong.FlagValueToken, Value: text}), v.Target)
			}
			for _, text := range []string{"", "many", "-1", "1,500", "1M", "08:00,1M"} {
				if err := read(text); err != nil {
					parts := strings.Split(err.Error(), ": ")
					blame := strings.Replace(err.Error(), "takes a timetable in --rate-schedule", "", 1) // that is advice
					other := slices.ContainsFunc(flags.FindAllString(blame, -1), func(f string) bool { return f != v.ShortSummary() })
					if other || len(slices.Compact(slices.Sorted(slices.Values(parts)))) < len(parts) {
						t.Errorf("%s: %v", command.Path(), err)
					}
				}
			}
			switch reflect.Indirect(v.Target).Interface().(type) {
			case sizeFlag, rateFlag, fractionalRate:
				if c.valueWarnings = nil; read("1,5\u00a0GB") != nil || read("50") != nil || len(c.valueWarnings) != 1 {
					t.Errorf("%s %s: doubts are %q", command.Path(), v.ShortSummary(), c.valueWarnings)
				}
			}
		}
	}
}

func TestPairingCodeInSeveralArguments(t *testing.T) {
	for line, address := range map[string]string{
		"connect AAAAA BBBBB CCCCC DDDDD --no-mount": "",
		"connect AAAAA BBBBB CCCCC DDDDD nas01":      "nas01",
		"connect AAAAABBBBBCCCCCDDDDD nas":           "nas",
	} {
		args := strings.Fields(line)
		if c, _, err := parse(args, ignoreUnnamedCommands(args)); err != nil || c.Connect.Code != "AAAAABBBBBCCCCCDDDDD" || c.Connect.Address != address {
			t.Errorf("%s: %+v, %v", line, c.Connect, err)
		}
	}
}
